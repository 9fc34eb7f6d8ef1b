"""callboard in a Django project: `INSTALLED_APPS += ["callboard.django"]`, then `manage.py callboard node`."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from callboard.django.backend import TaskBackend as TaskBackend
    from callboard.django.bulk import aenqueue_many as aenqueue_many
    from callboard.django.bulk import enqueue_many as enqueue_many

__all__ = ["TaskBackend", "aenqueue_many", "enqueue_many"]
_HOMES: Final = {"TaskBackend": "backend", "aenqueue_many": "bulk", "enqueue_many": "bulk"}


def __getattr__(name: str) -> Any:
    """Import public names on first use: Django imports this package before its settings are complete."""
    if name not in _HOMES:
        raise AttributeError(f"module 'callboard.django' has no attribute {name!r}")
    found = globals()[name] = getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
    return found
