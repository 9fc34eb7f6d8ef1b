"""`task_routes`: routing tasks to queues."""

from __future__ import annotations

import re
import sys
from collections.abc import Mapping
from fnmatch import fnmatchcase
from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.celery.exceptions import ImproperlyConfigured, Unsupported
from callboard.core.celery_broker.names import escape, unescape

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

DEFAULT: Final = "celery"
"""The queue that Celery's workers serve by default; callboard's nodes serve `default`."""


def routed(routes: Any, name: str, args: Any, kwargs: Any, options: Mapping[str, Any], task: Any) -> dict[str, Any]:
    """Return a call's options merged over those of its first matching route.

    `routes` is as for `routers_of`. The other arguments are passed to each router.
    """
    for router in routers_of(routes):
        found = router(name, args, kwargs, dict(options), task=task)
        if found is not None:
            route = dict(cast("Mapping[str, Any]", found)) if isinstance(found, Mapping) else {"queue": found}
            return {**route, **{key: value for key, value in options.items() if value is not None}}
    return dict(options)


def routers_of(routes: Any) -> list[Callable[..., Any]]:
    """Convert `task_routes` to router functions. The first one that returns a route wins.

    Args:
        routes: A dict of names and patterns, a list of such pairs, a function, an object or class with
            `route_for_task`, or the import path of one of these. Or a list of them.

    Raises:
        ImproperlyConfigured: A route has another form, or a path can't be imported.
    """
    several: Sequence[Any] = routes if isinstance(routes, (list, tuple)) else [routes]  # pyright: ignore[reportUnknownVariableType]
    return [_router(route) for route in several if route is not None]


def _is_pair(route: Any) -> bool:
    """Return True for a single (pattern, route) pair, as opposed to a list of pairs."""
    parts = cast("Sequence[object]", route) if isinstance(route, (list, tuple)) else ()
    return bool(parts) and isinstance(parts[0], (str, re.Pattern))


def _router(route: Any) -> Callable[..., Any]:
    if isinstance(route, (str, type)):
        return _made(route)
    if hasattr(route, "route_for_task"):
        return lambda name, args, kwargs, *_, **__: route.route_for_task(name, args, kwargs)
    if callable(route):
        return cast("Callable[..., Any]", route)
    try:
        return partial(_look_up, dict([route] if _is_pair(route) else route))
    except (TypeError, ValueError) as error:
        raise ImproperlyConfigured(
            f"task_routes has {route!r}, which is not a dict, list of pairs or router"
        ) from error


@cache
def _made(route: str | type) -> Callable[..., Any]:
    """Import or instantiate a router. Cached, since a router may have state."""
    if isinstance(route, type):
        return _router(route())
    module, _, name = route.replace(":", ".").rpartition(".")
    try:
        found = getattr(import_module(module), name)  # safe: the name comes from settings, not from data
    except (ImportError, AttributeError, ValueError) as error:
        raise ImproperlyConfigured(f"task_routes names {route!r}, which can't be imported: {error}") from error
    return _router(found)


def _look_up(routes: Mapping[Any, Any], name: str, *_: Any, **__: Any) -> Any:
    """Return a task's route. An exact name wins over all patterns."""
    if name in routes:
        return routes[name]
    return next((answer for pattern, answer in routes.items() if _matches(pattern, name)), None)


def _matches(pattern: str | re.Pattern[str], name: str) -> bool:
    if isinstance(pattern, str):
        return "*" in pattern and fnmatchcase(name, pattern)
    return pattern.match(name) is not None


def queue_of(options: Mapping[str, Any], default: str, queues: Any = None) -> str | None:
    """Return the queue that a call's options select, or None for callboard's default queue.

    Args:
        options: The call's options, merged with its route's.
        default: `task_default_queue`.
        queues: `task_queues`, whose bindings map exchanges and routing keys to queues.

    Raises:
        Unsupported: An exchange leads to no queue, or the options lead to several.
    """
    queue = options.get("queue")
    exchange, key = _name(options.get("exchange")), options.get("routing_key")
    if not queue and (exchange or key):
        bound = sorted({binding.queue for binding in _bindings(queues) if binding.takes(exchange, key)})
        if len(bound) > 1:
            raise Unsupported(
                f"exchange={exchange!r} and routing_key={key!r} lead to {', '.join(bound)}, and a task "
                "waits in one queue: name it"
            )
        queue = bound[0] if bound else key
        if not queue:
            raise Unsupported(f"exchange={options['exchange']!r} leads to none of task_queues: name a queue")
    name = _name(queue or default)
    return None if name == DEFAULT else escaped(name)


def escaped(queue: str) -> str:
    """Escape each byte that callboard's queue names can't contain: `High Priority` becomes `High_+20Priority`."""
    return escape(queue, sys.maxsize)


def celery_name(queue: str, default: str = DEFAULT) -> str:
    """Return the project's own name for a queue. `default` is its `task_default_queue`."""
    return DEFAULT if queue == "default" and default == DEFAULT else unescape(queue)


def served(default: str, queues: Any) -> list[str]:
    """Return a node's default queues: callboard's default queue, and those of a Celery worker without -Q."""
    names = [binding.queue for binding in _bindings(queues)] or [_name(default)]
    return list(dict.fromkeys(["default", *(escaped(name) for name in names if name != DEFAULT)]))


class _Binding(NamedTuple):
    """A queue's binding. Exchange and key are empty if the settings omit them."""

    queue: str
    exchange: str
    key: str

    def takes(self, exchange: str, key: str | None) -> bool:
        """Return True if a call matches. In the binding's key, `*` matches one word and `#` any number of words."""
        if not key:
            return exchange == self.exchange
        if exchange and self.exchange and exchange != self.exchange:
            return False
        words = {"*": r"[^.]+\.", "#": r"(?:[^.]+\.)*"}
        pattern = "".join(words.get(word) or re.escape(f"{word}.") for word in (self.key or self.queue).split("."))
        return re.fullmatch(pattern, f"{key}.") is not None


def _bindings(queues: Any) -> Iterator[_Binding]:
    """Yield the bindings of `task_queues`, given as kombu queues or as dicts by name."""
    given: Any = queues or ()
    named = given.items() if hasattr(given, "items") else ((_name(queue), queue) for queue in given)
    for name, queue in named:
        for one in _part(queue, "bindings") or [queue]:
            yield _Binding(
                name, _name(_part(one, "exchange")), _part(one, "routing_key") or _part(one, "binding_key") or ""
            )


def _part(thing: Any, name: str) -> Any:
    return cast("Mapping[str, Any]", thing).get(name) if isinstance(thing, Mapping) else getattr(thing, name, None)


def _name(thing: Any) -> str:
    """Return the name of a queue or an exchange."""
    return str(getattr(thing, "name", thing) or "")
