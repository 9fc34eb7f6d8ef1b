"""Plain data that may hold UUIDs, dates and times, encoded so that they keep their types without an annotation.

Each list of the encoding begins with a tag.
"""

from __future__ import annotations

from contextlib import suppress
from datetime import date, datetime, time, timedelta
from typing import TYPE_CHECKING, Any, Final, NoReturn
from uuid import UUID

from callboard.core.definitions.custom_types import plain_number
from callboard.core.durable.steps import decode_step, encode_step
from callboard.core.errors import CodecError, Unserialisable
from callboard.core.execution.result import encode_result, encode_typed, packed_in

if TYPE_CHECKING:
    from collections.abc import Callable

_NONE: Final = encode_result(None)
"""The result of most steps that run for their effect."""
_LABEL: Final = "value with UUIDs, dates or times"
_PARSERS: Final[dict[str, Callable[[str], object]]] = {
    "UUID": UUID,
    "datetime": datetime.fromisoformat,
    "date": date.fromisoformat,
    "time": time.fromisoformat,
}
_CONTAINERS: Final[dict[str, Callable[[Any], object]]] = {"list": list, "tuple": tuple}


def _refuse(value: object) -> NoReturn:
    raise Unserialisable(f"a {type(value).__name__} is not plain data")


def _unknown(_: object) -> NoReturn:
    raise CodecError("a stored value can't be read: another program has written it")


def tag(value: Any, other: Callable[[Any], object] = _refuse) -> Any:
    """Encode a value as plain data. `other` encodes the parts whose type is not known here."""
    kind: Any = value.__class__
    if value is None or kind in (bool, int, float, str, bytes) or (kind is datetime and value.tzinfo):
        return value
    if kind in (UUID, datetime, date, time):
        return [kind.__name__, str(value)]
    if kind is timedelta:
        return ["timedelta", value.days, value.seconds, value.microseconds]
    if kind in (list, tuple):
        return [kind.__name__, *(tag(part, other) for part in value)]
    if kind is dict and all(isinstance(key, str) for key in value):
        return {key: tag(part, other) for key, part in value.items()}
    return other(value) if (number := plain_number(value)) is value else number


def untag(data: Any, other: Callable[[Any], object] = _unknown) -> Any:
    """Decode what `tag` returned. Raises CodecError, ValueError or TypeError for other data."""
    if data.__class__ is dict:
        return {key: untag(part, other) for key, part in data.items()}
    if data.__class__ is not list:
        return data
    kind, *parts = data
    if kind in _PARSERS:
        return _PARSERS[kind](*parts)
    if kind in _CONTAINERS:
        return _CONTAINERS[kind](untag(part, other) for part in parts)
    return timedelta(*parts) if kind == "timedelta" else other(data)


def encode_value(name: str, function: Callable[..., Any], value: object) -> bytes:
    """Encode what a step returned: as plain data, by its annotation, or else with tags. Raises Unserialisable."""
    if value is None:
        return _NONE
    try:
        return encode_step(name, function, value)
    except Unserialisable:
        with suppress(Unserialisable, RecursionError):
            return encode_typed(tag(value), _LABEL, f"what step {name!r} returned")
        raise


def decode_value(name: str, function: Callable[..., Any], data: bytes) -> Any:
    """Decode the output of `encode_value`. Raises as `decode_step`."""
    if data == _NONE:
        return None
    if data.endswith(_LABEL.encode()) and (packed := packed_in(data)).label == _LABEL:
        return untag(packed.value)
    return decode_step(name, function, data)


def decode_untyped(data: bytes) -> Any:
    """Decode a result without the step's function. A value of an annotated type comes as plain data."""
    packed = packed_in(data)
    return untag(packed.value) if packed.label == _LABEL else packed.value
