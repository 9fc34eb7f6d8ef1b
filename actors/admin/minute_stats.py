"""Per-minute history: each pool records its work, and the leader records the backlog."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError
from callboard.core.monitoring.minutes import leaders_report, minute_change, minute_of, record_minute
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
    from callboard.core.execution.meter import Meter
    from callboard.core.ports import Clock, JobStore
    from callboard.core.records import QueueCounts, TakenJob, Token

MINUTE_S: Final = 60.0
REPORT_EVERY_S: Final = 5.0
"""The least interval between a pool's reports of the current minute."""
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
    report = MinuteEntry(
        minute_of(folded.now_ms, round(MINUTE_S * 1000)),
        "",
        leaders_report(as_backlogs(counts, waits), since_ms, folded.now_ms),
    )
    store.apply_changes([minute_change(report), fold(store, folded)])
    return counts


class PoolMinutes(WorkTally):
    """A pool's per-minute statistics. Used only by its Worker's thread.

    Attributes:
        stopwatch: The timer of running and finished jobs.
    """

    def __init__(
        self, parts: Parts, actor: str, pool: str, held: Mapping[Token, TakenJob], meter: Meter | None = None
    ) -> None:
        """Start the first minute. `held` is a live view of the pool's jobs, and `meter` gets the same waits."""
        super().__init__(names_errors=sealing_of(parts.store) is None)  # minutes are unencrypted, errors secret
        self.stopwatch = Stopwatch(self, held)
        self.stopwatch.ahead_ms = (parts.clock.wall_s() - parts.clock.boot_s()) * 1000
        self._parts = parts
        self._actor = actor
        self._pool = pool
        self._meter = meter
        self._next_report_s = -math.inf
        self._next_recheck_s = -math.inf
        self._is_writing = self._is_lost = False
        self._into_s = into_minute_s(parts.clock)
        self.begin(parts.clock.boot_s())

    def waited(self, queue: str, name: str, wait_s: float, jobs: int = 1) -> None:
        """Record waits, for the metrics too."""
        super().waited(queue, name, wait_s, jobs)
        if self._meter is not None:
            self._meter.add_waits(queue, wait_s, jobs)

    def waited_each(self, queue: str, name: str, waits_s: Sequence[float]) -> None:
        """Record the waits of single jobs, for the metrics too."""
        super().waited_each(queue, name, waits_s)
        if self._meter is not None:
            for wait_s in waits_s:
                self._meter.add_waits(queue, wait_s, 1)

    def read_clock(self, io: IoThread | None) -> None:
        """Compare the store's clock with this machine's, on `io`."""
        parts = self._parts

        def call() -> None:
            with suppress(QueueError):  # the heartbeat logs the outage, and the last comparison stays in use
                before_s = parts.clock.boot_s()
                self.stopwatch.compare_clocks(parts.store.store_now_ms(), before_s, parts.clock.boot_s())

        if io is not None:
            io.run(call)

    def recheck_clock(self, io: IoThread | None) -> None:
        """Call `read_clock`, at most ten times a second."""
        if (now_s := self._parts.clock.boot_s()) >= self._next_recheck_s:
            self._next_recheck_s = now_s + 0.1
            self.read_clock(io)

    def poll(self, slots: int, io: IoThread | None) -> None:
        """Store the minute so far, if jobs have started or ended and the last report is old enough."""
        now_s = self._parts.clock.boot_s()
        if (self._is_lost or not self.is_reported) and not self._is_writing and now_s >= self._next_report_s:
            self._next_report_s = now_s + REPORT_EVERY_S
            self._store(slots, io, now_s, is_over=False)

    def end(self, slots: int, io: IoThread | None) -> None:
        """Store the minute, on `io` if given, and start the next one."""
        now_s = self._parts.clock.boot_s()
        self._store(slots, io, now_s, is_over=True)
        self._into_s = into_minute_s(self._parts.clock)
        self.begin(now_s)

    def _store(self, slots: int, io: IoThread | None, now_s: float, *, is_over: bool) -> None:
        """Write or replace the minute's entry, unless the pool was idle."""
        parts = self._parts
        self.stopwatch.lap(now_s)
        self._is_lost = False
        if self.idle and self.is_reported:
            return
        part = f"{parts.info.boot_id}:{self._pool}"[:_PART_MAX]
        report = self.report(parts.info.node, self._pool, slots, now_s)
        began_s = self.begun_s - self._into_s

        def call() -> None:
            try:
                record_minute(parts.store, part, round((parts.clock.boot_s() - began_s) * 1000), report)
            except QueueError as error:  # a gap in a chart: the jobs themselves are safe
                self._is_lost = not is_over
                if is_over:
                    parts.emit(self._actor, "worker.minute_lost", error=str(error))
            finally:
                self._is_writing = False

        self._is_writing = True
        if io is None:
            call()
        else:
            io.run(call)
