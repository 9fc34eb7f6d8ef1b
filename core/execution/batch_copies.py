"""The copies that keep one call of a batched function from changing the items or results of another.

`copy.deepcopy` can't be the default: callers read what the function has set on their items, compare results by
identity, and pass clients and models. So items are restored in place (`batch_restores.py`), and of results only the
numbers are copied.
"""

from __future__ import annotations

import copy
from array import array
from collections import deque
from contextlib import suppress
from enum import Enum
from functools import partial
from numbers import Number
from types import MemberDescriptorType, ModuleType
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Container

SCALARS: Final[frozenset[type]] = frozenset({str, bytes, int, float, bool, complex, type(None)})
COLLECTIONS: Final[tuple[type, ...]] = (dict, list, set, deque)
BUFFERS: Final[tuple[type, ...]] = (bytearray, array, memoryview)
_DEPTH_MAX: Final = 20


def is_array(value: object) -> bool:
    """Return True for a buffer, and for an array of a library such as NumPy, PyTorch or pandas."""
    kind = type(value)
    can_copy = hasattr(kind, "__array__") and (hasattr(kind, "clone") or hasattr(kind, "copy"))
    return kind in BUFFERS or (can_copy and hasattr(kind, "__setitem__"))


def is_image(value: object) -> bool:
    """Return True for an image of Pillow."""
    return hasattr(type(value), "__array_interface__") and hasattr(type(value), "putpixel")


def parts_of(value: Any) -> Collection[Any]:
    """Return the values in a collection or a record. Other objects have none."""
    kind = class_of(value)
    parts: Collection[Any] = value
    if issubclass(kind, dict):
        return list(value.values())
    return tuple(parts) if kind in COLLECTIONS or issubclass(kind, tuple) else (fields_of(value) or {}).values()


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


def contents_of(value: object) -> list[object]:
    """Return the scalars within a value and the types of its other parts, by which to tell that it has changed."""
    return [
        part if type(part) in SCALARS else type(part) for one in objects_in(value).values() for part in parts_of(one)
    ]


def copy_buffers(result: Any, kept: Container[int]) -> Any:
    """Return a result with copies of its arrays, images and lists of numbers, except those whose ids are in `kept`."""
    seen: dict[int, Any] = {}

    def visit(value: Any, depth: int) -> Any:
        if class_of(value) in SCALARS or id(value) in kept or depth > _DEPTH_MAX:
            return value
        if id(value) not in seen:
            seen[id(value)] = value  # it may contain itself
            seen[id(value)] = _copy(value, partial(visit, depth=depth + 1))
        return seen[id(value)]

    return visit(result, 0)


def _copy(value: Any, visit: Callable[[Any], Any]) -> Any:
    kind: Any = class_of(value)
    if is_array(value):
        return copy_array(value)
    if is_image(value) and value.format is None:  # one of a file is no canvas, and may not be loaded
        image = value.copy()
        pixels = image.im
        vars(image).update(vars(value))  # `copy` omits EXIF edits and the user's attributes
        image.im = pixels
        return image
    parts = parts_of(value)
    if kind.__eq__ is object.__eq__ and not any(map(_is_view, parts)):  # no copy would be equal to it
        return value
    copies = list(parts if is_flat(parts) else map(visit, parts))
    if kind is list and copies and isinstance(copies[0], Number):
        return copies
    if any(new is not old for new, old in zip(copies, parts, strict=True)):
        with suppress(TypeError, AttributeError, copy.Error):  # its class forbids copies
            return _with_parts(value, copies)
    return value


def _is_view(value: Any) -> bool:
    """Return True for an array whose memory is a part of another's, such as a row of an output buffer."""
    if not is_array(value):
        return False
    if hasattr(value, "untyped_storage"):  # in inference mode, a tensor does not know its base
        with suppress(RuntimeError):  # a sparse one has no storage
            return bool(value.untyped_storage().nbytes() > value.nbytes)
    return class_of(value) is memoryview or getattr(value, "base", None) is not None


def _with_parts(value: Any, parts: list[Any]) -> Any:
    kind: Any = class_of(value)
    if isinstance(value, tuple) or kind in (list, set, deque):
        return getattr(kind, "_make", kind)(parts)
    duplicate = copy.copy(value)
    if issubclass(kind, dict):
        for key, part in zip(value, parts, strict=True):
            duplicate[key] = part
    else:
        set_fields(duplicate, dict(zip(fields_of(value) or (), parts, strict=True)))
    return duplicate


def class_of(value: object) -> type:
    """Return `type(value)`, which type checkers take for unknown if the value is `Any`."""
    return type(value)


def fields_of(value: object) -> dict[str, Any] | None:
    """Return the attributes of a record, such as a dataclass, and None for any other object.

    An object manages its own state if it is or has a resource such as a lock, or has private attributes and holds
    more than plain data, as an ORM's row does.
    """
    if callable(value) or _is_resource(value) or _is_opaque(value) or isinstance(value, Enum | ModuleType | Exception):
        return None
    fields = attributes_of(value)
    if any(name.startswith("_") for name in fields):
        return fields if all(_is_data(part) and not name.startswith("__") for name, part in fields.items()) else None
    is_declared = hasattr(type(value), "__dataclass_fields__") or hasattr(type(value), "__pydantic_fields__")
    return fields if is_declared or not any(map(_is_resource, fields.values())) else None


def attributes_of(value: object) -> dict[str, Any]:
    """Return an object's own attributes, with its slots."""
    kind = type(value)
    slots = [name for base in kind.__mro__ for name in vars(base).get("__slots__", ()) if not name.startswith("__")]
    fields: dict[str, Any] = {}
    with suppress(AttributeError):  # not `vars`, which would wake a lazy proxy
        fields.update(object.__getattribute__(value, "__dict__"))
    for name in slots:
        with suppress(AttributeError):  # it is not set
            fields[name] = object.__getattribute__(value, name)
    return fields


def _is_opaque(value: object) -> bool:
    """Return True for a value whose attributes are not its parts."""
    return is_array(value) or is_image(value) or hasattr(type(value), "__fspath__")


def _is_data(value: object) -> bool:
    return type(value) in (*SCALARS, *COLLECTIONS, tuple) or _is_opaque(value)


def _is_resource(value: object) -> bool:
    kind = type(value)
    return any(hasattr(kind, name) for name in ("__exit__", "__aexit__", "__del__")) and not _is_opaque(value)


def set_fields(record: object, fields: dict[str, Any]) -> None:
    """Set attributes without the class's own checks, so also those of a frozen one."""
    for name, part in fields.items():
        slot: Any = getattr(type(record), name, None)
        if isinstance(slot, MemberDescriptorType):
            slot.__set__(record, part)
        else:
            vars(record)[name] = part


def copy_array(value: Any) -> Any:
    """Return a copy of an array, with its own memory."""
    kind = class_of(value)
    if kind is memoryview:
        data: Any = memoryview(bytes(value) if value.readonly else bytearray(value))
        with suppress(TypeError, ValueError):  # it is empty, or has a format that Python can't make
            return data.cast(value.format, value.shape)
        return value
    if kind in BUFFERS:
        return value[:]
    return value.clone() if hasattr(kind, "clone") else value.copy()
