"""A sliding window of a key's starts, which keeps every period within the rate limit.

The period is divided into slices, and each start counts for one slice longer than the period. So the rate is never
exceeded, and a steady load gets 1% less.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError

if TYPE_CHECKING:
    from callboard.core.records import KeyLimit

SLICES: Final = 100
_MAX_BYTES: Final = 8_192


class RateWindow:
    """One key's recent starts.

    Attributes:
        until_ms: The time until which the key is throttled, so that no job starts.
    """

    def __init__(self, until_ms: int = 0, slices: dict[int, int] | None = None, length_ms: int = 0) -> None:
        """Initialise from start counts in `slices`, which last `length_ms` each and are numbered from 1970."""
        self.until_ms = until_ms
        self._slices = slices or {}
        self._length_ms = length_ms

    def room(self, limit: KeyLimit | None, now_ms: int) -> int | None:
        """Return how many jobs may start now; None if unlimited."""
        if now_ms < self.until_ms:
            return 0
        if limit is None or limit.rate is None:
            return None
        self._clean(limit, now_ms)
        return max(0, limit.rate - sum(self._slices.values()))

    def spend(self, limit: KeyLimit | None, now_ms: int) -> None:
        """Count one start."""
        if limit is not None and limit.rate is not None:
            self._clean(limit, now_ms)
            number = now_ms // self._length_ms
            self._slices[number] = self._slices.get(number, 0) + 1

    def next_ms(self, now_ms: int) -> int:
        """Return the earliest time at which capacity may return."""
        if now_ms < self.until_ms or not self._slices:
            return max(self.until_ms, now_ms)
        return (min(self._slices) + SLICES + 1) * self._length_ms

    def _clean(self, limit: KeyLimit, now_ms: int) -> None:
        length_ms = max(1, -(-round(limit.per_s * 1000) // SLICES))  # round up, to cover the period
        if length_ms != self._length_ms:  # the period changed: count earlier starts from now
            began = sum(self._slices.values())
            self._length_ms = length_ms
            self._slices = {now_ms // length_ms: began} if began else {}
        first = now_ms // length_ms - SLICES
        self._slices = {number: jobs for number, jobs in self._slices.items() if number >= first}

    def pack(self) -> bytes:
        """Encode the window."""
        slices = [part for one in self._slices.items() for part in one]
        return encode([self.until_ms, self._length_ms, slices], max_bytes=_MAX_BYTES, what="a key's rate window")

    @classmethod
    def unpack(cls, data: bytes) -> RateWindow:
        """Decode a window. Malformed data gives an empty one."""
        try:
            found: Any = decode(data, max_bytes=_MAX_BYTES) if data else None
        except CodecError:
            found = None
        match found:
            case [int(until_ms), int(length_ms), list(slices)] if length_ms >= 0 and all(
                    type(one) is int for one in slices):
                return cls(until_ms, dict(zip(slices[::2], slices[1::2], strict=False)), length_ms)
            case _:
                return cls()
