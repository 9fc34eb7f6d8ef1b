"""Static analysis of a project that uses Celery."""
