"""The Scheduler actor: fires cron entries, pushes debounced jobs and cancels replaced ones, in a trusted term."""

from __future__ import annotations

from contextlib import suppress
from itertools import compress
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import ELECTOR, Parts, handles
from callboard.actors.leader.leadership import Leadership
from callboard.actors.leader.tasks import run_tasks
from callboard.core import tags
from callboard.core.errors import (
    CodecError,
    Conflict,
    Fenced,
    InvalidSchedule,
    QueueFull,
    StoreError,
    TermRefused,
    Unavailable,
)
from callboard.core.kv.compare_and_set import ask_guard
from callboard.core.kv.kinds import SCHEDULE_GUARD
from callboard.core.kv.values import InList, Scan
from callboard.core.messages import Begin, Hello, Hold, Lead, PollDue, StepDown
from callboard.core.scheduling.cron_format import CRON
from callboard.core.scheduling.cron_index import NEXT, is_indexed, last_due, tick_ms_at
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.cron_requests import CRON_REQUEST
from callboard.core.scheduling.cron_ticks import TickOutcome, duplicate_reason, fire_ticks, rebuild_index, reindex
from callboard.core.scheduling.debounce import release_due
from callboard.core.scheduling.replace import settle_all
from callboard.core.scheduling.schedule import AHEAD_MAX_MS, Decision, due, skips_of, ticks_of
from callboard.core.scheduling.stored_cron import apply_requests, rewind_schedule
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch, ScheduleRow, Tick

REST_S: Final = 10.0
"""Maximum interval between checks, because the store's clock may be adjusted, and a request sends no signal."""
TICKS_MAX: Final = 100
"""Maximum ticks per store operation. They are batched because each operation waits for the disk."""
PAGE: Final = 500
"""Maximum entries per check. The next check follows at once."""
NOTHING_S: Final = 60.0
"""Interval between checks for debounced and replaced jobs, if there are none."""
DEBOUNCED_S: Final = 0.02
"""Minimum wait for debounced jobs that are not due yet, so that those due close together share an operation."""


class Scheduler(Leadership):
    """The actor that fires schedules. It rereads the due ones at each check: the store is the source of truth."""

    def __init__(self, name: str, parts: Parts) -> None:
        super().__init__(name, parts)
        self._logged: set[tuple[str, str]] = set()
        self._indexing: Iterator[bool] | None = None
        self._backlog_at: int | None = None  # the position at which the next page of due entries starts
        self._looked_at = 0  # the first position that was not due at the last check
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
        self._indexing = self._backlog_at = None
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
        except Fenced, StoreError:
            self._epoch = None  # the Dispatcher meets the same refusal and reports it; StepDown follows
        except Unavailable as error:
            if not self._store_away:
                self._store_away = True
                self.emit("scheduler.store_away", error=str(error))
        self.later(max(wait_s, 0.005), PollDue())

    def fire_cron(self) -> float:
        """Push the jobs of a page of the cron entries that are due. The cost does not depend on the others."""
        epoch, store = self._begin(), self.parts.store
        found = store.read_entries([ask_guard(SCHEDULE_GUARD), Scan(CRON_REQUEST, PAGE), InList(NEXT, limit=1)])
        guard, requests, first = found.entries
        has_more = bool(requests) and apply_requests(store, requests) > 0 and found.cursor is not None
        if self._indexing is not None or not is_indexed(guard):
            has_more |= self._index()
        elif not first and not requests:
            return REST_S
        last = last_due(found.now_ms)
        ahead, due_first, due_lately, coming = store.read_entries(
            [
                InList(CRON, limit=PAGE, first=found.now_ms + AHEAD_MAX_MS),
                InList(NEXT, limit=PAGE, first=self._backlog_at or 0, last=last),
                # Ticks that have just come due don't wait until a backlog is worked off.
                InList(NEXT, limit=PAGE, first=last + 1 if self._backlog_at is None else self._looked_at, last=last),
                InList(NEXT, limit=1, first=last + 1),
            ]
        ).entries
        self._backlog_at, self._looked_at = due_first[-1].position if len(due_first) == PAGE else None, last + 1
        has_more |= self._rewind(ahead, found.now_ms)
        names = sorted({entry.id for entry in (*due_first, *due_lately)})
        wait_s = self._fire_due(epoch, names, found.now_ms) if names else REST_S
        if has_more or self._backlog_at is not None:
            return 0.0
        return min([wait_s, *((tick_ms_at(entry.position) - found.now_ms) / 1000 for entry in coming)])

    def _index(self) -> bool:
        """Index a page of entries, and return True if more follow. After an error, it begins again."""
        pages, self._indexing = self._indexing or rebuild_index(self.parts.store), None
        try:
            self._indexing = pages if next(pages, False) else None
        except Conflict as error:
            self.emit("scheduler.store_away", error=error.message)
        return self._indexing is not None

    def _rewind(self, ahead: Sequence[KvEntry], now_ms: int) -> bool:
        """Move back the last ticks that a wrong clock has left in the future. Return True if any was moved."""
        has_moved = False
        for entry in ahead:
            with suppress(Conflict):  # it stays ahead, so the next check tries again
                if self._trusted() and rewind_schedule(self.parts.store, entry.id):
                    has_moved = True
                    self.emit("scheduler.clock_set_back", schedule=entry.id, ahead_s=(entry.position - now_ms) // 1000)
        return has_moved

    def _fire_due(self, epoch: Epoch, names: Sequence[str], now_ms: int) -> float:
        """Decide and fire the ticks of these entries, and return the seconds until one of them needs a check."""
        rows = {row.name: row for row in read_schedules(self.parts.store, names)}
        wait_s = REST_S
        decisions: dict[str, Decision] = {}
        ticks: list[Tick] = []
        for row in rows.values():
            try:
                decision = due(row, now_ms)
                ticks += ticks_of(row, decision)
            except (InvalidSchedule, CodecError) as error:  # CodecError: its workflow's jobs are malformed
                self._log_once("scheduler.invalid", row, error.message)
                continue
            if row.misfit:
                self._log_once("scheduler.options_kept", row, row.misfit)
            decisions[row.name] = decision
            if decision.next_ms is not None:
                wait_s = min(wait_s, (decision.next_ms - now_ms) / 1000)
        flows = {name for name, row in rows.items() if row.steps}  # one operation each: they may have thousands of jobs
        plain = [tick for tick in ticks if tick.schedule not in flows]
        parts = [*in_parts(plain, TICKS_MAX), *([tick] for tick in ticks if tick.schedule in flows)]
        void = {schedule for part in parts for schedule in self._fire(epoch, part)}
        for name, decision in decisions.items():
            if name not in void:
                for reason, count in skips_of(rows[name], decision).items():
                    self.emit("scheduler.skipped", schedule=name, ticks=count, reason=reason)
        if early := [name for name in names if name not in rows or (name in decisions and not decisions[name].steps)]:
            with suppress(Conflict):  # they stay due, so the next check tries again
                reindex(self.parts.store, early)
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
        for tick, outcome in compress(zip(ticks, fired, strict=True), fired):
            self._full.discard(tick.schedule)
            if outcome == TickOutcome.DUPLICATE:
                self.emit("scheduler.skipped", schedule=tick.schedule, ticks=1, reason=duplicate_reason(tick))
            elif tick.jobs:
                job = tick.jobs[0]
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

    def _log_once(self, event: str, row: ScheduleRow, error: str) -> None:
        if (row.name, error) not in self._logged:
            self._logged.add((row.name, error))
            self.emit(event, schedule=row.name, error=error)
