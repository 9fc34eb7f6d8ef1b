"""What operators are told: health, history, causes, and why a job waits."""
