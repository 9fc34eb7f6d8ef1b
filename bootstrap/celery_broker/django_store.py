"""The store of a Django project. Celery sets Django up for workers and beat, but not for scripts or other commands."""

from __future__ import annotations

import os
import sys
from importlib import import_module
from typing import TYPE_CHECKING

from callboard.config.addresses import Unnamed
from callboard.connections import default_queue
from callboard.connections.state import process

if TYPE_CHECKING:
    from callboard.queue import Queue


def set_up_django() -> bool:
    """Set up a Django project that names its store by `callboard.django`. Return False if there is none."""
    if not _has_django():
        return False
    if not any(name.startswith("callboard.django") for name in import_module("django.conf").settings.INSTALLED_APPS):
        return False
    import_module("django").setup()
    return True


def project_queue() -> Queue:
    """Return the default queue, after setting Django up if only its settings could name the store."""
    if _awaits_django() and isinstance(process.address(), Unnamed):
        set_up_django()
    return default_queue()


def _has_django() -> bool:
    return "django" in sys.modules and bool(os.environ.get("DJANGO_SETTINGS_MODULE"))


def _awaits_django() -> bool:
    """Return True if Django's setup has not begun. It can't be called from within itself."""
    return _has_django() and not import_module("django.apps").apps.loading
