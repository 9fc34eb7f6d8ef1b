"""Conversion of results to the type that their consumer annotates, or else to the producing job's return type.

A result names its job and its type. Both are looked up among this process's definitions; nothing is imported.
"""

from __future__ import annotations

import typing
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core.definitions.annotations import LISTS, MAPS, has_label, is_non_plain, label, stored_types, unaliased
from callboard.core.definitions.time_zones import ZonedPacker
from callboard.core.errors import CodecError
from callboard.core.execution.result import Packed, packed_in
from callboard.core.registry import registry
from callboard.core.results.large_results import whole

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.kv.store import KvStore

_UNKNOWN: Final = object()


def returned_in(store: KvStore, data: bytes) -> Any:
    """Load and convert a job's stored result. Raises the errors of `whole` and `as_returned`."""
    return as_returned(packed_in(whole(store, data)))


def as_returned(one: Packed) -> Any:
    """Convert a result to its job's return type. It stays plain data if this process does not define the job.

    Raises:
        CodecError: It does not fit the job's annotation in this process.
    """
    annotation = _return_type(one)
    return one.value if annotation is None else _made(one, annotation, f"job {one.job!r} is annotated with here")


def child_result(stored: bytes | list[Any] | None) -> Any:
    """Return what a child returned, from the encoded parts that its parent has stored. Raises as `Queue.result`."""
    if isinstance(stored, list):
        return [child_result(one) for one in stored]
    return None if stored is None else as_returned(packed_in(stored))


def winner_in(stored: Any) -> tuple[str | None, Any]:
    """Return the key and the value in the stored result of `job.wait_first`."""
    key, is_event, value = stored
    return key, packed_in(value).value if is_event and value else child_result(value)


def as_taken(value: Any, annotation: Any = None) -> Any:
    """Replace each `Packed` result in an argument, also within lists and dicts, by its value.

    Raises:
        CodecError: A result that is not plain data fits neither the consumer's nor the producer's annotation.
    """
    if isinstance(value, Packed):
        return _taken(value, annotation) if value.label else _if_it_fits(value.value, annotation)
    if isinstance(value, list):
        items: list[Any] = value  # pyright: ignore[reportUnknownVariableType]  # of any type
        kind, kinds = _of_items(annotation, len(items))
        return kind(map(as_taken, items, kinds, strict=False))
    if isinstance(value, dict):
        inner = next((args[1] for origin, args in _shapes(annotation) if origin in MAPS and args[1:]), None)
        found = {key: as_taken(one, inner) for key, one in cast("dict[str, Any]", value).items()}
        return found if inner is not None else _if_it_fits(found, annotation)
    return value


def _shapes(annotation: Any) -> Iterator[tuple[Any, tuple[Any, ...]]]:
    return ((typing.get_origin(one) or one, typing.get_args(one)) for one in unaliased(annotation))


def _of_items(annotation: Any, count: int) -> tuple[Any, list[Any]]:
    """Return the container type for a list of results, and the annotation of each item."""
    for origin, args in _shapes(annotation):
        if origin is tuple and len(args) == count and ... not in args:
            return tuple, list(args)
        if origin in LISTS or (origin is tuple and (not args or ... in args)):
            return tuple if origin is tuple else list, [args[0] if args else None] * count
        if origin in (set, frozenset) and args:
            return origin, [args[0]] * count
    return list, [None] * count


def _taken(one: Packed, annotation: Any) -> Any:
    if annotation is None:
        return as_returned(one)
    own = "the receiving parameter is annotated with"
    if _return_type(one) is None:
        return _made(one, annotation, own)
    if any(has_label(member, one.label) for member in stored_types(annotation)):
        with suppress(CodecError):  # it may be another type of that name
            return _made(one, annotation, own)
    given = _UNKNOWN
    with suppress(CodecError):  # the producer has changed, and the consumer may still know the old form
        given = as_returned(one)
    if given is _UNKNOWN:
        return _made(one, annotation, own)
    if not _is_one_of(given, annotation):
        with suppress(CodecError):  # as in a normal call, a mismatched annotation rejects nothing
            return _made(one, annotation, own)
    return given


def _is_one_of(value: object, annotation: Any) -> bool:
    """Return True if the value already satisfies the annotation. Converting it to a base class would lose data."""
    for origin, args in _shapes(annotation):
        with suppress(TypeError):  # not a class, or one that does not support isinstance
            if origin is Any or (
                all(one in (Any, object, ...) for one in args[origin in MAPS :]) and isinstance(value, origin)
            ):
                return True
    return False


def _if_it_fits(value: Any, annotation: Any) -> Any:
    """Convert plain data to the consumer's type. Leave it unchanged if it does not fit, or that type is plain."""
    if value is None or not is_non_plain(annotation):
        return value
    try:
        made = _made(Packed(value), annotation, "")
    except CodecError:
        return value
    try:
        ZonedPacker(exact=True).pack(made)
    except TypeError, ValueError, OverflowError:
        return made
    return value  # a TypedDict would only have dropped keys


def _return_type(one: Packed) -> Any:
    definition = registry.find(one.job) if one.label else None
    return None if definition is None else definition.annotations.returned


def _made(one: Packed, annotation: Any, whose: str) -> Any:
    from callboard.core.definitions.typed_values import as_fitting  # noqa: PLC0415 - imported lazily

    try:
        return as_fitting(one.value, annotation, one.label, one.unset)
    except TypeError as error:
        raise CodecError(
            f"job {one.job!r} returned a {one.label}, which can't be read as what {whose}, "
            f"{label(annotation)}: {error}"[:1000],
            cause=error,
        ) from error
