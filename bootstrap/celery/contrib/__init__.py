"""Test support for projects written for Celery."""
