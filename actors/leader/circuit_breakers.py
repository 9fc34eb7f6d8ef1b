"""The leader's upkeep of the circuit breakers; see `core/leader/circuit_breaker.py`."""

from __future__ import annotations

import math
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.actors.leader.held_jobs import has_held_jobs, pages_of, releasable
from callboard.core.cluster.outdated import is_of_last_release
from callboard.core.execution.failure_streaks import streaks_in
from callboard.core.execution.run_reports import RUNS
from callboard.core.kv.values import InList
from callboard.core.leader import circuit_breaker
from callboard.core.leader.circuit_breaker import Evidence
from callboard.core.leader.holds import may_have_held_jobs, was_held
from callboard.core.leader.stored_holds import ASK_HOLDS, NAMES_MAX, holds_change, holds_of
from callboard.core.limits.held_jobs import release
from callboard.core.monitoring.versions import versions_of
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.core.execution.failure_streaks import Streak
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.leader.holds import Holds
    from callboard.core.records import Epoch, JobRecord, SessionView, UnroutableGroup

CHECK_S: Final = 1.0
"""Interval between checks while a breaker is open."""
_GAP_S: Final = 0.25
"""Minimum interval. Nodes also get this long to hear of a trial before its job is sent."""
_OVERLAP_MS: Final = 10_000
"""A report may be committed this much later than the time in its position."""
_READ_MAX: Final = 2_000
_TRIAL_PAGES_MAX: Final = 5
"""Pages of a queue's oldest held jobs among which a trial is chosen."""


class CircuitBreakers:
    """One term's keeper of the breakers. Used only by its Dispatcher's thread. Store errors propagate."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._reports: dict[str, tuple[int, Mapping[str, Streak]]] = {}
        self._from_ms = 0
        self._paced_s = -math.inf
        self._trials: dict[str, str] = {}  # job ids, by name

    def check(self, epoch: Epoch, sessions: Sequence[SessionView], closed: Collection[str]) -> float:
        """Open and close breakers, and send trials. Return the seconds to the next check, unless a pool calls for one.

        `closed` has the queues outside their opening hours.
        """
        store, now_s = self._parts.store, self._parts.clock.boot_s()
        if now_s < self._paced_s:
            return self._paced_s - now_s
        self._paced_s = now_s + _GAP_S
        found = store.read_entries([ASK_HOLDS, InList(RUNS, limit=_READ_MAX, first=self._from_ms)])
        (stored, reports), now_ms = found.entries, found.now_ms
        self._load(reports, now_ms)
        before = holds_of(stored)
        seen = circuit_breaker.evidence((streaks for _, streaks in self._reports.values()), before, now_ms)
        opens_ms = {
            name: one.opens_ms
            for name, one in seen.items()
            if one.opens_ms is not None and name not in before.breakers and before.pause_of(name) is None
        }
        due = [name for name, at_ms in opens_ms.items() if at_ms <= now_ms]
        if not (due or before.breakers):
            self._trials = {}
            return (min(opens_ms.values(), default=math.inf) - now_ms) / 1000

        trials = self._read_trials(before)
        self._send_trials(epoch, before, trials, found)
        # A trial's completion may be unreported, as by a node that is killed just after it, or by one of 1.5.0.
        seen |= {
            before.current_name(job.name): Evidence(now_ms, None, "")
            for job in trials
            if job.state is JobState.COMPLETED
        }
        groups = [group for group in store.unroutable_jobs().groups if may_have_held_jobs(group)]
        versions = self._versions(sessions)
        reasons = {
            name: reason
            for name, breaker in before.breakers.items()
            if (reason := circuit_breaker.why_it_closes(breaker, seen.get(name), now_ms))
        }
        after = circuit_breaker.closed(before, reasons, now_ms)
        breakers = {name: circuit_breaker.renewed(one, versions, now_ms) for name, one in after.breakers.items()}
        for name in [name for name, one in breakers.items() if one.trial_ms <= now_ms]:
            open_groups = [one for one in _of(name, before, groups) if not one.paused and one.queue not in closed]
            if (job := self._choose_trial(epoch, before, open_groups, now_ms)) is not None:
                breakers[name] = circuit_breaker.with_trial(breakers[name], job, now_ms)
                self._trials[name] = job.id
        if not any(map(is_of_last_release, sessions)):  # its nodes would run the retries, and it may lead
            opening = [name for name in due if not any(has_held_jobs(store, one) for one in _of(name, before, groups))]
            for name in opening[: max(0, NAMES_MAX - len(breakers))]:
                breakers[name] = circuit_breaker.opened(seen[name], versions, now_ms)
        after = after._replace(breakers=breakers)
        if after == before:
            return CHECK_S
        if store.apply_changes([holds_change(after, stored)], epoch, durable=True).done[0]:
            self._log(before, after, seen, reasons)
        return _GAP_S

    def _load(self, reports: Sequence[KvEntry], now_ms: int) -> None:
        """Keep each pool's latest report. That of a node which has ended still counts."""
        self._reports |= {entry.id: (entry.position, streaks_in(entry)) for entry in reports}
        oldest_ms = now_ms - circuit_breaker.EVIDENCE_MS
        self._reports = {pool: report for pool, report in self._reports.items() if report[0] > oldest_ms}
        self._from_ms = reports[-1].position if len(reports) == _READ_MAX else now_ms - _OVERLAP_MS

    def _versions(self, sessions: Sequence[SessionView]) -> int:
        started = versions_of(self._parts.store, [view.info.boot_id for view in sessions])
        return circuit_breaker.versions_checksum(one.version for one in started.values())

    def _choose_trial(
        self, epoch: Epoch, holds: Holds, groups: Sequence[UnroutableGroup], now_ms: int
    ) -> JobRecord | None:
        """Return a held retry with the most attempts left. Release the jobs that only wait in the same list."""
        store = self._parts.store
        best: JobRecord | None = None
        for group in (group for group in groups if holds.pause_of(group.name) is None):
            for page in islice(pages_of(store, group), _TRIAL_PAGES_MAX):
                if others := [job for job in page if not holds.stops(job)]:
                    release(store, epoch, others, now_ms)
                retries = filter(holds.stops, page)
                best = max(
                    retries if best is None else (best, *retries), key=circuit_breaker.attempts_left, default=None
                )
        return best

    def _read_trials(self, holds: Holds) -> Sequence[JobRecord]:
        """Return the job of each open breaker's last trial in this term."""
        self._trials = {name: job_id for name, job_id in self._trials.items() if name in holds.breakers}
        return self._parts.store.records(list(self._trials.values())) if self._trials else ()

    def _send_trials(self, epoch: Epoch, holds: Holds, jobs: Sequence[JobRecord], found: Found) -> None:
        """Release the jobs that are to be tried, and again if a node that had not heard of that has returned them."""
        waiting = [job for job in jobs if was_held(job) and not holds.stops(job)]
        if waiting and (ready := releasable(waiting, found.entries[0][0].position, found.now_ms)):
            release(self._parts.store, epoch, ready, found.now_ms)

    def _log(self, before: Holds, after: Holds, seen: Mapping[str, Evidence], reasons: Mapping[str, str]) -> None:
        emit = self._parts.emit
        for name, reason in reasons.items():
            emit(DISPATCHER, "dispatcher.retries_released", name=name, reason=reason)
        for name, breaker in after.breakers.items():
            if name not in before.breakers:
                emit(DISPATCHER, "dispatcher.retries_held", name=name, error_kind=seen[name].error)
            elif breaker.trial != before.breakers[name].trial:
                emit(DISPATCHER, "dispatcher.retry_tried", name=name, job=self._trials[name])


def _of(name: str, holds: Holds, groups: Sequence[UnroutableGroup]) -> list[UnroutableGroup]:
    return [group for group in groups if holds.current_name(group.name) == name]
