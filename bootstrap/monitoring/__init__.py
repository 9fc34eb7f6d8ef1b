"""Health checks, and the reason why a job waits."""
