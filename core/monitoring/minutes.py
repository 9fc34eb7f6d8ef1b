"""A day's history by minute: each pool's finished jobs, and the backlog that the leader sampled.

Nothing is counted at page load. A pool writes one report for each minute in which it was active, and replaces it every
few seconds during that minute. The leader writes one after every minute. Readers aggregate them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.values import Change, InList, Put, Sweep
from callboard.core.records import MinuteEntry, OutcomeKind

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.store import StoreTime
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import QueueCounts

DAY_MINUTES: Final = 1_440
"""The retention of minute reports."""
QUEUES_MAX: Final = 100
"""The number of queues, the busiest, that a report lists. The rest are merged."""
OTHERS: Final = ""
"""The name of the merged queues. No real queue has an empty name."""
REPORT_MAX_BYTES: Final = 64 << 10
MINUTE_MS: Final = 60_000
_COUNTED: Final = (OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.RETRY, OutcomeKind.LOST)
MINUTE: Final = "minute"


def minute_of(now_ms: int, ago_ms: int) -> int:
    """Return the minute that began `ago_ms` ago, rounded because the reporter's clock may be offset from this one."""
    return (now_ms - ago_ms + MINUTE_MS // 2) // MINUTE_MS


class Ended(NamedTuple):
    """A queue's executions in one minute by outcome: completed, failed permanently, to be retried, lost."""

    completed: int = 0
    failed: int = 0
    retried: int = 0
    lost: int = 0


class PoolMinute(NamedTuple):
    """One pool's report of a minute.

    Attributes:
        busy: The average number of busy slots.
    """

    node: str
    pool: str
    slots: int
    busy: float
    ended: Mapping[str, Ended]


class Waiting(NamedTuple):
    """A queue's counts at the end of a minute. `wait_s` is the age of its next job."""

    ready: int
    delayed: int
    running: int
    wait_s: float


class Tally:
    """A pool's counters for the current minute.

    Attributes:
        begun_s: The minute's start time.
    """

    def __init__(self) -> None:
        self._ended: dict[str, dict[OutcomeKind, int]] = {}
        self._busy = 0
        self._busy_s = self._seen_s = self.begun_s = 0.0

    def begin(self, now_s: float) -> None:
        """Start a new minute. Busy slots carry over."""
        self._ended.clear()
        self._busy_s, self.begun_s, self._seen_s = 0.0, now_s, now_s

    def see(self, busy: int, now_s: float) -> None:
        """Record the number of slots that are busy from now on."""
        self._busy_s += self._busy * (now_s - self._seen_s)
        self._busy, self._seen_s = busy, now_s

    def add(self, queue: str, kind: OutcomeKind, jobs: int = 1) -> None:
        """Count executions that ended with this outcome."""
        counts = self._ended.get(queue)
        if counts is None:
            counts = self._ended[queue] = {}
        counts[kind] = counts.get(kind, 0) + jobs

    @property
    def idle(self) -> bool:
        """True if nothing ran in this minute."""
        return not self._ended and not self._busy and self._busy_s == 0.0

    def report(self, node: str, pool: str, slots: int, now_s: float) -> bytes:
        """Encode the report of the minute so far."""
        self.see(self._busy, now_s)
        ended = {queue: [counts.get(kind, 0) for kind in _COUNTED] for queue, counts in self._ended.items()}
        busy = self._busy_s / max(now_s - self.begun_s, 0.001)
        return _encode([node, pool, slots, round(busy, 3), _busiest(ended)])


def leaders_report(counts: Iterable[QueueCounts], first_ms: Mapping[str, int], now_ms: int) -> bytes:
    """Encode the leader's report of a minute, with every non-empty queue.

    Args:
        counts: The counts of all queues.
        first_ms: The time since which each queue's next job has waited.
        now_ms: The store's clock.
    """
    queues = {
        one.queue: [
            one.ready,
            one.delayed,
            one.running + one.assigned,
            max(0, now_ms - first_ms.get(one.queue, now_ms)) // 1000,
        ]
        for one in counts
        if one.ready or one.delayed or one.running or one.assigned
    }
    return _encode([_busiest(queues, max)])


def _busiest(rows: dict[str, list[int]], join: Callable[[Iterable[int]], int] = sum) -> dict[str, list[int]]:
    """Keep the busiest queues and merge the rest. `join` merges the last column, and the others are summed."""
    names = sorted(rows, key=lambda name: sum(rows[name][:3]), reverse=True)
    found = {name: rows[name] for name in names[:QUEUES_MAX]}
    if len(names) > QUEUES_MAX:
        *columns, last = zip(*(rows[name] for name in names[QUEUES_MAX:]), strict=True)
        found[OTHERS] = [*map(sum, columns), join(last)]
    return found


def _encode(value: object) -> bytes:
    return encode(value, max_bytes=REPORT_MAX_BYTES, what="a minute's report")


def pool_minute(data: bytes) -> PoolMinute:
    """Decode a pool's report. Raises CodecError."""
    match decode(data, max_bytes=REPORT_MAX_BYTES):
        case [str(node), str(pool), int(slots), int() | float() as busy, dict() as ended, *_]:
            return PoolMinute(
                node, pool, slots, float(busy), {queue: Ended(*row) for queue, row in rows_in(ended, len(_COUNTED))}
            )
        case _:
            raise CodecError("not a pool's report of a minute")


def leaders_minute(data: bytes) -> Mapping[str, Waiting]:
    """Decode the leader's report, by queue. Raises CodecError."""
    match decode(data, max_bytes=REPORT_MAX_BYTES):
        case [dict() as queues, *_]:
            return {queue: Waiting(*row) for queue, row in rows_in(queues, len(Waiting._fields))}
        case _:
            raise CodecError("not a leader's report of a minute")


def rows_in(found: dict[Any, Any], columns: int) -> Iterable[tuple[str, Sequence[int]]]:
    """Validate and yield rows of numbers by queue, dropping columns that a newer version appended."""
    for queue, row in found.items():
        if not (
            isinstance(queue, str)
            and isinstance(row, list)
            and len(row) >= columns
            and all(type(one) is int and one >= 0 for one in row)
        ):
            raise CodecError("not the numbers of a queue's minute")
        yield queue, row[:columns]


class QueueLine:
    """One queue's time series by minute, oldest first.

    Attributes:
        completed, failed, retried: Executions with that outcome; 0 if unknown.
        waiting, wait_s: The leader's sample at each minute's end; None if there was no leader.
    """

    def __init__(self, minutes: int) -> None:
        self.completed = [0] * minutes
        self.failed = [0] * minutes
        self.retried = [0] * minutes
        self.waiting: list[int | None] = [None] * minutes
        self.wait_s: list[float | None] = [None] * minutes

    @property
    def ended(self) -> list[int]:
        """The executions that completed, failed or were retried in each minute."""
        return [sum(one) for one in zip(self.completed, self.failed, self.retried, strict=True)]


class History:
    """Time series aggregated from minute reports.

    Attributes:
        first: The first minute of every series.
        queues: The series by queue. OTHERS has the queues that were merged.
        nodes: The average number of busy slots, by node.
        pools: The same by node and pool.
    """

    def __init__(self, entries: Iterable[MinuteEntry], first: int, last: int) -> None:
        """Aggregate the minutes `first` to `last` inclusive, skipping unreadable reports."""
        self.first = first
        self._minutes = last - first + 1
        self.queues: dict[str, QueueLine] = {}
        self.nodes: dict[str, list[float]] = {}
        self.pools: dict[tuple[str, str], list[float]] = {}
        self._led: set[int] = set()
        self._reported: set[int] = set()
        for entry in entries:
            if first <= entry.minute <= last:
                try:
                    self._add(entry)
                except CodecError:
                    continue  # written by another version; the rest is still shown
        for line in self.queues.values():  # the leader's report omits empty queues
            for at in self._led:
                if line.waiting[at] is None:
                    line.waiting[at], line.wait_s[at] = 0, 0.0

    def queue(self, name: str) -> QueueLine:
        """Return a queue's series, which are empty if it is unknown."""
        line = self.queues.get(name)
        if line is None:
            line = self.queues[name] = QueueLine(self._minutes)
        return line

    def minutes_with_data(self, last: int) -> int:
        """Return how many of the last minutes any node has reported."""
        return sum(at >= self._minutes - last for at in self._reported)

    def _add(self, entry: MinuteEntry) -> None:
        at = entry.minute - self.first
        self._reported.add(at)
        if not entry.part:
            self._led.add(at)
            for name, seen in leaders_minute(entry.data).items():
                line = self.queue(name)
                line.waiting[at], line.wait_s[at] = seen.ready, seen.wait_s
            return
        one = pool_minute(entry.data)
        for busy in (
            self.nodes.setdefault(one.node, [0.0] * self._minutes),
            self.pools.setdefault((one.node, one.pool), [0.0] * self._minutes),
        ):
            busy[at] += one.busy
        for name, ended in one.ended.items():
            line = self.queue(name)
            line.completed[at] += ended.completed
            line.failed[at] += ended.failed
            line.retried[at] += ended.retried


# Storage of per-minute history: one entry per minute and reporter (a pool or the leader), sorted by minute.


def minute_put(report: MinuteEntry) -> Put:
    """Return the write that stores one reporter's minute."""
    return Put(MINUTE, f"{report.minute}:{report.part}", report.data, position=report.minute)


def minute_entry(entry: KvEntry) -> MinuteEntry:
    """Parse a stored minute."""
    return MinuteEntry(entry.position, entry.id.partition(":")[2], entry.data)


def minute_change(report: MinuteEntry) -> Change:
    """Return the change that stores a minute. The leader's also deletes minutes that are a day old."""
    put = minute_put(report)
    return Change((put,) if report.part else (put, Sweep(MINUTE, last=report.minute - DAY_MINUTES)))


def record_minute(store: StoreTime, part: str, ago_ms: int, data: bytes) -> None:
    """Store or replace the report of `part` for the minute that began `ago_ms` ago.

    No decision depends on it, so it is not fenced. It is retained for a day: the leader's report (`part` is empty)
    deletes older ones.
    """
    store.apply_changes([minute_change(MinuteEntry(minute_of(store.store_now_ms(), ago_ms), part, data))])


def read_minutes(store: StoreTime, first: int, last: int) -> tuple[MinuteEntry, ...]:
    """Return all reports from minute `first` to `last` inclusive, oldest first."""
    (found,) = store.read_entries([InList(MINUTE, first=first, last=last)]).entries
    return tuple(map(minute_entry, found))
