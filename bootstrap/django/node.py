"""The module that nodes import: it sets up Django and imports each app's tasks."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import django
from django.utils.module_loading import autodiscover_modules

from callboard.django.apps import serve_celery_entries

django.setup()
autodiscover_modules("tasks")
serve_celery_entries()
