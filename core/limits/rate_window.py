"""How many jobs of a key began lately: never more than its rate within any stretch of that length.

A period is cut into slices, and each job counts for a whole slice longer than the period: so it is never too many, and
at a steady pace a hundredth too few.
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
    """Of one key.

    Attributes:
        until_ms: nothing of it begins before: a job was told to come later.
    """

    def __init__(self, until_ms: int = 0, slices: dict[int, int] | None = None, length_ms: int = 0) -> None:
        """`slices` of `length_ms` each, by their number since 1970."""
        self.until_ms = until_ms
        self._slices = slices or {}
        self._length_ms = length_ms

    def room(self, limit: KeyLimit | None, now_ms: int) -> int | None:
        """How many may begin now; None: any number."""
        if now_ms < self.until_ms:
            return 0
        if limit is None or limit.rate is None:
            return None
        self._clean(limit, now_ms)
        return max(0, limit.rate - sum(self._slices.values()))

    def spend(self, limit: KeyLimit | None, now_ms: int) -> None:
        """One begins."""
        if limit is not None and limit.rate is not None:
            self._clean(limit, now_ms)
            number = now_ms // self._length_ms
            self._slices[number] = self._slices.get(number, 0) + 1

    def next_ms(self, now_ms: int) -> int:
        """When there may be room again."""
        if now_ms < self.until_ms or not self._slices:
            return max(self.until_ms, now_ms)
        return (min(self._slices) + SLICES + 1) * self._length_ms

    def _clean(self, limit: KeyLimit, now_ms: int) -> None:
        length_ms = max(1, -(-round(limit.per_s * 1000) // SLICES))  # up: the slices must cover the period
        if length_ms != self._length_ms:  # another period: what began counts from now on
            began = sum(self._slices.values())
            self._length_ms = length_ms
            self._slices = {now_ms // length_ms: began} if began else {}
        first = now_ms // length_ms - SLICES
        self._slices = {number: jobs for number, jobs in self._slices.items() if number >= first}

    def pack(self) -> bytes:
        """As bytes."""
        slices = [part for one in self._slices.items() for part in one]
        return encode([self.until_ms, self._length_ms, slices], max_bytes=_MAX_BYTES, what="what a key has spent")

    @classmethod
    def unpack(cls, data: bytes) -> RateWindow:
        """From bytes; nothing was spent where they are none of ours."""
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
