"""Per-minute history: each pool records its work, and the leader records the backlog."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError
from callboard.core.monitoring.minutes import leaders_report, minute_change, minute_of
from callboard.core.monitoring.stored_periods import fold, read_folded
from callboard.core.monitoring.waiting import as_backlogs, within_hours
from callboard.core.monitoring.waits import read_waits
from callboard.core.monitoring.work_tally import Stopwatch, WorkTally
from callboard.core.records import MinuteEntry
from callboard.core.scheduling.opening_hours import openings
from callboard.core.storage.payload_keys import sealing_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import Clock, JobStore
    from callboard.core.records import QueueCounts, TakenJob, Token

MINUTE_S: Final = 60.0
_PART_MAX: Final = 255
_EARLY_S: Final = 0.5


def into_minute_s(clock: Clock) -> float:
    """Return the seconds into the wall clock's minute. Timers may fire early, so it is negative just before one."""
    return (clock.wall_s() + _EARLY_S) % MINUTE_S - _EARLY_S


def to_next_minute_s(clock: Clock) -> float:
    """Return the seconds until the next minute begins."""
    return MINUTE_S - into_minute_s(clock)


def record_waiting(store: JobStore) -> Sequence[QueueCounts]:
    """Store the last minute's backlog, roll up older minutes, and return the counts. Store errors propagate."""
    counts, folded = store.counts(), read_folded(store)
    waits = read_waits(store, counts, folded.now_ms)
    waits = within_hours(waits, openings(store)) if waits else waits
    since_ms = {queue: one.due_since_ms for queue, one in waits.items() if one.due_since_ms is not None}
    report = MinuteEntry(minute_of(folded.now_ms, round(MINUTE_S * 1000)), "",
                         leaders_report(as_backlogs(counts, waits), since_ms, folded.now_ms))
    store.apply_changes([minute_change(report), fold(store, folded)])
    return counts


class PoolMinutes(WorkTally):
    """A pool's per-minute statistics. Used only by its Worker's thread.

    Attributes:
        stopwatch: The timer of running and finished jobs.
    """

    def __init__(self, parts: Parts, actor: str, pool: str, held: Mapping[Token, TakenJob]) -> None:
        """Start the first minute. `held` is a live view of the pool's jobs."""
        super().__init__(names_errors=sealing_of(parts.store) is None)  # minutes are unencrypted, errors secret
        self.stopwatch = Stopwatch(self, held)
        self._parts = parts
        self._actor = actor
        self._pool = pool
        self._into_s = into_minute_s(parts.clock)
        self.begin(parts.clock.boot_s())

    def end(self, slots: int, io: IoThread | None) -> None:
        """Store the minute unless it was idle, on `io` if given, and start the next one."""
        parts, now_s = self._parts, self._parts.clock.boot_s()
        self.stopwatch.lap(now_s)
        if not self.idle:
            part = f"{parts.info.boot_id}:{self._pool}"[:_PART_MAX]
            report = self.report(parts.info.node, self._pool, slots, now_s)
            ago_ms = round((now_s - self.begun_s + self._into_s) * 1000)

            def call() -> None:
                try:
                    parts.store.record_minute(part, ago_ms, report)
                except QueueError as error:  # a gap in a chart: the jobs themselves are safe
                    parts.emit(self._actor, "worker.minute_lost", error=str(error))

            if io is None:
                call()
            else:
                io.run(call)
        self._into_s = into_minute_s(parts.clock)
        self.begin(now_s)
