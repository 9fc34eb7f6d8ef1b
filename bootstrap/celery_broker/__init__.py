"""callboard as the broker, pool and result backend of the package `celery`. See docs/integrations/celery.md."""
