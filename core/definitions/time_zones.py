"""Time zones for datetimes in msgpack, which stores only instants. The zones are sent as a list, in traversal order."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.core.codec import SMALL
from callboard.core.definitions.custom_types import plain_number
from callboard.core.errors import CodecError
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_SECOND: Final = timedelta(seconds=1)


class ZonedPacker:
    """An encoder for plain data with aware datetimes.

    Args:
        exact: Reject values that would be decoded as another type, such as tuples and subclasses of int or str.
        naive: Encode naive datetimes as text, for an annotated type to parse.

    Attributes:
        zones: The zone of each datetime so far: an IANA name, an offset in seconds, or an empty string for UTC.
    """

    def __init__(self, *, exact: bool = False, naive: bool = False) -> None:
        self.zones: list[str | int] = []
        self._naive = naive
        self._packer = msgpack.Packer(default=self._other, strict_types=exact, **SMALL)

    def pack(self, value: object) -> bytes:
        """Encode a value as msgpack. Raises TypeError and msgpack's other errors."""
        data: bytes = self._packer.pack(value)
        return data

    def _other(self, value: object) -> object:
        if isinstance(value, datetime):
            if value.utcoffset() is not None:
                self.zones.append(_zone_of(value))
                since = value - _EPOCH
                return msgpack.Timestamp(since // _SECOND, since.microseconds * 1000)
            if self._naive:
                return value.isoformat()
        if (number := plain_number(value)) is not value:
            return number
        if isinstance(value, int):
            raise OverflowError("an integer is out of range, which is 64 bits")
        raise TypeError(f"can not serialize {type(value).__name__!r} object")


def with_zones(value: Any, zones: Iterable[object]) -> Any:
    """Restore the time zones of the datetimes in decoded data, in place, and return it. Raises CodecError."""
    whole, left = [value], iter(zones)
    within: list[tuple[Any, Iterator[Any]]] = [(whole, iter((0,)))]  # no recursion: it may be nested deeply
    while within:
        holder, keys = within[-1]
        for key in keys:
            found = holder[key]
            if isinstance(found, datetime):
                holder[key] = _in_zone(found, next(left, ""))
            elif isinstance(found, (list, dict)):
                within.append((found, iter(list(found) if isinstance(found, dict) else range(len(found)))))
                break
        else:
            within.pop()
    if next(left, None) is not None:
        raise CodecError("there are more time zones than datetimes")
    return whole[0]


def _zone_of(value: datetime) -> str | int:
    name = getattr(value.tzinfo, "key", None) or getattr(value.tzinfo, "zone", None)  # zoneinfo has one, pytz the other
    if isinstance(name, str) and name != "UTC":
        return name
    return (value.utcoffset() or timedelta()) // _SECOND or ""


def _in_zone(value: datetime, zone: object) -> datetime:
    if zone == "":
        return value
    try:
        if isinstance(zone, int):
            return value.astimezone(timezone(timedelta(seconds=zone)))
        from zoneinfo import ZoneInfo  # noqa: PLC0415 - most jobs have no datetime

        return value.astimezone(ZoneInfo(str(zone)))
    except (KeyError, ValueError, OSError, OverflowError) as error:
        raise CodecError(f"a datetime can't be in the time zone {quoted(zone)}: {error}", cause=error) from error
