"""The stored encoding of a job's result: the value, a reference to it, or the reason why it was lost.

| msgpack of | |
|---|---|
| `[0, value]` | plain data |
| `[0, value, zones]` | with the time zones of its datetimes, unless all are in UTC |
| `[0, value, zones, type, job, unset]` | a typed value, converted to plain data: see `Packed` |
| `[1, kind, message]` | the job completed, and its result could not be stored |
| `[2, name, size, digest, in a file]` | it is large: see `Reference` |
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.definitions.time_zones import ZonedPacker, with_zones
from callboard.core.error_record import error_record
from callboard.core.errors import CodecError, QueueError, ResultLost, Unserialisable

RESULT_MAX_BYTES: Final = 64 << 10
"""The maximum size of an encoded result that is stored with its job. Larger ones are stored separately."""
LARGE_MAX_BYTES: Final = 64 << 20
"""The maximum size of a large result in the store."""

_VALUE: Final = 0
_LOST: Final = 1
_ELSEWHERE: Final = 2
_MARKER_MAX_BYTES: Final = 16 << 10  # a kind and a message within their own limits
_NO_LIMIT: Final = 1 << 62
_NAME_DIGITS: Final = 32
_SCALARS: Final = frozenset({type(None), bool, int, float, str, bytes})
_JOB: Final = "what the job returned"


class Packed(NamedTuple):
    """A result as plain data, with the metadata that restores its type.

    Attributes:
        label: The name of its type; empty for plain data.
        job: The name of the job whose annotation encoded it; empty for a step.
        unset: Its unset fields; see `core/definitions/typed_values.py`.
    """

    value: Any
    label: str = ""
    job: str = ""
    unset: object = None


class Reference(NamedTuple):
    """A reference to a large result; see `core/results/large_results.py`.

    Attributes:
        name: The name of its key-value entries or its file.
        digest: The result's SHA-256.
    """

    name: str
    size_bytes: int
    digest: bytes
    in_file: bool

    def pack(self) -> bytes:
        """Encode the reference, to be stored instead of the result."""
        return encode([_ELSEWHERE, *self])


def is_name(name: object) -> bool:
    """Return True if this is a valid name for a large result."""
    return isinstance(name, str) and len(name) == _NAME_DIGITS and not name.strip("0123456789abcdef")


def reference_in(data: bytes) -> Reference | None:
    """Decode a reference, or return None if the bytes are the result itself. Raises CodecError."""
    if data[1:2] != b"\x02":
        return None
    match decode(data):
        case [2, str(name), int(size_bytes), bytes(digest), bool(in_file), *_] if is_name(name) and 0 < size_bytes <= (
            _NO_LIMIT if in_file else LARGE_MAX_BYTES
        ):
            return Reference(name, size_bytes, digest, in_file)
        case _:
            raise CodecError("where a large result is can't be read: another program has written it")


def encode_result(value: object, what: str = _JOB, max_bytes: int = RESULT_MAX_BYTES, *, exact: bool = False) -> bytes:
    """Encode plain data as a result.

    Args:
        value: The data.
        what: Its description in error messages.
        max_bytes: The maximum encoded size.
        exact: Reject values that would be decoded as another type, such as tuples.

    Raises:
        Unserialisable: The value is not plain data, or could not be decoded, like a dict with non-string keys.
        PayloadTooLarge: The encoding exceeds the limit.
    """
    packer = ZonedPacker(exact=exact) if exact or type(value) not in _SCALARS else None
    data = encode([_VALUE, value], max_bytes=max_bytes, what=what, packer=packer)
    if packer is not None and any(packer.zones):
        zones = packer.zones.copy()
        data = encode([_VALUE, value, zones], max_bytes=max_bytes, what=what, packer=packer)
    if isinstance(value, (dict, list, tuple)):  # other values can always be decoded
        try:
            _decode(data)
        except CodecError as error:
            why = (
                TypeError(
                    "the keys of a dict must be strings, unless an annotation such as dict[int, int] says otherwise"
                )
                if "map key" in error.message
                else error
            )
            raise Unserialisable(f"{what} could not be read back: {why}", cause=why) from error
    return data


def encode_returned(value: object, annotation: Any, job: str = "", what: str = _JOB) -> bytes:
    """Encode a function's return value, of any size.

    Args:
        value: The return value.
        annotation: The return annotation, or None if it names only plain data.
        job: The job's name, if the function is a job.
        what: The value's description in error messages.

    Raises:
        Unserialisable: The value is not plain data, and the annotation would not restore it.
    """
    if annotation is None:
        return encode_result(value, what, _NO_LIMIT)
    with suppress(Unserialisable):
        return encode_result(value, what, _NO_LIMIT, exact=True)
    from callboard.core.definitions.typed_values import to_plain  # noqa: PLC0415 - imported lazily

    try:
        plain, label, unset = to_plain(value, annotation)
    except TypeError as error:
        with suppress(Unserialisable):  # as without an annotation: a tuple arrives as a list
            return encode_result(value, what, _NO_LIMIT)
        raise Unserialisable(
            f"{what} can't be sent as it is annotated: {error}; return what the annotation says, or "
            "plain data, such as an id",
            cause=error,
        ) from error
    return encode_typed(plain, label, what, *([job, unset] if job or unset else []))


def encode_typed(plain: object, label: str, what: str, *more: object) -> bytes:
    """Encode plain data with the name of the type that it stands for. Raises Unserialisable."""
    packer = ZonedPacker(naive=True)
    encode(plain, max_bytes=_NO_LIMIT, what=what, packer=packer, flat=True)
    zones = packer.zones.copy() if any(packer.zones) else []
    return encode([_VALUE, plain, zones, label, *more], max_bytes=_NO_LIMIT, what=what, packer=packer)


def lost_result(error: BaseException) -> bytes:
    """Encode the reason why a result could not be stored."""
    try:
        text = error.message if isinstance(error, QueueError) else str(error)
    except Exception as failure:  # noqa: BLE001 - a user's __str__ may raise anything
        text = f"<its __str__ raised {type(failure).__name__}>"
    record = error_record(type(error).__name__, text)
    return encode([_LOST, record.kind, record.message], max_bytes=_MARKER_MAX_BYTES, what="a lost result")


def packed_in(data: bytes) -> Packed:
    """Decode a result of any size.

    Raises:
        ResultLost: The result could not be stored. The message says why.
        CodecError: The bytes are malformed, or are only a reference.
    """
    found = _decode(data)
    match found:
        case [0, _, list(), *_]:
            value = with_zones(found[1], found[2]) if found[2] else found[1]
            return Packed(value, *_typed(cast("list[Any]", found[3:])))
        case [0, _, *_]:
            return Packed(found[1])
        case [1, str(kind), str(message), *_]:
            raise ResultLost(f"the job completed, but its result could not be kept: {kind}: {message}")
        case _:
            raise CodecError("not a result: it is an array of 0 and a value, or of 1, a kind and a message")


def _typed(more: list[Any]) -> tuple[str, str, object]:
    match more:
        case [str(label), str(job), unset, *_]:
            return label, job, unset
        case [str(label), *_]:
            return label, "", None
        case _:
            return "", "", None


def decode_result(data: bytes) -> Any:
    """Decode a result as plain data. Raises the errors of `packed_in`."""
    return packed_in(data).value


def is_lost(data: bytes) -> bool:
    """Return True if the bytes record that the result could not be stored."""
    return data[1:2] == b"\x01"


def _decode(data: bytes) -> Any:
    return decode(data, max_bytes=len(data), array_max=len(data))  # an element takes a byte at least
