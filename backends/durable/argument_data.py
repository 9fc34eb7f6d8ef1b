"""The data within a step's arguments: how it is read and set, and the JSON form of a value that a step puts there.

Data is lists, dicts, sets, deques, tuples and bytearrays, and the declared fields of dataclasses and their like. Any
other object, such as a client or a row of an ORM, is not looked into.
"""

from __future__ import annotations

import dataclasses
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import datetime
from functools import lru_cache
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, Literal
from zoneinfo import ZoneInfo

from callboard.backends.durable.error_objects import lookup, name_of
from callboard.backends.durable.object_changes import NotRestorable, Snapshot, decoded, is_library

if TYPE_CHECKING:
    from collections.abc import Callable

Contents = dict[Any, Any] | list[Any]
"""A shallow copy. That of a set has its members as keys."""
Shape = Literal["sequence", "mapping", "set", "record", ""]
SCALARS: Final = frozenset({type(None), bool, int, float, str})
MISSING: Final[Any] = object()
"""The value of a key that is not there."""
_SEQUENCES: Final[dict[str, Any]] = {kind.__name__: kind for kind in (list, tuple, set, frozenset, bytearray)}
_MAPPINGS: Final[dict[str, Any]] = {"dict": dict, "Counter": Counter, "OrderedDict": OrderedDict}
_FACTORIES: Final[dict[str, Any]] = {**_SEQUENCES, **_MAPPINGS, "int": int, "float": float, "str": str}
_FIELD_LISTS: Final = ("__dataclass_fields__", "__pydantic_fields__", "__struct_fields__", "__attrs_attrs__")


def shape_of(value: object) -> Shape:
    """Return how a value holds its data, or an empty string if it is not looked into."""
    kind: Any = type(value)
    return shape_of_class(kind)


@lru_cache(maxsize=1_024)
def shape_of_class(kind: Any) -> Shape:
    """Do as `shape_of` for the instances of a class."""
    if kind is SimpleNamespace or any(hasattr(kind, name) for name in _FIELD_LISTS):
        return "" if hasattr(kind, "_sa_class_manager") else "record"
    if kind not in (list, tuple, deque, bytearray, set, dict, defaultdict, Counter, OrderedDict) and is_library(kind):
        return ""
    if issubclass(kind, list | tuple | deque | bytearray):
        return "sequence"
    return "mapping" if issubclass(kind, dict) else "set" if issubclass(kind, set) else ""


@lru_cache(maxsize=1_024)
def _declared(kind: Any) -> tuple[str, ...]:
    if dataclasses.is_dataclass(kind):
        return tuple(one.name for one in dataclasses.fields(kind))
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(one.name for one in kind.__attrs_attrs__)
    return (*getattr(kind, "__pydantic_fields__", ()), *getattr(kind, "__struct_fields__", ()))


def fixed_fields(kind: Any) -> tuple[str, ...]:
    """Return the fields of a record's class, or none if its instances may have further ones."""
    is_open = hasattr(kind, "__pydantic_fields__") and getattr(kind, "model_config", {}).get("extra") == "allow"
    return () if is_open else _declared(kind)


def contents_of(value: Any) -> Contents | None:
    """Return a value's items or fields, or None if it is not looked into."""
    kind: Any = type(value)  # not isinstance: that would evaluate a lazy object
    match shape_of_class(kind):
        case "sequence":
            return list(value)
        case "mapping":
            return dict(value)
        case "set":
            return dict.fromkeys(value, True)
        case "record":
            return _fields(value)
        case _:
            return None


def _fields(record: Any) -> dict[str, Any]:
    kind: Any = type(record)
    if kind is SimpleNamespace:
        return dict(vars(record))
    fields = {name: part for name in _declared(kind) if (part := getattr(record, name, MISSING)) is not MISSING}
    return (
        fields | (getattr(record, "__pydantic_extra__", None) or {}) if hasattr(kind, "__pydantic_fields__") else fields
    )


def part_of(owner: Any, key: Any) -> Any:
    """Return an item or a field, or MISSING. A `defaultdict` gets no new key by that."""
    match shape_of(owner):
        case "sequence":
            return owner[key] if type(key) is int and 0 <= key < len(owner) else MISSING
        case "mapping":
            return owner.get(key, MISSING)
        case "set":
            return True if key in owner else MISSING
        case "record":
            return _fields(owner).get(key, MISSING)
        case _:
            return MISSING


def set_part(owner: Any, key: Any, value: Any) -> None:
    """Set a key of a dict, set or record, or remove it. Raises NotRestorable."""
    shape = shape_of(owner)
    try:
        if shape == "set":
            (owner.discard if value is MISSING else owner.add)(key)
        elif shape == "mapping" and value is MISSING:
            del owner[key]
        elif shape == "mapping":
            owner[key] = value
        elif key.startswith("__"):
            raise NotRestorable("its name is reserved")
        elif value is MISSING:
            delattr(owner, key)
        else:  # a dataclass may be frozen
            (object.__setattr__ if dataclasses.is_dataclass(owner) else setattr)(owner, key, value)
    except (AttributeError, TypeError, ValueError) as error:
        raise NotRestorable(f"it no longer fits: {type(error).__name__}") from error


class Encoder:
    """Writes values as JSON. A part that was there before, or comes twice, stays one object in a replay."""

    def __init__(self, path_of: Callable[[object], list[Any] | None]) -> None:
        """`path_of` returns the keys that led to an object before the step, or None for a new one."""
        self._path_of = path_of
        self._made: list[object] = []  # it keeps their ids from being reused
        self._numbers: dict[int, int] = {}

    def encode(self, value: Any) -> Any:
        """Return a value's JSON form. Raises NotRestorable, and then nothing of the value may be referred to."""
        before = len(self._made)
        try:
            return self._encode(value)
        except (NotRestorable, RecursionError) as error:
            for made in self._made[before:]:
                del self._numbers[id(made)]
            del self._made[before:]
            raise error if isinstance(error, NotRestorable) else NotRestorable("it contains itself") from None

    def _encode(self, value: Any) -> Any:
        kind: Any = type(value)
        if kind in SCALARS:
            return value
        if value is MISSING:
            return ["missing"]
        if id(value) in self._numbers:
            return ["again", self._numbers[id(value)]]
        if not shape_of_class(kind) and kind is not frozenset and (leaf := _leaf(value)) is not None:
            zone = getattr(value.tzinfo, "key", None) if kind is datetime else None  # its text has only the offset
            return ["leaf", leaf] if zone is None else ["leaf", leaf, zone]
        if (path := self._path_of(value)) is not None:
            return ["at", path]
        data = self._container(value, kind)
        self._numbers[id(value)] = number = len(self._made)
        self._made.append(value)
        return ["new", number, *data]

    def _container(self, value: Any, kind: Any) -> list[Any]:
        if kind in _SEQUENCES.values():
            return [kind.__name__, [self._encode(part) for part in list(value)]]
        if kind is deque:
            return ["deque", [self._encode(part) for part in list(value)], value.maxlen]
        if kind is defaultdict and value.default_factory in _FACTORIES.values():
            return ["defaultdict", self._container(value, dict)[1], value.default_factory.__name__]
        if kind in _MAPPINGS.values():
            return [kind.__name__, [[self._encode(key), self._encode(part)] for key, part in list(value.items())]]
        is_named_tuple = issubclass(kind, tuple) and hasattr(kind, "_make")
        if (shape_of_class(kind) == "record" or is_named_tuple) and lookup(name_of(kind)) is kind:
            fields: Any = value._asdict() if is_named_tuple else _fields(value)
            return ["record", {name: self._encode(part) for name, part in fields.items()}, name_of(kind)]
        raise NotRestorable(f"a {kind.__name__} can't be stored")


def _leaf(value: object) -> Any:
    """Return the JSON form of a UUID, a date, a member of an enum or the like, or None."""
    data = Snapshot(value, (), depth_max=0).root.data
    return None if type(data) is not list or data[0] == "opaque" else data  # pyright: ignore[reportUnknownArgumentType, reportUnknownVariableType]


def encode_key(key: object) -> Any:
    """Return the JSON form of a dict's key, which refers to no other value. Raises NotRestorable."""
    return key if type(key) in SCALARS else Encoder(lambda _: None).encode(key)


def decode_key(data: Any) -> Any:
    """Decode the output of `encode_key`."""
    return Decoder(lambda _: MISSING).decode(data)


class Decoder:
    """Reads the values of one `Encoder`, in the same order."""

    def __init__(self, at: Callable[[list[Any]], Any]) -> None:
        """`at` returns the object at a path, or MISSING."""
        self._at = at
        self._made: dict[int, object] = {}

    def decode(self, data: Any) -> Any:
        """Return a value. Raises LookupError if it refers to one that is not there, and NotRestorable."""
        if type(data) in SCALARS:
            return data
        match data:
            case ["missing"]:
                return MISSING
            case ["again", number]:
                return self._made[number]
            case ["leaf", leaf, *zone]:
                return _in_zone(decoded(leaf), zone[0]) if zone else decoded(leaf)
            case ["at", path]:
                if (found := self._at(path)) is MISSING:
                    raise LookupError(path)
                return found
            case ["new", number, tag, parts, *rest]:
                self._made[number] = value = self._container(tag, parts, rest)
                return value
            case _:
                raise NotRestorable("another program has written it")

    def _container(self, tag: str, parts: Any, rest: list[Any]) -> Any:
        if tag in _SEQUENCES:
            return _SEQUENCES[tag](map(self.decode, parts))
        if tag == "deque":
            return deque(map(self.decode, parts), *rest)
        if tag == "defaultdict":
            return defaultdict(_FACTORIES[rest[0]], self._container("dict", parts, []))
        if tag in _MAPPINGS:
            return _MAPPINGS[tag]({self.decode(key): self.decode(part) for key, part in parts})
        return _record(rest[0], {name: self.decode(part) for name, part in parts.items()})


def _in_zone(value: Any, zone: str) -> object:
    try:
        return value.astimezone(ZoneInfo(zone))
    except (KeyError, ValueError, OSError) as error:
        raise NotRestorable(f"this machine lacks the time zone {zone}") from error


def _record(name: str, fields: dict[str, Any]) -> object:
    """Rebuild a record. Nothing is imported, and no `__init__` is called."""
    kind = lookup(name)
    is_class = issubclass(type(kind), type)
    if is_class and tuple in kind.__mro__ and hasattr(kind, "_make"):
        return kind._make(fields.values())
    if not is_class or shape_of_class(kind) != "record":
        raise NotRestorable(f"the class {name.partition(':')[2]} is not at the top level of an imported module")
    if hasattr(kind, "model_construct"):
        return kind.model_construct(**fields)
    if hasattr(kind, "__struct_fields__"):  # of msgspec, which has no other way to make one
        return kind(**fields)
    record = kind.__new__(kind)
    for field, value in fields.items():
        if not field.startswith("__"):
            object.__setattr__(record, field, value)
    return record
