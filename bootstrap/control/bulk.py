"""Forks, reruns, cancels and new due times of one job or of all that match a filter, with their audit entries."""

from __future__ import annotations

import logging
import time
from collections import Counter
from dataclasses import dataclass, field
from itertools import repeat
from typing import TYPE_CHECKING, Final, Literal

from callboard.control.commands import this_user
from callboard.core.checks import PAGE_MAX, name_of
from callboard.core.cluster.command_check import BY_MAX, reschedule_command
from callboard.core.commands import reschedule
from callboard.core.commands.cancel import cancel_waiting
from callboard.core.durable import restarts
from callboard.core.durable.inbox import inbox_id_in, reader_id
from callboard.core.durable.refusals import refused_among
from callboard.core.durable.restarts import StoredJob, digest_of, job_of
from callboard.core.durable.steps import step_name
from callboard.core.errors import InvalidArgument, QueueError, Unavailable
from callboard.core.kv.values import InList
from callboard.core.lifecycle import FINISHED, LIVE
from callboard.core.limits.held_keys import held_key_of
from callboard.core.limits.stored_admission import HOLDS, read_holders
from callboard.core.monitoring.changes import Changed, record
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.monitoring.job_waits import is_unstarted
from callboard.core.records import CancelResult, JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.ids import is_compensation
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.permits import is_prefetched
from callboard.core.text.printable import count, printable
from callboard.pushes.job_template import new_job_id
from callboard.reads.selection import all_matches
from callboard.reads.step_search import matching

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from datetime import datetime, timedelta

    from callboard.core.durable.restarts import Action, Restart
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import JobRecord

BulkAction = Literal["fork", "rerun", "cancel", "reschedule"]
PAST: Final = {"fork": "forked", "rerun": "rerun", "cancel": "cancelled", "reschedule": "rescheduled"}
_STATES: Final = {
    "fork": LIVE | FINISHED,
    "rerun": LIVE | FINISHED,
    "cancel": LIVE | {JobState.FAILED},
    "reschedule": LIVE,
}
"""The states that are read in a large store. A fork or rerun reads all, to report the jobs that need the other."""
_CAUTIONS: Final = {
    "fork": "A fork has a new id: events must go to that id, and idempotency keys made of the job's id change.",
    "rerun": "The id stays: a service that has seen it as an idempotency key may return its first answer.",
    "cancel": "Waiting jobs end at once, running ones are stopped, and compensations run.",
    "reschedule": "Their limits still apply, and their old times are not kept.",
}
_FAILED_CHILDREN: Final = {
    "fork": "The old child stays in the failed list, and a retry of all failed jobs skips it.",
    "rerun": "The old child is deleted from the failed list, so that no retry does its work twice.",
}
_OTHER_STATE: Final = {
    "fork": "not ended (use rerun)",
    "rerun": "completed or cancelled (use fork)",
    "cancel": "already ended",
}
_PREVIEWED_AT_ONCE: Final = 200
_REPEATED: Final = "already forked or rerun"
_NOT_MATCHING: Final = "no longer matching"
_LOG: Final = logging.getLogger("callboard.orders")


@dataclass(slots=True)
class BulkReport:
    """The outcome of `Queue.fork_all`, `cancel_all` or another action on many jobs, or of its dry run.

    Attributes:
        done: The id of each affected job, mapped to its fork's id or else to itself.
        skipped: The reason for each matching job that needs no action, such as one that an earlier call has handled.
        refused: The error message for each job for which the action is not possible.
        steps: The names of the steps, waits and children that run again, each with its number of jobs.
        kept: The same for those that keep their outcomes.
        warnings: What else you should know, such as the guarantees that forks lose, each with its number of jobs.
        failed_children: The ids of the failed jobs whose work new children do. A rerun deletes them; a fork does not.
    """

    done: dict[str, str] = field(default_factory=dict[str, str])
    skipped: dict[str, str] = field(default_factory=dict[str, str])
    refused: dict[str, str] = field(default_factory=dict[str, str])
    steps: Counter[str] = field(default_factory=Counter[str])
    kept: Counter[str] = field(default_factory=Counter[str])
    warnings: Counter[str] = field(default_factory=Counter[str])
    failed_children: list[str] = field(default_factory=list[str])


def cautions(action: BulkAction, preview: BulkReport) -> list[str]:
    """Return the sentences to read before an action is confirmed."""
    lines = ["What these steps did the first time is not undone."] if preview.steps else []
    if preview.failed_children:
        lines += [
            (
                "A failed child starts again from its first step, and repeats those that it had finished. A retry "
                "of its parent would continue it."
            ),
            _FAILED_CHILDREN[action],
        ]
    return [*lines, _CAUTIONS[action], *(f"Warning: {warning}." for warning in preview.warnings)]


def describe_skipped(action: BulkAction, report: BulkReport) -> list[str]:
    """Return a phrase for each reason why jobs were skipped, with their number."""
    label = "skipped: " if action == "reschedule" else ""
    return [f"{jobs:,} {label}{reason}" for reason, jobs in Counter(report.skipped.values()).items()]


def new_fork_id(job_id: str, seed: str = "") -> str:
    """Return an id for a fork. It must not look generated: the first run of such a job reads no history."""
    inbox_id, seed = inbox_id_in(job_id), seed or new_job_id()
    return f"fork-{seed}" if inbox_id == job_id else reader_id(inbox_id, seed)  # a reader's fork is a reader


def restart_job(
    store: JobStore,
    action: Action,
    job_id: str,
    step: str | None,
    *,
    fork_id: str | None = None,
    by: str = "",
    dry_run: bool = False,
) -> BulkReport:
    """Fork or rerun one job, even if that was done before. Raises as `Queue.fork`."""
    fork_id = new_fork_id(job_id) if fork_id is None else name_of(fork_id, "id")
    step = None if step is None and action == "fork" else step_name(step)
    report, planned = BulkReport(), restarts.plan(action, StoredJob(store, job_of(store, job_id)), step)
    if not dry_run:
        _apply(action, planned, fork_id, by)
    _add(report, planned, fork_id if action == "fork" else job_id)
    return report


def _add(report: BulkReport, planned: Restart, new_id: str) -> None:
    report.done[planned.stored.job.id] = new_id
    report.steps.update(planned.rewound.again)
    report.failed_children += planned.failed_children
    report.kept.update(planned.rewound.kept)
    report.warnings.update(warning.message for warning in planned.warnings)


def _add_outcome(report: BulkReport, job_id: str, outcome: reschedule.Rescheduled) -> bool:
    """Add the outcome of a reschedule to a report. Return True if the job has the new time."""
    if outcome.reason is reschedule.Reason.CHANGING:
        report.refused[job_id] = f"job {job_id} was not rescheduled: {outcome.reason.value}; repeat the command"
    elif outcome.reason is not None or outcome.was_due:
        report.skipped[job_id] = "it is due already" if outcome.reason is None else outcome.reason.value
    else:
        report.done[job_id] = job_id
    return job_id in report.done


def _apply(action: Action, planned: Restart, fork_id: str, by: str) -> bool:
    """Carry out a plan, and record it. Return False if that fork exists already."""
    job, by = planned.stored.job, printable(by or this_user())[:BY_MAX]
    if action == "rerun":
        restarts.rerun(planned)
    elif not restarts.fork(planned, fork_id):
        return False
    _LOG.info("job %s was %s, by %s", job.id, "rerun" if action == "rerun" else f"forked as {fork_id}", by)
    changed = Changed("RerunJobs" if action == "rerun" else "ForkJobs", job.queue, by, number=1)
    _record(planned.stored.store, changed, f"{action} of job {job.id}")
    return True


def _record(store: JobStore, changed: Changed, what: str) -> None:
    try:
        record(store, changed)
    except QueueError as error:
        _LOG.warning("the %s took effect, but is missing in the list of changes: %s", what, error)


@dataclass(frozen=True, slots=True)
class Bulk:
    """An action on many jobs. Each job records its own part, so an interrupted one can be repeated.

    Attributes:
        cancel: Cancels one job, and records that.
        step: The step to start again from. Defaults to the filter's.
        label: Tells this action from an earlier one with the same step.
        when: The new time of a reschedule, as `Queue.later` takes it.
        spares_compensations: A cancel skips them, or its repetition would stop what the first one began.
    """

    store: JobStore
    action: BulkAction
    cancel: Callable[[str], CancelResult]
    step: str | None = None
    label: str = ""
    by: str = ""
    when: float | timedelta | datetime = 0.0
    spares_compensations: bool = True

    def run(
        self,
        wanted: JobFilter,
        *,
        dry_run: bool = False,
        report: BulkReport | None = None,
        on_progress: Callable[[BulkReport], object] | None = None,
        on_scan: ProgressCallback | None = None,
    ) -> BulkReport:
        """Act on each matching job, oldest first, and report progress as it goes. A given report is continued.

        `on_scan` gets the progress of the search that comes first.

        Raises:
            InvalidArgument: The filter has no condition, or a rerun has no step.
            Unavailable: The store can't be reached.
        """
        step = wanted.step if self.step is None else step_name(self.step)
        if wanted == JobFilter():
            raise InvalidArgument(f"give at least one condition, such as a name: this would {self.action} every job")
        if step is None and self.action == "rerun":
            raise InvalidArgument("name the step to rerun the jobs from")
        report = report or BulkReport()
        # All are found first, so that no new fork is among them.
        job_ids = self._find(wanted, on_scan) if wanted.ids is None else wanted.ids
        if self.action == "reschedule":
            steps = self._reschedule(wanted, job_ids, report, dry_run=dry_run)
        elif self.action == "cancel" and not dry_run:
            steps = self._cancel_in_pages(wanted, job_ids, report)
        else:
            steps = self._act_on_each(wanted, job_ids, step, report, dry_run=dry_run)
        for _ in steps:
            if on_progress is not None:
                on_progress(report)
        return report

    def _act_on_each(
        self, wanted: JobFilter, job_ids: Sequence[str], step: str | None, report: BulkReport, *, dry_run: bool
    ) -> Iterator[None]:
        """Act on the jobs, and yield after each."""
        for job_id, known in self._with_records(job_ids) if dry_run else dict.fromkeys(job_ids).items():
            try:
                job = known or find_job(self.store, job_id) or job_of(self.store, job_id)  # the last raises NotFound
                if self._cancels_waiting(wanted) and self._is_prefetched(job):
                    job = job._replace(state=JobState.WAITING)
                matches = (dry_run and wanted.ids is None) or any(matching(self.store, wanted, [job]))
                if reason := self._act(job, step, report, dry_run=dry_run) if matches else _NOT_MATCHING:
                    report.skipped[job_id] = reason
            except Unavailable:
                raise
            except QueueError as error:
                report.refused[job_id] = error.message
            yield

    def _with_records(self, job_ids: Sequence[str]) -> Iterator[tuple[str, JobRecord | None]]:
        """Yield each id with its job, read in pages. Only a dry run may rely on records that old."""
        for part in in_parts(job_ids, _PREVIEWED_AT_ONCE):
            jobs = {job.id: job for job in self.store.records(part) if job.state is not JobState.FORGOTTEN}
            yield from ((job_id, jobs.get(job_id)) for job_id in part)

    def _cancel_in_pages(self, wanted: JobFilter, job_ids: Sequence[str], report: BulkReport) -> Iterator[None]:
        """Cancel each page's waiting jobs in one transaction, and its others one by one. Yield once for each job."""
        for page in in_parts(list(dict.fromkeys(job_ids)), reschedule.PAGE):
            cancelled = self._cancel_together(wanted, page)
            report.done |= {job_id: job_id for job_id in page if job_id in cancelled}
            yield from repeat(None, len(cancelled))
            others = [job_id for job_id in page if job_id not in cancelled]
            yield from self._act_on_each(wanted, others, None, report, dry_run=False)

    def _cancel_together(self, wanted: JobFilter, job_ids: Sequence[str]) -> set[str]:
        """Cancel the matching jobs that wait in the store, record that, and return their ids."""
        try:
            jobs = [job for job in self.store.records(job_ids) if not self._spares(job)]
            cancelled = cancel_waiting(self.store, [job for job, _ in matching(self.store, wanted, jobs)])
        except Unavailable:
            raise
        except QueueError:  # such as one job's unreadable step: one by one, the report gets each job's own error
            return set()
        if cancelled:
            self._record_page("CancelJob", "", len(cancelled))
        return set(cancelled)

    def _record_page(self, command: str, queue: str, jobs: int) -> None:
        by = printable(self.by or this_user())[:BY_MAX]
        _LOG.info("%s %s, by %s", count(jobs, "job"), PAST[self.action], by)
        _record(self.store, Changed(command, queue, by, number=jobs), self.action)

    def _reschedule(
        self, wanted: JobFilter, job_ids: Sequence[str], report: BulkReport, *, dry_run: bool
    ) -> Iterator[None]:
        """Give the jobs one new time, and yield after each transaction."""
        command = reschedule_command("any", self.when)  # it validates the time
        due_ms = command.eta_ms or self.store.store_now_ms() + round(command.delay_s * 1000)
        for part in in_parts(job_ids, reschedule.PAGE):
            jobs = {job.id: job for job in self.store.records(part)}
            stale = jobs.keys() - {job.id for job, _ in matching(self.store, wanted, jobs.values())}
            report.skipped |= dict.fromkeys(stale, _NOT_MATCHING)
            ids = [job_id for job_id in part if job_id not in stale]
            outcomes = reschedule.reschedule(self.store, ids, 0, due_ms, dry_run=dry_run, sleep=time.sleep)
            moved = [job_id for job_id in ids if _add_outcome(report, job_id, outcomes[job_id])]
            if moved and not dry_run:
                self._record_page("RescheduleJob", wanted.queue or "", len(moved))
            yield

    def _cancels_waiting(self, wanted: JobFilter) -> bool:
        return self.action == "cancel" and wanted.state is JobState.WAITING

    def _find(self, wanted: JobFilter, on_scan: ProgressCallback | None) -> list[str]:
        job_ids = all_matches(self.store, wanted, _STATES[self.action], on_scan)[::-1]
        return list(dict.fromkeys([*self._prefetched(wanted), *job_ids])) if self._cancels_waiting(wanted) else job_ids

    def _prefetched(self, wanted: JobFilter) -> Iterator[str]:
        """Yield the matching jobs that wait for their keys on a node. The store shows them as ready or running."""
        (admitted,) = self.store.read_entries([InList(HOLDS)]).entries
        job_ids = [entry.id for entry in admitted if is_prefetched(entry.position)]
        for first in range(0, len(job_ids), PAGE_MAX):
            jobs = filter(self._is_prefetched, self.store.records(job_ids[first : first + PAGE_MAX]))
            yield from (job.id for job, _ in matching(self.store, wanted._replace(state=None), jobs))

    def _is_prefetched(self, job: JobRecord) -> bool:
        is_pending = job.state is JobState.READY or is_unstarted(job)
        return is_pending and any(is_prefetched(one.position) for one in read_holders(self.store, [job.id]))

    def _act(self, job: JobRecord, step: str | None, report: BulkReport, *, dry_run: bool) -> str:
        """Act on a job, or return why it is skipped."""
        if self.action not in ("fork", "rerun"):
            return self._cancel(job, report, dry_run=dry_run)
        if (stored := StoredJob(self.store, job)).was_restarted(step, self.label):
            return _REPEATED
        if job.state not in restarts.STATES[self.action]:
            return _OTHER_STATE[self.action]
        planned = restarts.plan(self.action, stored, step, self.label)
        fork_id = new_fork_id(job.id, digest_of(job.id, job.pushed_ms, step, self.label))
        if not dry_run and not _apply(self.action, planned, fork_id, self.by):
            return _REPEATED
        _add(report, planned, fork_id if self.action == "fork" else job.id)
        return ""

    def _spares(self, job: JobRecord) -> bool:
        return self.spares_compensations and job.state in LIVE and is_compensation(job.id, job.name)

    def _cancel(self, job: JobRecord, report: BulkReport, *, dry_run: bool) -> str:
        if self._spares(job):
            return "compensations (cancel them by id)"
        is_failed = job.state is JobState.FAILED
        is_open = job.state in LIVE or (
            is_failed and (held_key_of(self.store, job) or refused_among(self.store, [job.id]))
        )
        if not is_open or (not dry_run and self.cancel(job.id) is CancelResult.TOO_LATE):
            return _OTHER_STATE["cancel"]
        report.done[job.id] = job.id
        return ""
