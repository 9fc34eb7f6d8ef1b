"""The undoing of a failed call's changes to its items, so that the halves of its batch see them as they came."""

from __future__ import annotations

from collections import Counter, OrderedDict
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from io import IOBase
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from callboard.core.errors import UsageError
from callboard.core.execution.batch_copies import (
    BUFFERS,
    COLLECTIONS,
    SCALARS,
    attributes_of,
    base_of,
    class_of,
    contents_of,
    copy_array,
    dict_of,
    fields_of,
    is_array,
    is_image,
    parts_of,
    set_fields,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

_DICT_SETTERS: Final[tuple[object, ...]] = tuple(vars(kind)["__setitem__"] for kind in (dict, OrderedDict))
"""A subclass with a setter of its own may not give back what is put into it."""


def save_items(items: Sequence[dict[int, Any]]) -> list[list[Callable[[], object]]]:
    """Take `objects_in` of each item, and return for each the functions that restore it, or raise if they can't.

    What several items share, such as a cache, is left alone: other threads may be using it.
    """
    if len(set[int]().union(*items)) == sum(map(len, items)):
        return [_save_all(objects.values()) for objects in items]
    users = Counter(chain.from_iterable(items))
    return [_save_all([value for key, value in objects.items() if users[key] == 1]) for objects in items]


def _save_all(values: Collection[Any]) -> list[Callable[[], object]]:
    """Save the built-in collections together: a document has thousands, and few calls fail."""
    collections = [value for value in values if type(value) in COLLECTIONS]
    saved = [value.copy() for value in collections]
    restores: list[Callable[[], object]] = [lambda: list(map(_restore_collection, collections, saved, strict=False))]
    if len(collections) < len(values):
        restores += filter(None, (_save(value) for value in values if type(value) not in (*COLLECTIONS, tuple)))
    return restores


def _save(value: Any) -> Callable[[], object] | None:
    kind = class_of(value)
    if is_array(value) or is_image(value):
        return _save_array(value) if is_array(value) else _save_image(value)
    if getattr(kind, "__setitem__", None) in _DICT_SETTERS:
        return partial(_restore_collection, value, dict(base_of(value).items(value)))
    if issubclass(kind, Iterator):
        return _save_position(value)
    if (fields := fields_of(value)) is not None and not issubclass(kind, dict):
        return partial(_restore_record, value, fields)
    is_path = hasattr(kind, "__fspath__")  # it never changes, but caches its text
    return None if is_path else partial(_check_unchanged, value, _state_of(value))


def _save_array(value: Any) -> Callable[[], None] | None:
    if hasattr(class_of(value), "untyped_storage"):
        has_no_grad = value.is_leaf and value.grad is None
        return partial(_restore_tensor, value, value.data, value.data.clone(), has_no_grad=has_no_grad)
    is_writable = getattr(getattr(value, "flags", None), "writeable", True)
    return partial(_restore_array, value, copy_array(value)) if is_writable else None


def _save_image(image: Any) -> Callable[[], None]:
    """Leave an image unloaded that is only opened: `thumbnail` and `verify` depend on that."""
    if getattr(image, "tile", None) and not image.tell() and not image.decoderconfig:
        return partial(_reopen_image, image, image.fp, list(image.tile), dict(image.info))
    saved = image.copy()
    return lambda: vars(image).update(vars(saved))


def _reopen_image(image: Any, file: Any, tile: list[Any], info: dict[str, Any]) -> None:
    if image.fp is not file or image.tile != tile:
        image.__exit__(None, None, None)  # closes the file if Pillow has opened it
        if not image.filename:
            file.seek(0)
        image.__init__(image.filename or file)
    image.info = info


def _save_position(value: Any) -> Callable[[], object] | None:
    if issubclass(class_of(value), IOBase):
        with suppress(OSError, ValueError):  # it is a pipe, or closed
            return partial(value.seek, value.tell()) if value.readable() else None  # others may write to a log

    def refuse() -> None:
        raise UsageError(f"a {class_of(value).__name__} can be read only once")

    return refuse


def _state_of(value: object) -> list[object]:
    """Return `contents_of` an object that manages its own state, without its private caches and connections."""
    parts = [part for name, part in attributes_of(value).items() if type(part) in SCALARS or not name.startswith("_")]
    return contents_of([*parts, *parts_of(value)])


def _check_unchanged(value: object, contents: list[object]) -> None:
    if _state_of(value) != contents:
        raise UsageError(f"it has changed a {type(value).__name__}")


def _restore_tensor(tensor: Any, data: Any, saved: Any, *, has_no_grad: bool) -> None:
    """Write through `data`, which has kept the shape, and which neither autograd nor inference mode protects."""
    with suppress(RuntimeError):  # it is expanded, so the function could not write to it either
        data.copy_(saved)
    tensor.data = data
    if has_no_grad:
        tensor.grad = None


def _restore_collection(value: Any, saved: Any) -> None:
    kind = class_of(value)
    base: Any = kind if kind in COLLECTIONS else base_of(value)
    if list(map(id, (*base.__iter__(value), *parts_of(value)))) == list(map(id, (*saved, *parts_of(saved)))):
        return
    base.clear(value)
    if class_of(saved) is dict:
        for key, part in saved.items():
            base.__setitem__(value, key, part)
    else:
        (value.update if kind is set else value.extend)(saved)


def _restore_record(record: object, fields: dict[str, Any]) -> None:
    for name in dict_of(record).keys() - fields.keys():
        del dict_of(record)[name]
    set_fields(record, fields)


def _restore_array(value: Any, saved: Any) -> None:
    kind = class_of(value)
    with suppress(TypeError, ValueError, RuntimeError):  # it is read-only, so the function has not changed it either
        if kind in BUFFERS:
            value[:] = saved
        elif not hasattr(kind, "__dlpack__"):  # a data frame, whose columns may have changed too
            vars(value).update(vars(saved))
        else:
            if value.shape != saved.shape:
                value.resize(saved.shape)
            value[...] = saved
