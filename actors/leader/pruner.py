"""The leader's pruning of ended jobs, entity states, large results and the tag index, in batches."""

from __future__ import annotations

import math
import threading
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.actors.framework.base import DISPATCHER
from callboard.actors.leader.inboxes import InboxSweep
from callboard.actors.leader.tasks import run_tasks
from callboard.core import tags
from callboard.core.celery_broker.results import sweep_results
from callboard.core.durable import approvals
from callboard.core.durable.refusals import ASK_NEXT_SAGA, decided_until_ms, refused_among
from callboard.core.durable.state_expiry import ASK_CURSOR, expire_states
from callboard.core.errors import QueueError, in_words
from callboard.core.execution.file_owners import renew_marker
from callboard.core.kv.kinds import KINDS
from callboard.core.kv.values import Change, Sweep
from callboard.core.leader import batch_size
from callboard.core.leader.check_budget import SweepBudget
from callboard.core.leader.stored_retention import ASK_RULES, check_pruned, settings_in
from callboard.core.leader.unused_queues import drop_unused
from callboard.core.limits.held_keys import all_holders
from callboard.core.messages import PruneDue
from callboard.core.monitoring.held_keys import ASK_HELD_KEYS
from callboard.core.monitoring.refused_jobs import ASK_REFUSED
from callboard.core.monitoring.store_health import ASK_LAG, health_with, lag_change
from callboard.core.results import large_results
from callboard.core.results.large_results import files_of
from callboard.core.storage.prune_scan import PruneScan, Spared

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch

_FIRST: Final = 20
"""Job batches in the first tag sweep. Each has up to 500 jobs."""
_PAUSE_FACTOR: Final = 4
"""The pause after a page of a sweep, as a multiple of its duration."""
_REST_MIN_S: Final = 0.05
CHECK_S: Final = 60.0
"""Interval between routine checks."""
_FILES_BUSY_S: Final = 1.0
_LATE_MAX_S: Final = 1.0
"""Long rounds delay a batch. The following pauses make up for this much."""
_WARN_AGAIN_S: Final = 900.0
_QUEUES_S: Final = 3_600.0
"""Interval between checks for unused queues."""
_STATES_S: Final = 0.05
"""The time for which states are checked without a pause."""
_AGED_S: Final = 3_600.0
"""Interval between sweeps of the entries that end by age."""


class SweepPacer:
    """The pace of a sweep: a page in each interval, and further ones with short pauses while its budget allows."""

    def __init__(self, parts: Parts, interval_s: float) -> None:
        self._clock = parts.clock
        self._interval_s = interval_s
        self._at_s = parts.clock.boot_s() + interval_s
        self._goes_on = False
        self.budget = SweepBudget()

    def make_due(self) -> None:
        """Skip the rest of the interval."""
        self._at_s = -math.inf

    def run(self, sweep_page: Callable[[], tuple[bool, bool]]) -> float:
        """Sweep a page if due. Return the seconds until the next, or infinity if done. Store errors propagate.

        `sweep_page` returns whether more entries are due, and whether it has removed any.
        """
        if (began_s := self._clock.boot_s()) < self._at_s:
            return self._at_s - began_s if self._goes_on else math.inf
        self._at_s = began_s + self._interval_s
        self._goes_on = False  # also applies after a failure
        more, removed = sweep_page()
        if not self.budget.goes_on(more=more, removed=removed):
            return math.inf
        now_s = self._clock.boot_s()
        pause_s = max(_REST_MIN_S, _PAUSE_FACTOR * (now_s - began_s))
        self._at_s = now_s + pause_s
        self._goes_on = True
        return pause_s


class TagSweep:
    """The tag index cleaner. The pruner calls it only while a batch is due."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._batches = _FIRST
        self.pacer = SweepPacer(parts, 0.0)

    def remove(self, epoch: Epoch, retention_s: float) -> float:
        batches = self._batches

        def sweep_page() -> tuple[bool, bool]:
            nonlocal batches
            batches, removed = tags.sweep(self._parts.store, epoch, batches, retention_s)
            return batches > 0, removed

        self._batches = _FIRST  # unless this sweep goes on
        if (pause_s := self.pacer.run(sweep_page)) < math.inf:
            self._batches = batches
        return pause_s


class LargeResults:
    """The cleaner of expired large results. Another thread handles the files, so no job waits for a slow bucket."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self.pacer = SweepPacer(parts, CHECK_S)
        self._removing: threading.Thread | None = None
        self._renew_at_s = -math.inf

    def remove(self, epoch: Epoch, retention_s: float = large_results.LATER_MS / 1000) -> float:
        if self._removing is not None and self._removing.is_alive():
            return _FILES_BUSY_S
        return self.pacer.run(partial(self._sweep_page, epoch, retention_s))

    def _sweep_page(self, epoch: Epoch, retention_s: float) -> tuple[bool, bool]:
        over, more, removed = large_results.prune_due(self._parts.store, epoch, retention_s)
        if over or files_of(self._parts.store) is not None:
            self._removing = threading.Thread(
                target=self._remove_files, args=(over,), name="large-results", daemon=True
            )
            self._removing.start()
        return more, removed

    def _remove_files(self, over: Sequence[large_results.Over]) -> None:
        store = self._parts.store
        why = "this node has no CALLBOARD_RESULTS"
        try:
            if (files := files_of(store)) is not None:
                try:
                    large_results.remove_files(store, files, over)
                finally:
                    if (now_s := self._parts.clock.boot_s()) >= self._renew_at_s:
                        self._renew_at_s = now_s + CHECK_S / 2
                        renew_marker(store, files, in_use=large_results.in_use(store))
                return
        except QueueError as error:
            why = in_words(error)
        self._parts.emit(DISPATCHER, "dispatcher.files_stay", files=len(over), error=why)


class _Pass(NamedTuple):
    """The pruner's reads for one pass over its tasks."""

    epoch: Epoch
    time_ms: int
    retention_s: float
    lag: Sequence[KvEntry]
    cursor: Sequence[KvEntry]
    first_tags: Sequence[KvEntry]
    refused: Sequence[KvEntry]
    held_keys: Sequence[KvEntry]


class Pruner:
    """The pruner of finished jobs. Used only by its Dispatcher's thread."""

    def __init__(self, parts: Parts) -> None:
        """Start with a small batch, like the `Assigner`."""
        self._parts = parts
        self._batch_size = batch_size.FIRST
        self._due_s = math.inf
        self._pruned = 0
        self._logged_s = 0.0
        self._approvals_position = 0
        self._tags = TagSweep(parts)
        self._large = LargeResults(parts)
        self._scan = PruneScan()
        self._inboxes = InboxSweep(parts)
        self._celery_pacer, self._inbox_pacer, self._approval_pacer = (SweepPacer(parts, CHECK_S) for _ in range(3))
        self._behind: tuple[Epoch, int] | None = None
        self._watch_at_s = -math.inf
        self._queues_at_s = self._aged_at_s = parts.clock.boot_s() + CHECK_S
        self._warned_s: dict[str, float] = {}

    def make_sweeps_due(self) -> None:
        """Skip the minute that sweeps wait after a node's start."""
        self._aged_at_s = -math.inf
        for pacer in (self._large.pacer, self._celery_pacer, self._inbox_pacer, self._approval_pacer):
            pacer.make_due()

    def prune(self, epoch: Epoch) -> float:
        """Run each task once, and return the seconds until the next is due. Raises like `LeaderStore.prune`."""
        found = self._parts.store.read_entries(
            [ASK_RULES, ASK_LAG, ASK_CURSOR, tags.ASK_FIRST, ASK_REFUSED, ASK_HELD_KEYS, ASK_NEXT_SAGA]
        )
        rules, lag, cursor, first_tags, refused, held_keys, next_saga = found.entries
        self._spare([*refused, *held_keys], decided_until_ms(next_saga, found.now_ms))
        self._scan.settings = settings_in(rules)
        now = _Pass(epoch, found.now_ms, self._scan.settings.shortest_s, lag, cursor, first_tags, refused, held_keys)
        return min(self._parts.config.prune_s, now.retention_s / 2, run_tasks(self, ("Pruner", PruneDue), now))

    def watch_store(self, now: _Pass) -> float:
        """Record that pruning lags, and log the store's warnings. It comes first, so failing batches count as a lag."""
        store = self._parts.store
        now_s = self._parts.clock.boot_s()
        if self._behind is None or self._behind[0] != now.epoch:
            self._behind = now.epoch, now.time_ms
        if now_s < self._watch_at_s:
            return math.inf
        self._watch_at_s = now_s + CHECK_S
        if not now.lag and now.time_ms - (since_ms := self._behind[1]) >= CHECK_S * 1000:
            store.apply_changes([lag_change(since_ms)], now.epoch)
        health = health_with(store, now.lag, now.time_ms, self._scan.settings.unreadable, now.refused, now.held_keys)
        for one in health.warnings():
            if now_s - self._warned_s.get(one.kind, -math.inf) >= _WARN_AGAIN_S:
                self._warned_s[one.kind] = now_s
                self._parts.emit(DISPATCHER, "dispatcher.store_warning", kind=one.kind, warning=one.text)
        return math.inf

    def remove_queues(self, now: _Pass) -> float:
        """Remove the queues that nothing uses."""
        if (now_s := self._parts.clock.boot_s()) >= self._queues_at_s:
            self._queues_at_s = now_s + _QUEUES_S
            if queues := drop_unused(self._parts.store, now.epoch):
                self._queues_at_s = now_s + CHECK_S
                self._parts.emit(DISPATCHER, "dispatcher.queues_removed", queues=queues)
        return math.inf

    def sweep_aged(self, now: _Pass) -> float:
        """Delete the entries that end by age. Their writers keep them few, but leave the last ones."""
        if (now_s := self._parts.clock.boot_s()) >= self._aged_at_s:
            self._aged_at_s, now_ms = now_s + _AGED_S, self._parts.store.store_now_ms()
            sweeps = [
                Sweep(name, last=now_ms - kind.ttl_ms, prefix=True)
                for name, kind in KINDS.items()
                if kind.ttl_ms is not None
            ]
            self._parts.store.apply_changes([Change(sweeps)], now.epoch)
        return math.inf

    def sweep_large_results(self, now: _Pass) -> float:
        """Delete expired large results, with their files."""
        return self._large.remove(now.epoch, now.retention_s)

    def sweep_tags(self, now: _Pass) -> float:
        """Remove pruned jobs from the tag index."""
        is_due = tags.is_due(now.first_tags, now.time_ms, now.retention_s)
        return self._tags.remove(now.epoch, now.retention_s) if is_due else math.inf

    def sweep_celery(self, now: _Pass) -> float:
        """Delete the expired results of Celery's backend."""
        return self._celery_pacer.run(partial(sweep_results, self._parts.store, now.epoch))

    def sweep_inboxes(self, now: _Pass) -> float:
        """Check the inboxes of serial keys, whose readers may have ended unnoticed."""
        return self._inbox_pacer.run(partial(self._inboxes.check, now.epoch))

    def sweep_approvals(self, now: _Pass) -> float:
        """Remove ended jobs from the list of approvals."""
        return self._approval_pacer.run(partial(self._approvals_page, now.epoch))

    def _spare(self, undecided: Sequence[KvEntry], until_ms: int) -> None:
        """Keep refused jobs and those that hold keys from being pruned. More than a page are read once a minute."""
        lane = self._scan.failed
        if len(undecided) < ASK_REFUSED.limit:
            lane.spared = Spared({entry.id for entry in undecided}, until_ms)
        elif lane.spared is None or abs(until_ms - lane.spared.read_ms) >= CHECK_S * 1000:
            lane.spared = Spared(refused_among(self._parts.store, None) | all_holders(self._parts.store), until_ms)

    def _approvals_page(self, epoch: Epoch) -> tuple[bool, bool]:
        self._approvals_position, removed = approvals.sweep(self._parts.store, epoch, self._approvals_position)
        return self._approvals_position != 0, removed

    def prune_jobs(self, now: _Pass) -> float:
        """Prune a batch, and a second one if no pause is due: a round between two may assign more than one removes."""
        clock = self._parts.clock
        until_s = clock.boot_s() + self._parts.config.lease_ttl_s * batch_size.OPERATION_SHARE / 2
        if not (pause_s := self._prune_batch(now.epoch)) and clock.boot_s() <= until_s:
            pause_s = self._prune_batch(now.epoch)
        if pause_s == math.inf:
            self._behind = None
            if now.lag:
                self._parts.store.apply_changes([lag_change(None)], now.epoch)
        return pause_s

    def _prune_batch(self, epoch: Epoch) -> float:
        config = self._parts.config
        clock = self._parts.clock
        most = self._batch_size
        scan = self._scan
        started_s = clock.boot_s()
        self._batch_size = max(batch_size.LEAST, most // 2)  # in case this batch fails, perhaps by taking too long
        removed = self._parts.store.prune(epoch, most, scan)
        check_pruned(self._parts.store, scan.finished.chosen, scan.failed.chosen, epoch)
        now_s = clock.boot_s()
        more = scan.more or removed >= most
        self._batch_size = batch_size.next_size(
            most, removed, now_s - started_s, config.lease_ttl_s, config.assign_batch_max
        )
        self._pruned += removed
        self._tags.pacer.budget.pruned(removed)
        self._large.pacer.budget.pruned(removed)
        if self._pruned and (not more or now_s - self._logged_s >= config.prune_s):
            self._parts.emit(DISPATCHER, "dispatcher.pruned", jobs=self._pruned)
            self._pruned = 0
            self._logged_s = now_s
        span_s = min(scan.finished.span_s, scan.failed.span_s)
        late_s = min(max(0.0, started_s - self._due_s), _LATE_MAX_S)
        self._due_s = now_s + batch_size.prune_pause_s(now_s - started_s, span_s) - late_s if more else math.inf
        return max(0.0, self._due_s - now_s)

    def expire_states(self, now: _Pass) -> float:
        """Delete the states of serial keys that are older than their retention."""
        clock = self._parts.clock
        states = 0
        cursor = now.cursor
        started_s = clock.boot_s()
        while True:
            page = expire_states(self._parts.store, now.epoch, self._scan.settings, cursor, now.time_ms)
            states += page.states
            if not page.more or clock.boot_s() - started_s > _STATES_S:
                break
            (cursor,) = self._parts.store.read_entries([ASK_CURSOR]).entries
        if states:
            self._parts.emit(DISPATCHER, "dispatcher.pruned", jobs=0, states=states)
        return batch_size.prune_pause_s(clock.boot_s() - started_s, math.inf) if page.more else math.inf
