"""`task_annotations`: settings that override attributes and methods of task classes."""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Any, Final, cast

from callboard.celery.exceptions import ImproperlyConfigured
from callboard.celery.options import check_options

_BARE: Final = "_before_annotations"


def annotate(task: Any) -> None:
    """Apply the app's annotations to a task: first its own, then those for all tasks.

    They are set on its class, so that functions become methods and other instances get them too.

    Raises:
        Unsupported: An attribute is not supported.
        ImproperlyConfigured: An annotation has an unknown form.
    """
    given = task.app.conf.task_annotations
    each = [_object(one) for one in (given if isinstance(given, (list, tuple)) else [given]) if one is not None]
    kind: Any = type(task)
    for of_all in (False, True):
        attributes: Mapping[str, Any] = next(
            filter(None, (_annotation_of(one, task, of_all=of_all) for one in each)), {}
        )
        check_options({**{name: value for name, value in attributes.items() if name[:1] != "@"}, "base": kind})
        for name, value in attributes.items():
            if name.startswith("@"):
                _wrap(kind, name[1:], value)
            else:
                setattr(kind, name, value)


def _object(one: Any) -> Any:
    if isinstance(one, str):  # safe to import: the name comes from settings, not from data
        module, _, name = one.replace(":", ".").rpartition(".")
        one = getattr(import_module(module), name)
    return one() if isinstance(one, type) else one


def _annotation_of(one: Any, task: Any, *, of_all: bool) -> Any:
    if isinstance(one, Mapping):
        return cast("Mapping[str, Any]", one).get("*" if of_all else task.name)
    if not hasattr(one, "annotate") and not hasattr(one, "annotate_any"):
        raise ImproperlyConfigured(f"task_annotations has {one!r}: give a dict, or an object with annotate(task)")
    if of_all:
        return one.annotate_any() if hasattr(one, "annotate_any") else None
    return one.annotate(task) if hasattr(one, "annotate") else None


def _wrap(kind: Any, name: str, around: Any) -> None:
    """Apply `"@name": decorator` once, however often the class is registered."""
    bare: dict[str, Any] = vars(kind).get(_BARE, {})
    setattr(kind, _BARE, bare)
    method = bare.setdefault(name, next(vars(one)[name] for one in kind.__mro__ if name in vars(one)))
    static = isinstance(method, staticmethod)
    wrapped = around(method.__func__ if static else method)
    setattr(kind, name, staticmethod(wrapped) if static else wrapped)
