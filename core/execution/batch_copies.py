"""The copies that keep one call of a batched function from changing the items or results of another.

`copy.deepcopy` can't be the default: callers read what the function has set on their items, compare results by
identity, and pass clients and models. So items are restored in place, and of results only the numbers are copied.
"""

from __future__ import annotations

import copy
from array import array
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from enum import Enum
from functools import partial
from numbers import Number
from types import MemberDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Container, Sequence

SCALARS: Final[frozenset[type]] = frozenset({str, bytes, int, float, bool, complex, type(None)})
_DICTS: Final[tuple[type, ...]] = (dict, OrderedDict, defaultdict, Counter)
_COLLECTIONS: Final[tuple[type, ...]] = (*_DICTS, list, set, deque)
_BUFFERS: Final[tuple[type, ...]] = (bytearray, array, memoryview)
_DEPTH_MAX: Final = 20


def is_array(value: object) -> bool:
    """Return True for a buffer, and for an array of a library such as NumPy, PyTorch or pandas."""
    kind = type(value)
    can_copy = hasattr(kind, "__array__") and (hasattr(kind, "clone") or hasattr(kind, "copy"))
    return kind in _BUFFERS or (can_copy and hasattr(kind, "__setitem__"))


def parts_of(value: Any) -> Collection[Any]:
    """Return the values in a collection or a record. Other objects have none."""
    kind = _class_of(value)
    parts: Collection[Any] = value
    if issubclass(kind, dict):
        return list(value.values())
    return tuple(parts) if kind in _COLLECTIONS or issubclass(kind, tuple) else _fields_of(value).values()


def objects_in(item: object) -> dict[int, Any]:
    """Return an item and all objects within it, except scalars, by their ids."""
    found: dict[int, Any] = {}
    pending = [item]
    while pending:
        value = pending.pop()
        if type(value) not in SCALARS and id(value) not in found:
            found[id(value)] = value
            if not is_flat(parts := parts_of(value)):
                pending += parts
    return found


def is_flat(parts: Collection[object]) -> bool:
    """Return True if all these values are scalars."""
    return SCALARS.issuperset(map(type, parts))


def save_items(items: Sequence[dict[int, Any]]) -> list[list[Callable[[], None]]]:
    """Take `objects_in` of each item, and return for each the functions that restore it.

    What several items share, such as a cache, is left alone: other threads may be using it.
    """
    users = Counter(key for objects in items for key in objects)
    return [
        [restore for key, value in objects.items() if users[key] == 1 and (restore := _save(value))]
        for objects in items
    ]


def copy_buffers(result: Any, kept: Container[int]) -> Any:
    """Return a result with copies of its arrays and lists of numbers, except those whose ids are in `kept`."""
    seen: dict[int, Any] = {}

    def visit(value: Any, depth: int) -> Any:
        if _class_of(value) in SCALARS or id(value) in kept or depth > _DEPTH_MAX:
            return value
        if id(value) not in seen:
            seen[id(value)] = value  # it may contain itself
            seen[id(value)] = _copy(value, partial(visit, depth=depth + 1))
        return seen[id(value)]

    return visit(result, 0)


def _copy(value: Any, visit: Callable[[Any], Any]) -> Any:
    kind = _class_of(value)
    if is_array(value):
        return _copy_array(value)
    if kind.__eq__ is object.__eq__:  # no copy would be equal to it
        return value
    parts = parts_of(value)
    copies = list(parts if is_flat(parts) else map(visit, parts))
    if kind is list and copies and isinstance(copies[0], Number):
        return copies
    if any(new is not old for new, old in zip(copies, parts, strict=True)):
        with suppress(TypeError, AttributeError, copy.Error):  # its class forbids copies
            return _with_parts(value, copies)
    return value


def _with_parts(value: Any, parts: list[Any]) -> Any:
    kind: Any = _class_of(value)
    if isinstance(value, tuple) or kind in (list, set, deque):
        return getattr(kind, "_make", kind)(parts)
    duplicate = copy.copy(value)
    if issubclass(kind, dict):
        for key, part in zip(value, parts, strict=True):
            duplicate[key] = part
    else:
        _set_fields(duplicate, dict(zip(_fields_of(value), parts, strict=True)))
    return duplicate


def _class_of(value: object) -> type:
    return type(value)


def _fields_of(value: object) -> dict[str, Any]:
    """Return the attributes of a record, such as a dataclass.

    An object with private attributes, or one that is or has a resource such as a lock, manages its own state.
    """
    if callable(value) or _is_resource(value) or is_array(value) or isinstance(value, Enum | ModuleType | Exception):
        return {}
    kind = type(value)
    slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ()) if not name.startswith("__")]
    fields: dict[str, Any] = {}
    with suppress(AttributeError):  # not `vars`, which would wake a lazy proxy
        fields.update(object.__getattribute__(value, "__dict__"))
    for name in slots:
        with suppress(AttributeError):  # it is not set
            fields[name] = object.__getattribute__(value, name)
    is_declared = hasattr(kind, "__dataclass_fields__") or hasattr(kind, "__pydantic_fields__")
    has_state = any(name.startswith("_") or (not is_declared and _is_resource(part)) for name, part in fields.items())
    return {} if has_state else fields


def _is_resource(value: object) -> bool:
    kind = type(value)
    is_value = is_array(value) or hasattr(kind, "__fspath__")
    return not is_value and any(hasattr(kind, name) for name in ("__exit__", "__aexit__", "__del__"))


def _set_fields(record: object, fields: dict[str, Any]) -> None:
    """Set attributes without the class's own checks, so also those of a frozen one."""
    for name, part in fields.items():
        slot: Any = getattr(type(record), name, None)
        if isinstance(slot, MemberDescriptorType):
            slot.__set__(record, part)
        else:
            vars(record)[name] = part


def _copy_array(value: Any) -> Any:
    kind = _class_of(value)
    if kind is memoryview:
        data: Any = memoryview(bytes(value) if value.readonly else bytearray(value))
        with suppress(TypeError, ValueError):  # it is empty, or has a format that Python can't make
            return data.cast(value.format, value.shape)
        return value
    if kind in _BUFFERS:
        return value[:]
    return value.clone() if hasattr(kind, "clone") else value.copy()


def _save(value: Any) -> Callable[[], None] | None:
    if is_array(value):
        is_writable = getattr(getattr(value, "flags", None), "writeable", True)
        return partial(_restore_array, value, _copy_array(value)) if is_writable else None
    if _class_of(value) in _COLLECTIONS:
        return partial(_restore_collection, value, value.copy())
    fields = _fields_of(value)
    return partial(_restore_record, value, fields) if fields else None


def _restore_collection(value: Any, saved: Any) -> None:
    if list(map(id, (*value, *parts_of(value)))) != list(map(id, (*saved, *parts_of(saved)))):
        value.clear()
        refill = value.extend if hasattr(value, "extend") else value.update
        refill(saved)


def _restore_record(record: object, fields: dict[str, Any]) -> None:
    for name in getattr(record, "__dict__", fields).keys() - fields.keys():
        del vars(record)[name]
    _set_fields(record, fields)


def _restore_array(value: Any, saved: Any) -> None:
    kind = _class_of(value)
    with suppress(TypeError, ValueError, RuntimeError):  # it is read-only, so the function has not changed it either
        if kind in _BUFFERS:
            value[:] = saved
        elif not hasattr(kind, "__dlpack__"):  # a data frame, whose columns may have changed too
            vars(value).update(vars(saved))
        else:
            if value.shape != saved.shape:
                resize = value.resize_ if hasattr(kind, "resize_") else value.resize
                resize(saved.shape)
            value[...] = saved
