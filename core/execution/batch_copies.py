"""The copies that keep one call of a batched function from changing the items or results of another.

`copy.deepcopy` can't be the default: callers read what the function has set on their items, compare results by
identity, and pass clients and models. So items are restored in place (`batch_restores.py`), and of results only the
data is copied: numbers, collections and records that compare by value.

Constructors, copy hooks and accessors of users' classes can do anything, so objects are read and rebuilt by the methods
of their built-in bases. Only arrays and images are asked for their own copies.
"""

from __future__ import annotations

from array import array
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import suppress
from enum import Enum
from numbers import Number
from operator import is_
from types import MemberDescriptorType, ModuleType, SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Container

SCALARS: Final[frozenset[type]] = frozenset({str, bytes, int, float, bool, complex, type(None)})
COLLECTIONS: Final[tuple[type, ...]] = (dict, list, set, deque)
BUFFERS: Final[tuple[type, ...]] = (bytearray, array, memoryview)
_BASES: Final[tuple[type, ...]] = (OrderedDict, defaultdict, dict, tuple, list, SimpleNamespace)
_MUTABLE_DATA: Final[frozenset[type]] = frozenset({*COLLECTIONS, OrderedDict, defaultdict, Counter, SimpleNamespace})
_RECORD_MARKS: Final = ("__dataclass_fields__", "__pydantic_fields__", "__struct_fields__", "__attrs_attrs__")
_DEPTH_MAX: Final = 20


def is_array(value: object) -> bool:
    """Return True for a buffer, and for an array of a library such as NumPy, PyTorch or pandas."""
    kind = type(value)
    can_copy = hasattr(kind, "__array__") and (hasattr(kind, "clone") or hasattr(kind, "copy"))
    return kind in BUFFERS or (can_copy and hasattr(kind, "__setitem__"))


def is_image(value: object) -> bool:
    """Return True for an image of Pillow."""
    return hasattr(type(value), "__array_interface__") and hasattr(type(value), "putpixel")


def base_of(value: object) -> Any:
    """Return the built-in class whose methods read and rebuild a value."""
    return next((base for base in _BASES if issubclass(type(value), base)), object)


def parts_of(value: Any) -> Collection[Any]:
    """Return the values in a collection or a record. Other objects have none."""
    kind = class_of(value)
    if kind is dict:
        return list(value.values())
    if kind is tuple or kind in COLLECTIONS:
        return tuple(value)
    if issubclass(kind, dict):
        return list(base_of(value).values(value))
    return tuple(base_of(value).__iter__(value)) if issubclass(kind, tuple) else (fields_of(value) or {}).values()


def objects_in(item: object) -> dict[int, Any]:
    """Return an item and all objects within it, except scalars, by their ids."""
    found: dict[int, Any] = {}
    level: list[Any] = [item]
    while not is_flat(level):
        new = {key: one for one in level if type(one) not in SCALARS and (key := id(one)) not in found}
        found |= new
        level = []
        for one in new.values():
            level += one.values() if type(one) is dict else one if type(one) is list else parts_of(one)
    return found


def is_flat(parts: Collection[object]) -> bool:
    """Return True if all these values are scalars."""
    return SCALARS.issuperset(map(type, parts))


def contents_of(value: object) -> list[object]:
    """Return the scalars within a value and the types of its other parts, by which to tell that it has changed."""
    return [
        part if type(part) in SCALARS else type(part) for one in objects_in(value).values() for part in parts_of(one)
    ]


def is_mutable_data(value: object) -> bool:
    """Return True for a collection, and for a declared record that can change and compares by value."""
    kind: Any = type(value)
    if kind in _MUTABLE_DATA:
        return True
    return kind.__hash__ is None and any(hasattr(kind, mark) for mark in _RECORD_MARKS) and bool(parts_of(value))


def copy_result(result: Any, kept: Container[int], is_wanted: Callable[[Any], bool] = is_mutable_data) -> Any:
    """Return a result with copies of its arrays, images, lists of numbers and the objects that `is_wanted` picks.

    Those whose ids are in `kept` stay. If the result contains itself, nothing is picked, since the links of the copy
    would lead back to the original.
    """
    copies: dict[int, Any] = {}
    begun: set[int] = set()
    has_cycle = False

    def copies_of(parts: Collection[Any], depth: int) -> list[Any]:
        if depth > _DEPTH_MAX or is_flat(parts):
            return list(parts)
        return [part if type(part) in SCALARS or id(part) in kept else visit(part, depth) for part in parts]

    def visit(value: Any, depth: int) -> Any:
        nonlocal has_cycle
        key = id(value)
        if key in begun:
            has_cycle = has_cycle or key not in copies
            return copies.get(key, value)
        begun.add(key)
        try:
            copies[key] = _copy(value, lambda parts: copies_of(parts, depth + 1), is_wanted=is_wanted(value))
        except TypeError, AttributeError, NotImplementedError:  # its class has no copies, so it stays shared
            copies[key] = value
        return copies[key]

    (copied,) = copies_of([result], 0)
    return copy_result(result, kept, _never) if has_cycle and is_wanted is not _never else copied


def _never(_value: object) -> bool:
    return False


def _copy(value: Any, copies_of: Callable[[Collection[Any]], list[Any]], *, is_wanted: bool) -> Any:
    kind: Any = class_of(value)
    if kind is not tuple and kind not in COLLECTIONS:
        if is_array(value):
            return copy_array(value)
        if is_image(value) and value.format is None:  # one of a file is no canvas, and may not be loaded
            return _copy_image(value)
    parts = parts_of(value)
    if kind.__eq__ is object.__eq__ and not (is_wanted or any(map(_is_view, parts))):  # no copy would be equal to it
        return value
    copies = copies_of(parts)
    if kind is list and (is_wanted or (copies and issubclass(class_of(copies[0]), (float, int, Number)))):
        return copies
    return _with_parts(value, parts, copies) if is_wanted or not all(map(is_, copies, parts, strict=False)) else value


def _copy_image(value: Any) -> Any:
    image = value.copy()
    pixels = image.im
    vars(image).update(vars(value))  # `copy` omits EXIF edits and the user's attributes
    image.im = pixels
    return image


def _is_view(value: Any) -> bool:
    """Return True for an array whose memory is a part of another's, such as a row of an output buffer."""
    if not is_array(value):
        return False
    if hasattr(value, "untyped_storage"):  # in inference mode, a tensor does not know its base
        with suppress(RuntimeError):  # a sparse one has no storage
            return bool(value.untyped_storage().nbytes() > value.nbytes)
    return class_of(value) is memoryview or getattr(value, "base", None) is not None


def _with_parts(value: Any, parts: Collection[Any], copies: list[Any]) -> Any:
    """Return an object like this one, with copies in place of its parts. Raises TypeError for most classes of C."""
    kind: Any = class_of(value)
    if kind is dict:
        return dict(zip(value, copies, strict=True))
    if kind is deque:
        return deque(copies, value.maxlen)
    if kind in (list, tuple, set) or "n_sequence_fields" in vars(kind):  # a named tuple of C, as from `torch.max`
        return kind(copies)
    base = base_of(value)
    if hasattr(kind, "__struct_fields__"):  # only msgspec's own code can make a Struct
        duplicate = next(one for one in reversed(kind.__mro__) if "__copy__" in vars(one)).__copy__(value)
    else:
        duplicate = base.__new__(kind, copies) if issubclass(kind, tuple) else base.__new__(kind)
    if base is list:
        base.extend(duplicate, base.__iter__(value))
    elif issubclass(kind, dict):
        for key, part in zip(base.keys(value), copies, strict=True):
            base.__setitem__(duplicate, key, part)
    replaced = dict(zip(map(id, parts), copies, strict=True))
    for slot in (
        one for owner in class_of(value).__mro__ for one in vars(owner).values() if type(one) is MemberDescriptorType
    ):
        with suppress(AttributeError):  # it is not set, or read-only
            part = slot.__get__(value)
            slot.__set__(duplicate, replaced.get(id(part), part))
    if dict_of(value) is value:
        object.__setattr__(duplicate, "__dict__", duplicate)
    else:
        dict_of(duplicate).update({name: replaced.get(id(part), part) for name, part in dict_of(value).items()})
    return duplicate


def class_of(value: object) -> type:
    """Return `type(value)`, which type checkers take for unknown if the value is `Any`."""
    return type(value)


def fields_of(value: object) -> dict[str, Any] | None:
    """Return the attributes of a record, such as a dataclass, and None for any other object.

    An object manages its own state if it is or has a resource such as a lock, or has private attributes and holds
    more than plain data, as an ORM's row does.
    """
    if (
        callable(value)
        or _is_resource(value)
        or _is_opaque(value)
        or issubclass(type(value), Enum | ModuleType | Exception)
    ):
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
    own = dict_of(value)
    fields = {name: part for name, part in base_of(own).items(own) if type(name) is str}
    for name in slots:
        with suppress(AttributeError):  # it is not set
            fields[name] = object.__getattribute__(value, name)
    return fields


def dict_of(value: object) -> dict[str, Any]:
    """Return an object's `__dict__`, or an empty dict. Unlike `vars`, this wakes no lazy proxy."""
    try:
        found: Any = object.__getattribute__(value, "__dict__")
    except AttributeError:
        return {}
    return found if issubclass(class_of(found), dict) else {}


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
            dict_of(record)[name] = part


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
