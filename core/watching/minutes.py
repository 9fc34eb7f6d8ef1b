"""The history of a day by minutes: what each pool ended, and what the leader saw waiting.

Nobody counts for a page: a pool writes one note for each minute in which it did something, the leader one for each
minute. Whoever looks puts them together.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.records import OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.records import MinuteNote, QueueCounts

DAY_MINUTES: Final = 1_440
"""How long notes are kept."""
QUEUES_MAX: Final = 100
"""Queues that one note names; the busiest. The others are there as one."""
OTHERS: Final = ""
"""Stands for them: no queue has an empty name."""
NOTE_MAX_BYTES: Final = 64 << 10
MINUTE_MS: Final = 60_000
_COUNTED: Final = (OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.RETRY, OutcomeKind.LOST)


def minute_of(now_ms: int, ago_ms: int) -> int:
    """The minute that began so long ago, by a clock whose seconds need not agree with the teller's."""
    return (now_ms - ago_ms + MINUTE_MS // 2) // MINUTE_MS


class Ended(NamedTuple):
    """How runs of one queue ended within a minute: completed, failed for good, to be tried again, lost."""

    completed: int = 0
    failed: int = 0
    retried: int = 0
    lost: int = 0


class PoolMinute(NamedTuple):
    """What one pool of a node did in a minute.

    Attributes:
        busy: slots that were busy, on average.
    """

    node: str
    pool: str
    slots: int
    busy: float
    ended: Mapping[str, Ended]


class Waiting(NamedTuple):
    """What waited in a queue at a minute's end; `wait_s`: how long the next in line had waited."""

    ready: int
    delayed: int
    running: int
    wait_s: float


class Tally:
    """Counts what a pool does, until its minute is over.

    Attributes:
        begun_s: when that began.
    """

    def __init__(self) -> None:
        """Nothing was done yet."""
        self._ended: dict[str, dict[OutcomeKind, int]] = {}
        self._busy = 0
        self._busy_s = self._seen_s = self.begun_s = 0.0

    def begin(self, now_s: float) -> None:
        """A minute begins. What is busy goes on."""
        self._ended.clear()
        self._busy_s, self.begun_s, self._seen_s = 0.0, now_s, now_s

    def see(self, busy: int, now_s: float) -> None:
        """So many slots are busy from now on."""
        self._busy_s += self._busy * (now_s - self._seen_s)
        self._busy, self._seen_s = busy, now_s

    def add(self, queue: str, kind: OutcomeKind, jobs: int = 1) -> None:
        """So many runs ended so."""
        counts = self._ended.get(queue)
        if counts is None:
            counts = self._ended[queue] = {}
        counts[kind] = counts.get(kind, 0) + jobs

    @property
    def idle(self) -> bool:
        """Nothing was done in this minute."""
        return not self._ended and not self._busy and self._busy_s == 0.0

    def note(self, node: str, pool: str, slots: int, now_s: float) -> bytes:
        """What is to be kept of the minute so far."""
        self.see(self._busy, now_s)
        ended = {queue: [counts.get(kind, 0) for kind in _COUNTED] for queue, counts in self._ended.items()}
        busy = self._busy_s / max(now_s - self.begun_s, 0.001)
        return _encode([node, pool, slots, round(busy, 3), _busiest(ended)])


def leaders_note(counts: Iterable[QueueCounts], first_ms: Mapping[str, int], now_ms: int) -> bytes:
    """What the leader notes of a minute: each queue in which something is.

    Args:
        counts: of all queues.
        first_ms: since when the next in line waits.
        now_ms: by the store's clock.
    """
    queues = {
        one.queue: [one.ready, one.delayed, one.running + one.assigned,
                    max(0, now_ms - first_ms.get(one.queue, now_ms)) // 1000]
        for one in counts if one.ready or one.delayed or one.running or one.assigned}
    return _encode([_busiest(queues, max)])


def _busiest(rows: dict[str, list[int]], join: Callable[[Iterable[int]], int] = sum) -> dict[str, list[int]]:
    """The busiest queues, and all others as one; `join` makes one of their last numbers, the rest are added up."""
    names = sorted(rows, key=lambda name: sum(rows[name][:3]), reverse=True)
    found = {name: rows[name] for name in names[:QUEUES_MAX]}
    if len(names) > QUEUES_MAX:
        *columns, last = zip(*(rows[name] for name in names[QUEUES_MAX:]), strict=True)
        found[OTHERS] = [*map(sum, columns), join(last)]
    return found


def _encode(value: object) -> bytes:
    return encode(value, max_bytes=NOTE_MAX_BYTES, what="a minute's note")


def pool_minute(data: bytes) -> PoolMinute:
    """What a pool's note says. Raises CodecError when it is none."""
    match decode(data, max_bytes=NOTE_MAX_BYTES):
        case [str(node), str(pool), int(slots), int() | float() as busy, dict() as ended, *_]:
            return PoolMinute(node, pool, slots, float(busy), {
                queue: Ended(*row) for queue, row in rows_in(ended, len(_COUNTED))})
        case _:
            raise CodecError("not a pool's note of a minute")


def leaders_minute(data: bytes) -> Mapping[str, Waiting]:
    """What the leader's note says, by queue. Raises CodecError when it is none."""
    match decode(data, max_bytes=NOTE_MAX_BYTES):
        case [dict() as queues, *_]:
            return {queue: Waiting(*row) for queue, row in rows_in(queues, len(Waiting._fields))}
        case _:
            raise CodecError("not a leader's note of a minute")


def rows_in(found: dict[Any, Any], columns: int) -> Iterable[tuple[str, Sequence[int]]]:
    """Rows of numbers by queue; columns that a newer version appended are left out."""
    for queue, row in found.items():
        if not (isinstance(queue, str) and isinstance(row, list) and len(row) >= columns
                and all(type(one) is int and one >= 0 for one in row)):
            raise CodecError("not the numbers of a queue's minute")
        yield queue, row[:columns]


class QueueLine:
    """One queue's minutes, oldest first.

    Attributes:
        completed, failed, retried: runs that ended so; 0 where nothing is known.
        waiting, wait_s: what the leader saw at each minute's end; None where no leader was.
    """

    def __init__(self, minutes: int) -> None:
        """Nothing is known."""
        self.completed = [0] * minutes
        self.failed = [0] * minutes
        self.retried = [0] * minutes
        self.waiting: list[int | None] = [None] * minutes
        self.wait_s: list[float | None] = [None] * minutes

    @property
    def ended(self) -> list[int]:
        """Runs that ended in each minute, however they did."""
        return [sum(one) for one in zip(self.completed, self.failed, self.retried, strict=True)]


class History:
    """Minutes put together from notes.

    Attributes:
        first: the minute that all lines begin with.
        queues: by name; OTHERS is what only stands in sums.
        nodes: busy slots on average, by node.
        pools: the same by node and pool.
    """

    def __init__(self, notes: Iterable[MinuteNote], first: int, last: int) -> None:
        """Put together these minutes, both included; notes that can't be read are left out."""
        self.first = first
        self._minutes = last - first + 1
        self.queues: dict[str, QueueLine] = {}
        self.nodes: dict[str, list[float]] = {}
        self.pools: dict[tuple[str, str], list[float]] = {}
        self._led: set[int] = set()
        for note in notes:
            if first <= note.minute <= last:
                try:
                    self._add(note)
                except CodecError:
                    continue  # of another version: the rest of the history can be seen
        for line in self.queues.values():  # of a queue in which nothing waits the leader says nothing
            for at in self._led:
                if line.waiting[at] is None:
                    line.waiting[at], line.wait_s[at] = 0, 0.0

    def queue(self, name: str) -> QueueLine:
        """A queue's minutes; empty ones if nothing is known of it."""
        line = self.queues.get(name)
        if line is None:
            line = self.queues[name] = QueueLine(self._minutes)
        return line

    def _add(self, note: MinuteNote) -> None:
        at = note.minute - self.first
        if not note.part:
            self._led.add(at)
            for name, seen in leaders_minute(note.data).items():
                line = self.queue(name)
                line.waiting[at], line.wait_s[at] = seen.ready, seen.wait_s
            return
        one = pool_minute(note.data)
        for busy in (self.nodes.setdefault(one.node, [0.0] * self._minutes),
                     self.pools.setdefault((one.node, one.pool), [0.0] * self._minutes)):
            busy[at] += one.busy
        for name, ended in one.ended.items():
            line = self.queue(name)
            line.completed[at] += ended.completed
            line.failed[at] += ended.failed
            line.retried[at] += ended.retried
