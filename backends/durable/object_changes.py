"""Find what code has changed in an object, and make the same changes to its twin in a later run.

Only containers and the application's own objects are examined. Others, such as a library's client, are opaque.
"""

from __future__ import annotations

import hashlib
import json
import sys
from collections import deque
from dataclasses import dataclass, is_dataclass
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache, reduce
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from uuid import UUID

from callboard.backends.durable.error_objects import lookup, name_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator

KeyPath = tuple[str | int, ...]
_ITEMS_MAX: Final = 10_000
_DEPTH_MAX: Final = 20
_DATA_MODULES: Final = ("builtins", "abc", "typing", "pydantic.main")
_PARSERS: Final[dict[type, Callable[[str], object]]] = {
    UUID: UUID,
    Decimal: Decimal,
    type(Path()): Path,
    bytes: bytes.fromhex,
    date: date.fromisoformat,
    time: time.fromisoformat,
    datetime: datetime.fromisoformat,
}
_COLLECTIONS: Final[dict[str, Callable[[Any], object]]] = {
    "list": list,
    "tuple": tuple,
    "set": set,
    "frozenset": frozenset,
    "deque": deque,
    "pairs": dict,
}


class NotRestorable(Exception):
    """A value can't be rebuilt from its stored form."""


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Node:
    """The state of one value at one time.

    Attributes:
        data: Its JSON form, which begins with a tag unless it is a scalar.
        parts: Its items or attributes, if they can be changed one by one.
        is_service: True for an inner object of a plain class, which jobs often share.
    """

    value: Any
    data: Any
    parts: dict[Any, Node] | None = None
    is_service: bool = False

    def at(self, path: KeyPath) -> Node:
        """Return the node at this path, or ABSENT."""
        return reduce(lambda node, key: (node.parts or {}).get(key, ABSENT), path, self)

    @property
    def digest(self) -> str:
        """A hash of the data."""
        return hashlib.sha256(json.dumps(self.data).encode()).hexdigest()[:16]


ABSENT: Final = Node(None, ["absent"])


class Snapshot:
    """The state of an object. The classes of `packages` are the application's, even if they are installed."""

    def __init__(self, root: object, packages: Collection[str], depth_max: int = _DEPTH_MAX) -> None:
        self._depth_max = depth_max
        self._packages = {*packages, *([_package(type(root))] if _is_record(type(root)) else [])}
        self._seen: dict[int, Node] = {}
        self.root = self._node(root, 0)

    def _node(self, value: Any, depth: int) -> Node:
        kind: Any = value.__class__
        if value is None or kind in (bool, int, float, str):
            return Node(value, value)
        if kind in _PARSERS:
            return Node(value, [kind.__name__, value.hex() if kind is bytes else str(value)])
        if kind is timedelta:
            return Node(value, ["timedelta", value.days, value.seconds, value.microseconds])
        if issubclass(kind, Enum):
            return Node(value, ["enum", name_of(kind), value.name])
        if id(value) not in self._seen:
            self._seen[id(value)] = Node(value, ["opaque", kind.__name__])  # for a cycle
            if depth < self._depth_max:
                is_container = issubclass(kind, dict | list | tuple | set | frozenset | deque)
                self._seen[id(value)] = (self._container if is_container else self._object)(value, depth + 1)
        return self._seen[id(value)]

    def _container(self, value: Any, depth: int) -> Node:
        kind: Any = value.__class__
        if len(value) > _ITEMS_MAX:
            return Node(value, ["opaque", f"{kind.__name__} of {len(value):,} items"])
        is_dict = issubclass(kind, dict)
        items = list(value.items() if is_dict else value)  # at once: another thread may change it
        if is_dict and all(key.__class__ in (str, int) for key, _ in items):
            parts = {key: self._node(item, depth) for key, item in items}
            return Node(value, [kind.__name__, [[key, part.data] for key, part in parts.items()]], parts)
        nodes = [self._node(item, depth) for item in items]
        data = [node.data for node in nodes]
        if issubclass(kind, set | frozenset):
            data.sort(key=json.dumps)
        return Node(
            value,
            ["pairs" if is_dict else kind.__name__, data],
            dict(enumerate(nodes)) if issubclass(kind, list) else None,
        )

    def _object(self, value: Any, depth: int) -> Node:
        kind: Any = value.__class__
        own = [base for base in kind.__mro__ if base.__module__ not in _DATA_MODULES]
        if not own or not all(_package(base) in self._packages or not is_library(base) for base in own):
            return self._seen[id(value)]
        is_service = depth > 1 and not _is_record(kind)
        slots = [name for base in own for name in vars(base).get("__slots__", ()) if hasattr(value, name)]
        fields = {**getattr(value, "__dict__", {}), **{name: getattr(value, name) for name in slots}}
        if hasattr(kind, "model_construct"):
            fields |= {**(value.__pydantic_extra__ or {}), **(value.__pydantic_private__ or {})}
        parts = {
            name: self._node(item, depth)
            for name, item in fields.items()
            if not name.startswith("_" if is_service else "__")
        }
        data = ["record", name_of(kind), {name: part.data for name, part in parts.items()}]
        return Node(value, data if _is_record(kind) else ["opaque", kind.__name__], parts, is_service)


def _package(kind: type) -> str:
    return kind.__module__.partition(".")[0]


def _is_record(kind: type) -> bool:
    return is_dataclass(kind) or hasattr(kind, "model_construct") or name_of(kind) == "types:SimpleNamespace"


def is_library(kind: type) -> bool:
    """Return True for a class of Python, callboard or an installed package."""
    return name_of(kind) != "types:SimpleNamespace" and _is_installed(_package(kind), kind.__module__)


@cache
def _is_installed(package: str, module: str) -> bool:
    folders = Path(getattr(sys.modules.get(module), "__file__", None) or "").parts
    return package in (*sys.stdlib_module_names, "callboard") or any(
        name in folders for name in ("site-packages", "dist-packages")
    )


def changed_paths(before: Node, after: Node, path: KeyPath = ()) -> Iterator[KeyPath]:
    """Yield the paths at which two snapshots of one object differ."""
    is_same = before.value is after.value
    if is_same and before.parts is not None and after.parts is not None:
        for key in before.parts | after.parts:
            yield from changed_paths(before.parts.get(key, ABSENT), after.parts.get(key, ABSENT), (*path, key))
    elif not is_same or (before.data is not after.data and before.data != after.data):  # NaN differs from itself
        yield path


def restore(root: Any, path: KeyPath, data: Any, *, in_place: bool) -> None:
    """Give the value at a path its stored state. With `in_place`, refill that collection. Raises NotRestorable."""
    try:
        value = ABSENT if data == ABSENT.data else decoded(data)
        if in_place:
            target = reduce(_part, path, root)
            refill = getattr(target, "extend", None) or target.update
            target.clear()
            refill(value)
        else:
            _assign(reduce(_part, path[:-1], root), path[-1], value)
    except (AttributeError, LookupError, TypeError, ValueError) as error:
        raise NotRestorable(f"it no longer fits: {type(error).__name__}") from error


def _part(owner: Any, key: Any) -> Any:
    return owner[key] if issubclass(owner.__class__, dict | list) else getattr(owner, key)


def _assign(owner: Any, key: Any, value: object) -> None:
    if issubclass(owner.__class__, list):
        owner[key : None if value is ABSENT else key + 1] = [] if value is ABSENT else [value]
    elif issubclass(owner.__class__, dict):
        owner[key] = value
        if value is ABSENT:
            del owner[key]
    elif key.startswith("__"):
        raise AttributeError(key)
    elif value is not ABSENT:
        setattr(owner, key, value)
    elif hasattr(owner, key):
        delattr(owner, key)


def decoded(data: Any) -> Any:
    """Return the value of a node's data. Raises NotRestorable."""
    if data.__class__ is not list:
        return data
    tag, first, *rest = data
    if tag in _COLLECTIONS:
        return _COLLECTIONS[tag](map(decoded, first))
    if tag == "dict":
        return {key: decoded(item) for key, item in first}
    if tag == "timedelta":
        return timedelta(first, *rest)
    if tag in ("enum", "record"):
        return _instance(first, rest[0])
    for kind, parse in _PARSERS.items():
        if kind.__name__ == tag:
            return parse(first)
    raise NotRestorable(f"a {first if tag == 'opaque' else tag} can't be stored")


def _instance(name: str, state: Any) -> object:
    """Rebuild a member of an enum, or a record. Nothing is imported, and no `__init__` is called."""
    kind, qualname = lookup(name), name.partition(":")[2]
    if not issubclass(kind.__class__, type) or not (Enum in kind.__mro__ or _is_record(kind)):
        raise NotRestorable(f"the class {qualname} is not at the top level of an imported module")
    if Enum in kind.__mro__:
        return kind[state]
    fields = {field: decoded(item) for field, item in state.items() if not field.startswith("__")}
    is_model = hasattr(kind, "model_construct")
    public = {field: fields.pop(field) for field in list(fields) if is_model and not field.startswith("_")}
    instance = kind.model_construct(**public) if is_model else kind.__new__(kind)
    for field, value in fields.items():
        (setattr if is_model else object.__setattr__)(instance, field, value)  # a dataclass may be frozen
    return instance
