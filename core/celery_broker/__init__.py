"""The stored data of applications that run the package `celery` on callboard. Nothing here imports Celery."""
