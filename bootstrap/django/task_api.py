"""Django's Tasks: of Django itself from version 6 on, else of the package django-tasks."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from callboard.core.errors import UsageError

_PACKAGE: Final = next((one for one in ("django.tasks", "django_tasks") if find_spec(one)), None)
if _PACKAGE is None:
    raise UsageError("TASKS needs Django 6, or with Django 5.2 the package django-tasks: pip install django-tasks")

base: Any = import_module(f"{_PACKAGE}.base")
signals: Any = import_module(f"{_PACKAGE}.signals")
BaseTaskBackend: Any = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
_exceptions: Any = import_module(f"{_PACKAGE}.exceptions")
TaskResultDoesNotExist: Any = _exceptions.TaskResultDoesNotExist
InvalidTask: Any = getattr(_exceptions, "InvalidTask", None) or _exceptions.InvalidTaskError
"""Named InvalidTaskError in django-tasks up to 0.12."""
normalize_json: Any = import_module(
    "django.utils.json" if _PACKAGE == "django.tasks" else "django_tasks.utils"
).normalize_json
