"""The sources of an app's settings: a module, a class, a dict, or an import path from the project's code."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Any, cast

from callboard.celery.exceptions import ImproperlyConfigured
from callboard.celery.settings import is_setting, name_now


def source_of(obj: Any, *, silent: bool) -> Any:
    """Return the settings object, importing it if needed. Raises ImproperlyConfigured on failure, unless `silent`."""
    if not isinstance(obj, str):
        return obj
    try:
        return _imported(obj)
    except (ImportError, AttributeError) as error:
        if silent:
            return {}
        raise ImproperlyConfigured(f"the settings module {obj!r} can't be imported: {error}") from error


def _imported(path: str) -> Any:
    """Import a path such as `proj.settings`, `django.conf:settings` or `proj.settings.Production`."""
    module, _, attribute = path.partition(":")
    try:
        found = import_module(module)
    except ModuleNotFoundError as error:
        if attribute or error.name != module or "." not in module:
            raise
        module, _, attribute = module.rpartition(".")
        found = import_module(module)
    return getattr(found, attribute) if attribute else found


def read(source: Any, name: str) -> Any:
    """Read one setting by its name in the source. Raises KeyError."""
    if isinstance(source, Mapping):
        return cast("Mapping[str, Any]", source)[name]
    try:
        return getattr(source, name)
    except AttributeError:
        raise KeyError(name) from None


def settings_of(source: Any, namespace: str | None) -> dict[str, Any]:
    """Return the source's Celery settings under their current names."""
    names = list(cast("Mapping[str, Any]", source)) if isinstance(source, Mapping) else dir(source)
    return {name_now(name, namespace): read(source, name) for name in names
            if not name.startswith("_") and is_setting(name, namespace)}
