"""The rows of a list of jobs: what each job waits for or has failed with, and the commands that apply to it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.commands.reschedule import can_run_now
from callboard.core.commands.retry_now import waits_to_retry
from callboard.core.durable.refusals import refused_among
from callboard.core.durable.sleepers import wakes_ms
from callboard.core.durable.steps import WaitKind
from callboard.core.error_record import read_error
from callboard.core.leader.unroutable import is_unroutable
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.job_waits import describe_wait_list, is_unstarted, waiting_since_ms
from callboard.core.records import JobState
from callboard.core.text.printable import first_line
from callboard.reads.approvals import approvals_of
from callboard.reads.sleepers import sleepers_among
from callboard.reads.workflows import is_flow
from callboard.web.approvals import form_of
from callboard.web.job_texts import attempts_text, value_text
from callboard.web.redaction import HIDDEN

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.durable.sleepers import Sleeper
    from callboard.core.monitoring.step_views import StepView
    from callboard.core.records import JobRecord
    from callboard.web.approvals import ApprovalForm
    from callboard.web.job_texts import Line
    from callboard.web.page_context import PageContext
    from callboard.web.search import Found

_TEXT_MAX: Final = 120


class JobListRow(NamedTuple):
    """A job on the page.

    Attributes:
        awaited: What it waits for.
        remark: Its error or its node, if it waits for nothing.
        warning: Why the usual remedy for a failure does not apply.
        outcome: That of the step which the search names.
        commands: Those that can work if it is selected.
        approval: Its open approval, unless it has several: only what the row shows can be approved.
    """

    line: Line
    href: str
    queue: str
    awaited: str
    remark: str
    warning: str
    attempts: str
    when: str
    outcome: str
    commands: Sequence[str]
    approval: ApprovalForm | None


def job_rows(context: PageContext, found: Found) -> list[JobListRow]:
    """Return the rows of a search. The number of reads does not depend on the number of rows."""
    ids = tuple(job.id for job in found.shown)
    sleepers = context.reads.get(("sleepers", ids), lambda: sleepers_among(context.client.store, found.shown))
    asking = [job_id for job_id, one in sleepers.items() if one.asks(context.now.now_ms)]
    approvals = [form_of(context, one) for one in context.read(approvals_of, *asking)] if asking else []
    failed = tuple(job.id for job in found.shown if job.state is JobState.FAILED)
    refused = context.read(refused_among, failed) if failed else set[str]()

    def row(job: JobRecord) -> JobListRow:
        asleep, own = sleepers.get(job.id), [one for one in approvals if one.job_id == job.id]
        approval = own[0] if len(own) == 1 else None
        allowed = {
            "retry": job.state is JobState.FAILED and job.id not in found.not_retryable,
            "run-now": can_run_now(job, context.now.now_ms),
            **{ask.order: True for ask in (approval.actions if approval else ())},
            "cancel": job.state in LIVE or job.id in refused,
            "forget": job.state is JobState.FAILED,
        }
        awaited = _awaited_asleep(context, asleep, own) if asleep else _awaited(context, job)
        return JobListRow(
            context.line(job),
            context.to.flow(job.id) if is_flow(job) else context.to.job(job.id),
            job.queue,
            awaited,
            "" if awaited else _error(context, job) if job.state is JobState.FAILED else job.node or "",
            "can't be retried" if job.id in found.not_retryable else "refused" if job.id in refused else "",
            attempts_text(job),
            _when(context, job, is_asleep=asleep is not None),
            _outcome(context, found.steps[job.id]) if job.id in found.steps else "",
            [name for name, applies in allowed.items() if applies],
            approval,
        )

    return [row(job) for job in found.shown]


def _awaited_asleep(context: PageContext, one: Sleeper, approvals: Sequence[ApprovalForm]) -> str:
    if one.answered or one.is_due(context.now.now_ms):
        return "the leader to wake it"
    if approvals:
        return f"approval: {approvals[0].summary}" if len(approvals) == 1 else f"{len(approvals):,} approvals"
    named = [one.describe(wait) for wait in sorted(one.waits, key=lambda wait: (wait.what is WaitKind.TIME, wait.what))]
    return f"{named[0]} and more" if len(named) > 1 else next(iter(named), "the end of its sleep")


def _awaited(context: PageContext, job: JobRecord) -> str:
    """Return what a job that is not asleep waits for, or "" if it runs or has ended."""
    if is_unstarted(job):
        return f"its start on {job.node}"
    if job.state is JobState.READY:
        return _awaited_ready(context, job.queue)
    if waits_to_retry(job) and not is_unroutable(job.list_name):
        return f"its retry after {_error(context, job)}"
    return describe_wait_list(job, context.now.now_ms) if job.state in {JobState.DELAYED, JobState.WAITING} else ""


def _awaited_ready(context: PageContext, name: str) -> str:
    queue = context.now.queue(name)
    if queue is not None and (queue.paused or queue.closed):
        return f"its queue to {'be resumed' if queue.paused else 'open'}"
    return "a slot" if queue is None or queue.slots else "a node with slots for its queue"


def _error(context: PageContext, job: JobRecord) -> str:
    error = read_error(job.error)
    message = first_line(context.masks.text(error.message), _TEXT_MAX) if context.person.sees else ""
    return f"{error.kind}: {message}" if message else error.kind


def _when(context: PageContext, job: JobRecord, *, is_asleep: bool) -> str:
    """Return when a job ended, until when it waits, or else for how long it has waited or run."""
    now_ms = context.now.now_ms
    if job.finished_ms is not None:
        return context.when(job.finished_ms)
    if is_asleep:
        until_ms, since_ms = wakes_ms(job), job.history[-1].ended_ms
    else:
        until_ms = job.position if can_run_now(job, now_ms) else None
        started_ms = job.started_ms if job.state is JobState.RUNNING else None
        since_ms = started_ms or waiting_since_ms(job, now_ms) or job.pushed_ms
    return f"until {context.when(until_ms)}" if until_ms else f"{context.now.age(since_ms)} so far"


def _outcome(context: PageContext, step: StepView) -> str:
    """Return a step's result, or else its state and the kind of its last error."""
    if not step.done:
        return ": ".join([step.state, *(error.kind for error in step.errors[-1:])])
    masks = context.person.masks
    return value_text(step.preview(_TEXT_MAX, masks), 2 * _TEXT_MAX) if context.person.sees else HIDDEN
