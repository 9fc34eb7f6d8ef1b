"""A Worker's pool: the jobs that it holds, and its capacity for more."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.actors.admin.minute_stats import PoolMinutes, to_next_minute_s
from callboard.actors.framework.base import HEARTBEAT, Actor, Component, handles
from callboard.actors.pool.completions import PoolState
from callboard.actors.pool.outbox import Outbox
from callboard.actors.pool.start_permits import StartPermits
from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.execution.meter import Meter
from callboard.core.execution.outcome import QueueDefaults
from callboard.core.execution.prefetch import CHECK_S, Supply
from callboard.core.execution.runs import SLOTS_MAX
from callboard.core.execution.slots import order_for
from callboard.core.limits.slot_reservations import SlotReservations
from callboard.core.messages import (
    Adjust,
    DesiredChanged,
    MinuteDue,
    PoolChanged,
    PrefetchDue,
    ReadinessChanged,
    StartsDue,
)
from callboard.core.records import AssignedRange, Held, PoolReport, SessionId, TakenJob, Token

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.config import PoolConfig
    from callboard.core.records import QueueShare

_FORMER_QUEUES_MAX: Final = 1_000


class WorkerPool:
    """The state that a Worker shares with its components: the jobs, the session and the routes to the store."""

    def __init__(self, actor: Actor, pool: PoolConfig) -> None:
        name, parts = actor.name, actor.parts
        self.config = pool
        self.queues = tuple(share.queue for share in pool.queues)
        self.former_queues: tuple[str, ...] = ()  # the leader may have assigned their jobs before it knew
        self.executor = parts.host.executor(pool.name, pool.slots)
        self.session: SessionId | None = None
        self.held = HeldJobs()
        self.begun: dict[Token, TakenJob] = {}  # started by the listener thread; the actor moves them to `held`
        self.io: IoThread | None = None
        self.report_io: IoThread | None = None  # for start marks and progress, which must delay no fetch or outcome
        self.starts = StartPermits(
            parts.store, self.executor, actor.tell_self, actor.callback_for(name, StartsDue()), actor.now
        )
        self.reservations = SlotReservations()
        self.outbox = Outbox(parts.store, actor.tell_self, parts.draw, self.starts.reports.flush, self.held.get)
        self.meter = parts.meters.setdefault(name, Meter()) if parts.metered else None
        self.minutes = PoolMinutes(parts, name, pool.name, self.held, self.meter)
        self.take_error = ""
        self.lost_waiting = 0  # lost jobs that wait for an extra process, and meanwhile need no slot
        self.stopping = False
        self.stopped = False  # its worker processes have exited

    def serve(self, shares: tuple[QueueShare, ...]) -> None:
        """Change the queues."""
        queues = dict.fromkeys(share.queue for share in shares)
        former = tuple(queue for queue in (*self.queues, *self.former_queues) if queue not in queues)
        self.former_queues = former[:_FORMER_QUEUES_MAX]
        self.queues = tuple(queues)
        self.config = self.config.serving(shares)

    def fetched_queues(self) -> tuple[str, ...]:
        """Return the queues in which the pool may have jobs."""
        return self.queues + self.former_queues

    def adopt_dispatched(self) -> bool:
        """Move directly dispatched jobs to `held` before their ends are processed. Return whether there were any."""
        begun = list(self.begun)
        for token in begun:
            self.held.add(AssignedRange.of(self.begun[token]))
            del self.begun[token]  # last, so that `JobReports` always finds it in one of the two
        return bool(begun)

    def set_lost_waiting(self, jobs: int) -> None:
        """Store the executor's count. Called on its thread."""
        self.lost_waiting = jobs

    def busy(self) -> int:
        """Count the jobs that have or await a slot. The store also counts prefetched jobs and unconfirmed outcomes."""
        busy = len(self.held) - len(self.outbox) - self.starts.prefetched
        return max(busy - self.lost_waiting, 0) if self.lost_waiting else busy

    def flush(self) -> None:
        """Send the next batch of outcomes, unless one is in flight."""
        self.outbox.flush(self.session, self.io)

    def send_with_ends(self, started: Sequence[Held]) -> bool:
        """Let start marks share the write of the waiting outcomes. Return False if they need one of their own."""
        return self.outbox.send_with_marks(self.session, self.io, started)


class PoolCapacity(Component):
    """A pool's slots and default timeout, its load, and the capacity that it reports to the leader."""

    def __init__(self, actor: Actor, pool: WorkerPool) -> None:
        super().__init__(actor)
        self._pool = pool
        self.defaults = QueueDefaults(
            pool.config.max_attempts, pool.config.timeout_s, pool.config.backoff, pool.config.retry_delays_s
        )
        self.slots = pool.config.slots
        self._reported: PoolReport | None = None
        self._quiet_until_s = -math.inf
        self.supply = Supply()
        self.keeps_failing = False
        self.ended = 0  # runs, so not the jobs that were released
        self._ready = pool.config.slots
        self._is_checking = False

    def sample_load(self) -> None:
        """Record the number of busy slots, for prefetching and statistics."""
        busy, now_s = self._pool.busy(), self.now()
        reserved = len(self._pool.reservations.jobs)  # more prefetching would not fill these slots
        self.supply.see(busy + reserved, self.slots, now_s)
        self._pool.minutes.see(min(busy, self.slots), now_s)
        self._check_if_full(busy)

    def _check_if_full(self, busy: int) -> None:
        if busy and busy >= self._ready and not self._is_checking:
            self._is_checking = True
            self.later(CHECK_S, PrefetchDue())

    def stocked(self) -> bool:
        """Return whether the prefetch buffer is over half full, so that the leader need not refill after each job."""
        ahead = 0 if self._reported is None else self._reported.capacity - self.slots
        return 2 * (self._pool.busy() - self.slots) > ahead > 0

    def arrived(self) -> None:
        """Adjust the prefetching after fetched jobs were submitted."""
        asked = self._reported.capacity if self._reported is not None else 0
        held = len(self._pool.held) - self._pool.starts.prefetched
        self.supply.arrived(full=2 * held >= asked)  # half, as some ended while these were in flight
        self.sample_load()

    @handles(PrefetchDue)
    def release_stuck(self, _message: PrefetchDue) -> None:
        """Report the capacity, and release the prefetched jobs if they wait too long."""
        busy = self._pool.busy()
        stuck = self.supply.stuck(self.ended, busy, self._ready, self._wanted_s())
        self.report(force=stuck)
        if stuck:  # prefetched jobs wait behind long ones or for a process, and other nodes may have slots
            self._pool.executor.recall()
        self._is_checking = self.supply.is_checking
        if self._is_checking:
            self.later(CHECK_S, PrefetchDue())

    def _wanted_s(self) -> float:
        return self.supply.wanted_s(shares_commits=self.parts.shares_commits())

    @handles(ReadinessChanged)
    def readiness_changed(self, _message: ReadinessChanged) -> None:
        """Offer the slots that have a worker process now."""
        self.report(force=True)

    @handles(MinuteDue)
    def minute_due(self, _message: MinuteDue) -> None:
        """Store the statistics of the past minute."""
        self.later(to_next_minute_s(self.parts.clock), MinuteDue())
        self._pool.minutes.end(self.slots, self._pool.report_io)
        self._pool.minutes.read_clock(self._pool.report_io)

    @handles(DesiredChanged)
    def desired_changed(self, message: DesiredChanged) -> None:
        """Apply the latest scale command for any of this pool's queues."""
        override = order_for(message.desired, self._pool.queues, self.parts.config.node)
        wanted = self._pool.config.slots if override is None else override.slots
        slots = min(max(wanted, 0), SLOTS_MAX)  # stored values may be out of range
        if slots != self.slots and not self._pool.stopping:
            self._resize(slots)

    def _resize(self, slots: int) -> None:
        self.emit("worker.scaled", pool=self._pool.config.name, slots=slots, before=self.slots)
        self.slots = slots
        self._pool.executor.resize(slots)
        self.report(force=True)

    @handles(Adjust)
    def adjust(self, message: Adjust) -> None:
        """Change the slots, the timeout or the queues for the node's lifetime, at its owner's request."""
        pool = self._pool
        if message.queues is not None:
            pool.serve(message.queues)
            self.report(force=True)
        pool.config = self.parts.adjusted[self.name] = pool.config.adjusted(message.slots, message.timeout_s)
        if message.slots is not None and not pool.stopping:
            self._resize(message.slots)
        if message.timeout_s is not None:
            self.defaults = self.defaults._replace(timeout_s=message.timeout_s)
            pool.executor.set_timeout(message.timeout_s)
            self.emit("worker.timeout_set", pool=pool.config.name, timeout_s=message.timeout_s)

    def report_after_ends(self, held: int) -> None:
        """Report the capacity after ends, with which the pool held so many jobs.

        Unequal durations change it with almost every job, and each report rewrites a row that all pushes read. A pool
        with free slots prefetches nothing, so one report between two polls is enough.
        """
        is_urgent = held >= self._ready or self.keeps_failing or self._pool.starts.prefetched
        if is_urgent or self.now() >= self._quiet_until_s:
            before = self._reported
            self.report()
            if self._reported != before:
                self._quiet_until_s = self.now() + self.parts.config.poll_s

    def report(self, *, force: bool = False) -> None:
        """Report to the leader if the slots have changed, the capacity by over a quarter, or prefetching stops."""
        pool = self._pool
        # Failed runs are short. By their durations, a broken pool would prefetch the whole backlog.
        limit = 0 if self.keeps_failing else self.supply.limit
        if force:
            self._ready = pool.executor.readiness().ready
            self._check_if_full(pool.busy())
        capacity = 0 if pool.stopping else pool.executor.capacity(self._wanted_s())
        if limit is not None:
            capacity = min(capacity, self._ready + limit)
        if capacity:
            capacity += pool.lost_waiting
        slots = 0 if pool.stopping else self.slots  # so the store knows, even if the node is killed mid-stop
        last = self._reported
        if (
            not force
            and last is not None
            and last.slots == slots
            and (last.capacity == capacity if limit == 0 else _near(last.capacity, capacity))
        ):
            return
        report = PoolReport(pool.config.name, pool.config.queues, slots, capacity)
        self._reported = report
        self.parts.pools[self.name] = PoolState(report, pool.executor)
        self.tell(HEARTBEAT, PoolChanged(report))


def _near(before: int, now: int) -> bool:
    return before * 3 <= now * 4 and now * 3 <= before * 4
