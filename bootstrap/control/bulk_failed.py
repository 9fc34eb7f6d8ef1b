"""Retries and deletions of all failed jobs that match a filter."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.control.bulk import BulkReport
from callboard.core.cluster.command_check import FORGET_MAX
from callboard.core.commands.retry_all import KEY_HELD, skip_reasons
from callboard.core.durable.refusals import refused_among
from callboard.core.errors import InvalidArgument
from callboard.core.messages import ForgetFailed, RetryAllFailed, RetryJobs
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.records import JobState
from callboard.core.storage.ids import CHILD
from callboard.core.storage.job_states import in_parts
from callboard.reads.family import remedies
from callboard.reads.selection import Selection
from callboard.reads.step_search import matching

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import JobRecord, Token

FailedAction = Literal["retry", "forget"]
_CHANGED: Final = "no longer failed, or run again since"
_BY_ANOTHER: Final = "another command was quicker"
_NOT_MATCHING: Final = "not failed, or not matching"
_PUSHED_EARLIER: Final = "failed in that time but were pushed before it, so `since` leaves them out"
_PARENT_STAYS: Final = "have a parent that failed with them and is not selected: retry it too, or it stays failed"
_NOT_UNDONE: Final = "were refused, and nothing of theirs is undone: cancel them first to run their compensations"


class Failure(NamedTuple):
    """A job's last failure. `ref` comes first, so that failures sort in push order."""

    ref: int
    token: Token | None
    finished_ms: int | None

    @classmethod
    def of(cls, job: JobRecord) -> Failure:
        """Return that of a failed job."""
        return cls(job.ref, job.token, job.finished_ms)


@dataclass(slots=True)
class Plan:
    """The outcome of a dry run.

    Attributes:
        until_ms: Jobs that fail after this time are left alone.
        failures: The failure of each job in `report.done`. A job that has failed again since is left alone.
    """

    wanted: JobFilter
    until_ms: int
    report: BulkReport = field(default_factory=BulkReport)
    failures: dict[str, Failure] = field(default_factory=dict[str, Failure])


def only_failed(wanted: JobFilter) -> JobFilter:
    """Restrict a filter to failed jobs. Raises InvalidArgument if it asks for another state."""
    if wanted.state not in {None, JobState.FAILED}:
        raise InvalidArgument("only failed jobs are on the failed list: leave the state out")
    return wanted._replace(state=JobState.FAILED)


def check_conditions(action: FailedAction, wanted: JobFilter) -> None:
    """Raise InvalidArgument if a filter would forget every failed job, which `flush` is for."""
    if action == "forget" and only_failed(wanted) == JobFilter(JobState.FAILED):
        raise InvalidArgument("give at least one condition, such as a name; `flush` forgets every failed job")


@dataclass(frozen=True, slots=True)
class FailedBulk:
    """An action on many failed jobs.

    Attributes:
        order: Runs an admin command, with a callback for its progress.
    """

    store: JobStore
    action: FailedAction
    order: Callable[[Message, ProgressCallback | None], Done]

    def plan(self, wanted: JobFilter, until_ms: int | None = None, on_scan: ProgressCallback | None = None) -> Plan:
        """Find the jobs that have failed by `until_ms` (None: now), and change nothing. Raises as `only_failed`."""
        wanted = only_failed(wanted)
        plan = Plan(wanted, self.store.store_now_ms() if until_ms is None else until_ms)
        parents: list[str] = []
        for page in Selection(self.store, wanted, on_scan=on_scan).pages():
            jobs = [job for job in page if (job.finished_ms or 0) <= plan.until_ms]
            if self.action == "retry":
                plan.report.skipped |= skip_reasons(self.store, jobs)
                jobs = [job for job in jobs if job.id not in plan.report.skipped]
                children = [job for job in jobs if job.id.startswith(CHILD)]
                parents += [one.retry.id for one in remedies(self.store, children).values()] if children else []
            else:
                plan.report.warnings[_NOT_UNDONE] += len(refused_among(self.store, [job.id for job in jobs]))
            plan.failures |= {job.id: Failure.of(job) for job in jobs}
        report = plan.report
        report.done = {job_id: job_id for job_id in sorted(plan.failures, key=lambda one: plan.failures[one].ref)}
        for job_id in wanted.ids or ():
            if job_id not in report.done:
                report.skipped.setdefault(job_id, _NOT_MATCHING)
        report.warnings[_PARENT_STAYS] = sum(parent not in report.done for parent in parents)
        report.warnings[_PUSHED_EARLIER] = self._pushed_earlier(wanted)
        report.warnings = +report.warnings
        return plan

    def _pushed_earlier(self, wanted: JobFilter) -> int:
        """Count the jobs that `since` would select if it meant the time of the failure, as one may expect here."""
        since_ms, found, mark = wanted.since_ms, 0, None
        while since_ms is not None and wanted.ids is None:
            page = self.store.in_order(JobState.FAILED, wanted.queue, FORGET_MAX, mark)
            jobs = [job for job in page.jobs if job.pushed_ms < since_ms <= (job.finished_ms or 0)]
            found += len(list(matching(self.store, wanted._replace(since_ms=None), jobs)))
            mark = page.next
            if mark is None or mark.position < since_ms:
                break
        return found

    def apply(self, plan: Plan, on_progress: Callable[[BulkReport, int], object] | None = None) -> BulkReport:
        """Act on a plan's jobs, oldest first. `on_progress` gets the report so far, and the number just done."""
        report = BulkReport(skipped=dict(plan.report.skipped), warnings=plan.report.warnings)
        job_ids, queue = list(plan.report.done), plan.wanted.queue

        def advance(jobs: int) -> None:
            if on_progress is not None:
                on_progress(report, jobs)

        if plan.wanted == JobFilter(JobState.FAILED, queue):  # stores do this faster, and it covers the wrappers
            is_retry = self.action == "retry"
            command = RetryAllFailed(queue, plan.until_ms) if is_retry else ForgetFailed(None, queue, plan.until_ms)
            failed = self._still_failed(plan, report, job_ids)
            self._record(plan, report, list(failed), self.order(command, advance).count)
            advance(0)
            return report
        for part in in_parts(job_ids, FORGET_MAX):
            if failed := self._still_failed(plan, report, part):
                ids, tokens = tuple(failed), tuple(failed.values())
                done = self.order(RetryJobs(ids, tokens) if self.action == "retry" else ForgetFailed(ids), None)
                self._record(plan, report, ids, done.count)
            advance(len(part))
        return report

    def _still_failed(self, plan: Plan, report: BulkReport, job_ids: Sequence[str]) -> dict[str, Token | None]:
        """Return the tokens of the jobs that are as the plan found them, and report the others as skipped."""
        failed = {job.id: job.token for part in in_parts(job_ids, FORGET_MAX) for job in self._unchanged(plan, part)}
        report.skipped |= {job_id: _CHANGED for job_id in job_ids if job_id not in failed}
        return {job_id: failed[job_id] for job_id in job_ids if job_id in failed}

    def _unchanged(self, plan: Plan, job_ids: Sequence[str]) -> list[JobRecord]:
        jobs = self.store.records(job_ids)
        return [job for job in jobs if job.state is JobState.FAILED and Failure.of(job) == plan.failures[job.id]]

    def _record(self, plan: Plan, report: BulkReport, job_ids: Sequence[str], changed: int) -> None:
        """Add as many jobs to the report as the store has changed. It only counts them, so the rest are read again.

        If another command was acting on the same jobs, each reports its own number of those that have left the list.
        """
        for part in in_parts(job_ids, FORGET_MAX) if changed < len(job_ids) else ():
            left = self._unchanged(plan, part)
            report.skipped |= dict.fromkeys((job.id for job in left), KEY_HELD) | skip_reasons(self.store, left)
            if self.action == "forget":
                report.skipped |= {
                    job.id: _CHANGED for job in self.store.records(part) if job.state is not JobState.FORGOTTEN
                }
        moved = [job_id for job_id in job_ids if job_id not in report.skipped]
        report.done |= {job_id: job_id for job_id in moved[:changed]}
        report.skipped |= dict.fromkeys(moved[changed:], _BY_ANOTHER)
