"""The leader's use of run reports; see `core/leader/outliers.py` and `core/leader/retry_placement.py`."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.core.errors import CodecError
from callboard.core.execution.run_reports import RETRY_S, RUNS, digest, report_in
from callboard.core.kv.values import InList
from callboard.core.leader import outliers, retry_placement
from callboard.core.leader.placement import Constraints, ReadyRetry
from callboard.core.leader.stored_outliers import ASK_OUTLIERS, Outlier, outliers_change, outliers_in
from callboard.core.records import ListHead, NamedAssignment, SessionId

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.core.execution.run_reports import PoolId, RunReport
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch, Plan, PoolView, SessionView, Survey, Token

POLL_S: Final = 10.0
"""Fallback interval between checks, while notifications are reliable and no pool has a streak."""
_OVERLAP_MS: Final = 10_000
"""A report may be committed this much later than the time in its position."""
_READ_MAX: Final = 2_000
_SHARE: Final = 10
_BURST_S: Final = 1.0
"""Checks take at most a `_SHARE`th of the leader's time, averaged over this long."""


class OutlierDetector:
    """One term's knowledge of the pools' runs. Used only by its Dispatcher's thread. Store errors propagate.

    Attributes:
        held: The pools that get only trials.
        queues: Their queues. The leader must see each job of these, which may be the next trial.
    """

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._reports: dict[PoolId, RunReport] = {}
        self._versions: dict[str, int] = {}
        self._from_ms = 0
        self._paced_s = -math.inf
        self._suspects: dict[outliers.SuspectId, outliers.Suspect] = {}
        self.held: dict[PoolId, Outlier] = {}
        self.queues: frozenset[str] = frozenset()
        self._trial_s: dict[PoolId, float] = {}
        self._trials = 0
        self._skipped: set[outliers.SuspectId] = set()
        self._retries: dict[int, retry_placement.FailedRun] = {}
        self._placed: set[Token] = set()
        self._retry_s: dict[str, float] = {}

    def check(self, epoch: Epoch, sessions: Sequence[SessionView]) -> float:
        """Read the new reports, judge the pools, and return the seconds until the next check."""
        parts = self._parts
        now_s = self._parts.clock.boot_s()
        poll_s = POLL_S if parts.store.notifications_reliable() else parts.config.poll_s
        if len(sessions) <= 1 and not self.held and not self._retries:
            return poll_s
        if now_s < self._paced_s:
            return self._paced_s - now_s
        found = parts.store.read_entries([InList(RUNS, limit=_READ_MAX, first=self._from_ms), ASK_OUTLIERS])
        entries, stored = found.entries
        nodes = {view.session: view.info.node for view in sessions}
        self._load(entries, now_s - found.now_ms / 1000, nodes)
        self._from_ms = entries[-1].position if len(entries) == _READ_MAX else found.now_ms - _OVERLAP_MS
        is_inherited = any(one.position != epoch.number for one in stored)
        listed = outliers_in(stored)
        self._suspects = outliers.judge(
            self._suspects,
            self._reports,
            sessions,
            now_s,
            {((SessionId(one.session), one.pool), one.name) for one in listed if is_inherited and one.ejected},
        )
        self._hold(sessions, nodes, now_s)
        self._log_skipped(nodes)
        self._retries = retry_placement.pending(self._reports, now_s)
        self._placed &= {one.retry.token for one in self._retries.values()}
        self._find_due(now_s)
        if is_inherited or listed != tuple(self.held.values()):
            parts.store.apply_changes([outliers_change(list(self.held.values()), epoch.number)], epoch)
        took_s = parts.clock.boot_s() - now_s
        self._paced_s = max(self._paced_s, now_s - _BURST_S) + min(_SHARE * took_s, POLL_S)
        return parts.config.poll_s if self._suspects else poll_s

    def _load(self, entries: Sequence[KvEntry], offset_s: float, live: Collection[SessionId]) -> None:
        for entry in entries:
            if self._versions.get(entry.id) != entry.version:
                try:
                    key, report = report_in(entry, entry.position / 1000 + offset_s)
                except CodecError as error:
                    self._parts.emit(DISPATCHER, "dispatcher.report_unreadable", error=str(error))
                else:
                    self._reports[key] = report
        self._versions = {entry.id: entry.version for entry in entries}
        self._reports = {key: report for key, report in self._reports.items() if key[0] in live}

    def _hold(self, sessions: Sequence[SessionView], nodes: dict[SessionId, str], now_s: float) -> None:
        """Adopt the verdicts, and log those that have changed."""
        before = self.held
        pools = outliers.open_pools(sessions)
        self.held = {
            key: Outlier(key[0], nodes[key[0]], key[1], one.is_ejected, name, one.runs.streak, one.runs.error)
            for key, (name, one) in outliers.held_pools(self._suspects).items()
        }
        self.queues = frozenset(queue for key in self.held for queue in outliers.queues_of(pools[key]))
        self._trial_s = {key: self._trial_s.get(key, now_s + outliers.TRIAL_S[0]) for key in self.held}
        for key, one in self.held.items():
            if key not in before or before[key].ejected != one.ejected:
                event = "dispatcher.node_ejected" if one.ejected else "dispatcher.node_on_probation"
                self._parts.emit(DISPATCHER, event, of_node=one.node, pool=one.pool, name=one.name, reason=one.reason)
        for key, one in before.items():
            if key not in self.held and key in pools:
                self._parts.emit(DISPATCHER, "dispatcher.node_restored", of_node=one.node, pool=one.pool)

    def _log_skipped(self, nodes: dict[SessionId, str]) -> None:
        """Warn once for each streak whose pool would be ejected, if its queues could spare its slots."""
        self._skipped &= self._suspects.keys()
        for (key, name), suspect in self._suspects.items():
            if suspect.is_ejected and key not in self.held and (key, name) not in self._skipped:
                self._skipped.add((key, name))
                self._parts.emit(
                    DISPATCHER,
                    "dispatcher.ejection_skipped",
                    of_node=nodes[key[0]],
                    pool=key[1],
                    name=name,
                    failures=suspect.runs.streak,
                    error_kind=suspect.runs.error,
                )

    def _find_due(self, now_s: float) -> None:
        """Record from when each queue has a retry to place."""
        self._retry_s = {}
        for _, retry, _ in self._retries.values():
            if retry.token not in self._placed and now_s < retry.due_s + RETRY_S:
                self._retry_s[retry.queue] = min(
                    retry.due_s - retry_placement.EARLY_S, self._retry_s.get(retry.queue, math.inf)
                )

    def steers(self) -> bool:
        """Return whether a retry or a trial is due, which dispatch rules would not place."""
        times_s = *self._retry_s.values(), *self._trial_s.values()
        return bool(times_s) and self._parts.clock.boot_s() >= min(times_s)

    def with_trials_and_retries(
        self, constraints: Constraints, survey: Survey, closed: Collection[SessionId]
    ) -> Constraints:
        """Find the trials and retries among the first ready jobs. `survey` includes the held pools."""
        now_s = self._parts.clock.boot_s()
        pools = outliers.open_pools(view for view in survey.sessions if view.session not in closed)
        due_trials = self._due_trials(survey, pools, now_s)
        with_retries = {
            queue
            for pool in pools.values()
            if pool.held < pool.report.capacity
            for queue in outliers.queues_of(pool)
            if now_s >= self._retry_s.get(queue, math.inf)
            and 0 < survey.ready.get(queue, 0) <= retry_placement.READY_MAX
        }
        trials: list[NamedAssignment] = []
        retries: dict[str, list[ReadyRetry]] = {}
        for queue, job_ids in self._first_jobs(sorted({*due_trials, *with_retries}), constraints).items():
            if queue in due_trials and job_ids and self._begins_trial(due_trials[queue], job_ids[0], now_s):
                trials.append(NamedAssignment(*due_trials[queue], queue, job_ids.pop(0)))
            retries[queue] = [
                ReadyRetry(job_id, ahead, failed.pool, failed.may_wait(now_s))
                for ahead, job_id in enumerate(job_ids)
                if (failed := self._retries.get(digest(job_id))) is not None
            ]
        return constraints._replace(trials=trials, retries=retries)

    def _first_jobs(self, queues: Sequence[str], constraints: Constraints) -> dict[str, list[str]]:
        """Return the ids of the queues' first jobs, ready or just admitted, without those that follow their keys."""
        asks = [ListHead(queue, retry_placement.READY_MAX) for queue in queues]
        heads = self._parts.store.read_wait_lists(asks).heads if asks else ()
        ranks = {queue: {job.id: job.position for job in head} for queue, head in zip(queues, heads, strict=True)}
        for job in constraints.admitted:
            if job.queue in ranks and not (job.awaited_key or job.batch_key):
                ranks[job.queue][job.id] = job.rank
        return {queue: sorted(rank_of, key=rank_of.__getitem__) for queue, rank_of in ranks.items()}

    def planned(self, constraints: Constraints, plan: Plan) -> None:
        """Stop looking for the retries that a plan assigns."""
        named = {job.job_id for job in plan.named}
        job_ids = set(named)
        for queue, retries in constraints.retries.items():
            jobs = sum(one.jobs for one in plan.assignments if one.queue == queue)
            jobs += sum(retry.id in named for retry in retries)
            job_ids.update(retry.id for retry in retries if retry.jobs_ahead < jobs)
        failed_runs = (self._retries.get(digest(job_id)) for job_id in job_ids)
        self._placed.update(failed.retry.token for failed in failed_runs if failed is not None)
        self._find_due(self._parts.clock.boot_s())

    def _due_trials(self, survey: Survey, pools: dict[PoolId, PoolView], now_s: float) -> dict[str, PoolId]:
        """Return a pool for each queue whose first job may be a trial. A pool's queues take turns."""
        trials: dict[str, PoolId] = {}
        for key, at_s in sorted(self._trial_s.items(), key=lambda item: item[1]):
            if now_s >= at_s and (pool := pools.get(key)) is not None and pool.held < pool.report.slots:
                ready = [queue for queue in outliers.queues_of(pool) if survey.ready.get(queue) and queue not in trials]
                if ready:
                    trials[ready[self._trials % len(ready)]] = key
        self._trials += bool(trials)
        return trials

    def _begins_trial(self, key: PoolId, job_id: str, now_s: float) -> bool:
        """Return whether a job may be a pool's trial, and set the time of the next."""
        job = self._parts.store.job(job_id)
        name = self.held[key].name
        self._trial_s[key] = now_s + outliers.TRIAL_S[0]
        if job is None or not outliers.may_be_trial(job, is_retry=digest(job_id) in self._retries):
            return False
        if job.name == name or self._reports[key].is_failing:  # else the search for a job of that type goes on
            self._trial_s[key] = now_s + self._suspects[key, name].pause_s
        return True
