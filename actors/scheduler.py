"""The Scheduler actor: fires cron entries, pushes debounced jobs and cancels replaced ones, in a trusted term."""

from __future__ import annotations

from itertools import compress
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import ELECTOR, Parts, handles
from callboard.actors.leader.leadership import Leadership
from callboard.actors.leader.tasks import run_tasks
from callboard.core import tags
from callboard.core.errors import CodecError, Fenced, InvalidSchedule, QueueFull, StoreError, TermRefused, Unavailable
from callboard.core.messages import Begin, Hello, Hold, Lead, PollDue, StepDown
from callboard.core.scheduling.debounce import release_due
from callboard.core.scheduling.replace import settle_all
from callboard.core.scheduling.schedule import Decision, due, in_burst, ticks_of
from callboard.core.scheduling.stored_cron import fire_ticks, read_schedules

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import Epoch, ScheduleRow, Tick

REST_S: Final = 10.0
"""Maximum interval between checks, because the store's clock may be adjusted."""
TICKS_MAX: Final = 100
"""Maximum ticks per store operation. They are batched because each operation waits for the disk."""
NOTHING_S: Final = 60.0
"""Interval between checks if there are no entries."""
DEBOUNCED_S: Final = 0.02
"""Minimum wait for debounced jobs that are not due yet, so that those due close together share an operation."""


class Scheduler(Leadership):
    """The actor that fires schedules. It rereads them at each check, because the store is the source of truth."""

    def __init__(self, name: str, parts: Parts) -> None:
        super().__init__(name, parts)
        self._invalid: set[tuple[str, int]] = set()
        self._full: set[str] = set()
        self._stuck_logged_s = -NOTHING_S
        self._store_away = False
        self._holding = False

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Ask for the current term."""
        self.tell(ELECTOR, Hello(self.name))

    @handles(Lead)
    def lead(self, message: Lead) -> None:
        """Begin a new term and check the schedules."""
        self._term, self._epoch, self._trusted_until_s = message.term, None, message.trusted_until_s
        self.poll(PollDue())

    @handles(StepDown, Hold)
    def step_down(self, message: StepDown | Hold) -> None:
        """Stop firing schedules."""
        self._follow()
        self._holding = self._holding or isinstance(message, Hold)

    def _trusted(self) -> bool:
        return not self._holding and super()._trusted()

    @handles(PollDue)
    def poll(self, _message: PollDue) -> None:
        """Fire the due ticks, and check again at the next one. The Dispatcher signals changed entries."""
        if not self._trusted():
            if self._term is not None and not self._holding:
                self.later(self.parts.config.schedule_poll_s, PollDue())
            return
        wait_s = self.parts.config.schedule_poll_s
        try:
            wait_s = run_tasks(self, ("Scheduler", PollDue))
            self._store_away = False
        except (Fenced, StoreError):
            self._epoch = None  # the Dispatcher meets the same refusal and reports it; StepDown follows
        except Unavailable as error:
            if not self._store_away:
                self._store_away = True
                self.emit("scheduler.store_away", error=str(error))
        self.later(max(wait_s, 0.005), PollDue())

    def fire_cron(self) -> float:
        """Push the jobs of the cron entries that are due."""
        epoch = self._begin()
        rows = read_schedules(self.parts.store)
        if not rows:
            return NOTHING_S
        now_ms = self.parts.store.store_now_ms()
        wait_s = REST_S
        decisions: dict[str, Decision] = {}
        ticks: list[Tick] = []
        for row in rows:
            try:
                decision = due(in_burst(row) if self.parts.config.burst else row, now_ms)
                ticks += ticks_of(row, decision)
            except (InvalidSchedule, CodecError) as error:  # CodecError: its workflow's jobs are malformed
                self._log_invalid(row, error)
                continue
            decisions[row.name] = decision
            if decision.next_ms is not None:
                wait_s = min(wait_s, (decision.next_ms - now_ms) / 1000)
        flows = {row.name for row in rows if row.steps}  # one operation each: a workflow may have thousands of jobs
        plain = [tick for tick in ticks if tick.schedule not in flows]
        parts = [plain[start : start + TICKS_MAX] for start in range(0, len(plain), TICKS_MAX)]
        parts += [[tick] for tick in ticks if tick.schedule in flows]
        void = {schedule for part in parts for schedule in self._fire(epoch, part)}
        for schedule, decision in decisions.items():
            if decision.missed and schedule not in void:
                self.emit("scheduler.skipped", schedule=schedule, ticks=decision.missed)
        return min(wait_s, self.parts.config.schedule_poll_s) if void else wait_s

    def release_debounced(self) -> float:
        """Push the debounced jobs that are due."""
        if not self._trusted():
            return self.parts.config.schedule_poll_s
        next_s, stuck = release_due(self.parts.store, self._begin())
        if stuck and self.now() - self._stuck_logged_s >= NOTHING_S:
            self._stuck_logged_s = self.now()
            key, error = next(iter(stuck.items()))
            self.emit("scheduler.debounced_waits", key=key, error=error.message)
        if next_s is None:
            return NOTHING_S
        return next_s and min(max(next_s, DEBOUNCED_S), REST_S)

    def settle_replaced(self) -> float:
        """Cancel the jobs that newer ones replace."""
        is_done = self._trusted() and not settle_all(self.parts.store, self._begin())
        return NOTHING_S if is_done else self.parts.config.schedule_poll_s

    def _fire(self, epoch: Epoch, ticks: Sequence[Tick]) -> set[str]:
        """Fire ticks, in order per entry, and return the entries with ticks that did not fire."""
        if not self._trusted():
            return {tick.schedule for tick in ticks}
        try:
            tags.index(self.parts.store, [job for tick in ticks for job in tick.jobs])
            fired = fire_ticks(self.parts.store, epoch, ticks)
        except QueueFull as error:  # the ticks stay due: the next check retries them within their window
            if len(ticks) > 1:  # the other ticks' queues may have capacity
                return {schedule for tick in ticks for schedule in self._fire(epoch, [tick])}
            self._log_full(ticks[0], error)
            return {ticks[0].schedule}
        for tick in compress(ticks, fired):
            self._full.discard(tick.schedule)
            for job in tick.jobs[:1]:
                self.emit("scheduler.fired", schedule=tick.schedule, tick_ms=tick.tick_ms, job=job.id, queue=job.queue)
        return {tick.schedule for tick, done in zip(ticks, fired, strict=True) if not done}

    def _begin(self) -> Epoch:
        """Return the store's epoch for this term. `begin_term` is idempotent."""
        if self._term is None:
            raise TermRefused("no term")
        return self._epoch or self._store_epoch(self._term)  # this actor may get here before the Dispatcher

    def _log_full(self, tick: Tick, error: QueueFull) -> None:
        if tick.schedule not in self._full:
            self._full.add(tick.schedule)
            self.emit(
                "scheduler.queue_full",
                schedule=tick.schedule,
                tick_ms=tick.tick_ms,
                queue=tick.jobs[0].queue,
                error=error.message,
            )

    def _log_invalid(self, row: ScheduleRow, error: InvalidSchedule | CodecError) -> None:
        if (row.name, row.version) not in self._invalid:
            self._invalid.add((row.name, row.version))
            self.emit("scheduler.invalid", schedule=row.name, error=error.message)
