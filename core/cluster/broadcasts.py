"""Cluster broadcasts as key-value entries in one list, positioned by their sequence numbers.

The number is drawn by compare-and-set in the transaction that writes the broadcast, so numbers commit in order: a
reader that has seen 6 never gets a late 5. The counter's entry also records the size and age of segments
of the list, so that it can be trimmed without being read.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.cluster.counters import KIND, SENT, TOPIC, Damaged, counter_of
from callboard.core.codec import decode_or_none, encode
from callboard.core.kv.values import NUMBER_MAX, ByIds, Change, Expect, InList, Put, Sweep

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry

MESSAGE: Final = "message"
NUMBERS: Final = ByIds(KIND, (SENT,))
MESSAGES_MAX: Final = 10_000
MESSAGES_MAX_BYTES: Final = 64 << 20
MESSAGES_AGE_MS: Final = 600_000
_SEGMENTS: Final = 32
"""A segment covers at most 1/32 of the size limit and of the age limit, which is the precision of those limits."""
_SLACK_MS: Final = 1_000


class Segment(NamedTuple):
    """A segment of consecutive broadcasts.

    Attributes:
        last: The number of the last broadcast.
        sent_ms: The time at which it was sent.
    """

    last: int
    size_bytes: int
    sent_ms: int


def newest(entries: Sequence[KvEntry]) -> int:
    """Return the last broadcast's number from the result of `NUMBERS`.

    Raises:
        Damaged: The entry is missing or malformed.
    """
    if not entries:
        raise Damaged("the broadcasts' numbers were deleted")
    last = counter_of(entries[0]).last
    if last >= NUMBER_MAX:
        raise Damaged("the broadcasts' numbers are damaged")
    return last


def after(number: int, limit: int) -> InList:
    """Return the query for the broadcasts after this number."""
    return InList(MESSAGE, limit=limit, first=number + 1)


def sending(message: bytes, entries: Sequence[KvEntry], now_ms: int) -> Change:
    """Return the change that sends a broadcast and drops the oldest ones beyond a limit. Raises Damaged."""
    number = newest(entries) + 1
    segments = _with(_segments(entries[0]), Segment(number, len(message), now_ms))
    dropped = number - MESSAGES_MAX
    while len(segments) > 1 and _is_over(segments, dropped, now_ms):
        dropped = max(dropped, segments.pop(0).last)
    writes: list[Put | Sweep] = [
        Put(MESSAGE, str(number), message, position=number),
        Put(KIND, SENT, encode([number, segments])),
    ]
    if dropped > 0:
        writes.append(Sweep(MESSAGE, last=dropped))
    return Change(writes, (Expect(KIND, SENT, entries[0].version),), notify=(TOPIC,))


def _segments(entry: KvEntry) -> list[Segment]:
    match decode_or_none(entry.data):
        case [_, [*listed], *_]:
            return [_segment(one) for one in listed]
        case _:
            raise Damaged("the broadcasts' numbers are damaged")


def _segment(value: object) -> Segment:
    match value:
        case [int(last), int(size_bytes), int(sent_ms), *_] if 0 <= last < NUMBER_MAX and 0 <= size_bytes < NUMBER_MAX:
            return Segment(last, size_bytes, sent_ms)
        case _:
            raise Damaged("the broadcasts' numbers are damaged")


def _with(segments: list[Segment], new: Segment) -> list[Segment]:
    """Add a broadcast to the last segment if that stays small and within one time span, or else start a new one."""
    if segments:
        last, span_ms = segments[-1], MESSAGES_AGE_MS // _SEGMENTS
        size_bytes = last.size_bytes + new.size_bytes
        if size_bytes <= MESSAGES_MAX_BYTES // _SEGMENTS and last.sent_ms // span_ms == new.sent_ms // span_ms:
            return [*segments[:-1], new._replace(size_bytes=size_bytes)]
    return [*segments, new]


def _is_over(segments: Sequence[Segment], dropped: int, now_ms: int) -> bool:
    """Return True if the first segment must go. One dated in the future predates a clock reset, and goes too."""
    first = segments[0]
    young = now_ms - MESSAGES_AGE_MS < first.sent_ms <= now_ms + _SLACK_MS
    return first.last <= dropped or not young or sum(one.size_bytes for one in segments) > MESSAGES_MAX_BYTES
