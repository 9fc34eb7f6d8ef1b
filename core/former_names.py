"""Former names that keep working: of store methods and their records up to 1.1, and of what has moved elsewhere."""

from __future__ import annotations

from functools import wraps
from importlib import import_module
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

T = TypeVar("T", bound=type)

METHODS: Final = {
    "advance_gates": "apply_admission",
    "first_in_line": "waiting_since",
    "flow_news": "read_feed",
    "gates": "read_admission",
    "hear": "subscribe_dispatch",
    "in_line": "first_waiters",
    "lines": "read_wait_lists",
    "look": "poll",
    "note": "apply_changes",
    "note_minute": "record_minute",
    "notes": "read_entries",
    "ring": "notify",
    "rings_surely": "notifications_reliable",
    "shelves": "unroutable_jobs",
}
_KEYWORDS: Final = {"fronts": "heads", "heard": "acks", "news_max": "feed_max"}


def former_methods(store: T) -> T:
    """Add the former methods to a store or wrapper. Each calls the object's own new one, so none bypasses a wrapper."""

    def alias(name: str) -> Callable[..., Any]:
        return _accepting(_KEYWORDS, lambda self, *args, **kwargs: getattr(self, name)(*args, **kwargs))

    for old, new in METHODS.items():
        setattr(store, old, alias(new))
    return store


def former_fields(names: Mapping[str, str], *, keywords: bool = False) -> Callable[[T], T]:
    """Make a class's members readable by their former names. With `keywords`, a NamedTuple also accepts those."""

    def decorate(record: T) -> T:
        for old, new in names.items():
            setattr(record, old, property(attrgetter(new)))
        for method in ("__new__", "_replace") if keywords else ():
            setattr(record, method, _accepting(names, getattr(record, method)))
        return record

    return decorate


def moved_names(module: str, homes: Mapping[str, str]) -> Callable[[str], object]:
    """Return a `__getattr__` for a module whose names have moved. `homes` gives each as `module:name` in `core`.

    The import is late, since the new home may lie on a higher floor.
    """

    def find(name: str) -> object:
        if name not in homes:
            raise AttributeError(f"module {module!r} has no attribute {name!r}")
        home, _, attribute = homes[name].partition(":")
        return getattr(import_module(f"callboard.core.{home}"), attribute)

    return find


def _accepting(names: Mapping[str, str], function: Callable[..., Any]) -> Callable[..., Any]:
    former = frozenset(names)

    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        if not kwargs:  # records are built this way for every job
            return function(*args)
        if former.isdisjoint(kwargs):
            return function(*args, **kwargs)
        renamed = {names[old]: kwargs.pop(old) for old in former.intersection(kwargs)}
        return function(*args, **kwargs, **renamed)

    return call
