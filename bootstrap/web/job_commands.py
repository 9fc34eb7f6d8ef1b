"""The buttons that retry, run, cancel or forget jobs: the one of a page, ticked ones, or the matches of a search.

A job's page submits `job`, a list `q`. The question for a list has the ids of its jobs, and in `until` the time of the
latest change among them. Only all failed jobs, or all of a queue's, are named by that time alone.
"""

from __future__ import annotations

import math
from collections import Counter
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.control.bulk import Bulk, BulkReport
from callboard.control.bulk_failed import FailedBulk
from callboard.core.durable.restarts import digest_of, lineage_of
from callboard.core.errors import InvalidArgument, NotFound, QueueError
from callboard.core.messages import CancelJob, ForgetFailed, RescheduleJob, RetryFailed
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.records import CancelResult, Token
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.history import changed_ms
from callboard.core.storage.ids import flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.text.printable import count, first_names
from callboard.reads.effects import compensations_of_cancel, steps_repeated_by_retry
from callboard.web.access import Role
from callboard.web.bulk import Task
from callboard.web.commands import Ask, Command, bring, field, number_in, sentence
from callboard.web.page_context import Links
from callboard.web.search import SCAN_MAX, Query, find

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.control.bulk import BulkAction
    from callboard.control.bulk_failed import FailedAction
    from callboard.core.records import JobRecord
    from callboard.web.commands import Fields
    from callboard.web.page_context import PageContext

_CHANGED: Final = "changed since it was shown"
_NAMES_MAX: Final = 8
_VERBS: Final = {"retry": "Retry", "run-now": "Run", "cancel": "Cancel", "forget": "Forget"}
_IRREVERSIBLE: Final = ("cancel", "forget")


def job_version(job: JobRecord) -> str:
    """Return a version that changes when a job ends or is retried, or when its id is used again."""
    return digest_of(job.ref, changed_ms(job))


def job_in(context: PageContext, fields: Fields) -> JobRecord:
    """Read the job that a button names. Raises NotFound."""
    job_id = field(fields, "job")
    if (job := find_job(context.client.store, job_id)) is None:
        raise NotFound(f"no job has the id {job_id[:200]!r}; it may have been purged, forgotten or pruned")
    return job


def version_in(context: PageContext, fields: Fields) -> str:
    """Read the version of the job that a button names. A list has none."""
    return job_version(job_in(context, fields)) if fields.get("job") else ""


def _until_ms(context: PageContext, fields: Fields) -> int:
    now_ms = context.client.store.store_now_ms()
    return min(number_in(fields, "until"), now_ms) if fields.get("until") else now_ms


def _ids(fields: Fields) -> list[str]:
    ids = list(dict.fromkeys(field(fields, "id").split()))
    if len(ids) > 2 * SCAN_MAX:
        raise InvalidArgument(f"a command takes at most {2 * SCAN_MAX:,} ids")
    return ids


def _whole_list(fields: Fields) -> JobFilter | None:
    """Return a filter if the search has all failed jobs, or all of a queue's. Stores handle those at any size."""
    query = Query.of(fields.get("q", ""))
    is_whole = query.state == "failed" and not query.terms and not fields.get("id")
    return JobFilter(queue=query.queue) if is_whole and fields["order"] in {"retry", "forget"} else None


def _selected(context: PageContext, fields: Fields) -> list[str]:
    """Return the ticked jobs, or else the matches that the page had counted."""
    if fields.get("id"):
        return _ids(fields)
    if not fields.get("q", "").strip():
        raise InvalidArgument("no job is selected: give an id or a search")
    until_ms = _until_ms(context, fields)
    found = find(context, fields["q"], after=fields.get("after", ""), scan_s=math.inf)
    return [one.id for one in found.checked_targets() if one.changed_ms <= until_ms][: number_in(fields, "jobs")]


def _unchanged(context: PageContext, ids: Sequence[str], until_ms: int) -> tuple[JobFilter, BulkReport]:
    """Return a filter for the jobs that are as they were shown, and a report that has the others as skipped."""
    records = (job for part in in_parts(ids) for job in context.client.store.records(part))
    changed = {job.id: _CHANGED for job in records if changed_ms(job) > until_ms}
    return JobFilter(ids=tuple(job_id for job_id in ids if job_id not in changed)), BulkReport(skipped=changed)


def bulk_of(context: PageContext, action: BulkAction, step: str | None = None, *, by_id: bool = False) -> Bulk:
    """Return an action on many jobs, on behalf of the user. `by_id` says that each of them was chosen."""

    def cancel_one(job_id: str) -> CancelResult:
        return CancelResult(context.order(CancelJob(job_id)).count)

    return Bulk(context.client.store, action, cancel_one, step, by=context.person.name, spares_compensations=not by_id)


def _failed_bulk(context: PageContext, action: FailedAction) -> FailedBulk:
    client, name = context.client, context.person.name
    return FailedBulk(client.store, action, lambda command, told: client.order(command, by=name, told=told))


def _action_of(context: PageContext, order: str, fields: Fields) -> Bulk | FailedBulk:
    if order in ("retry", "forget"):
        return _failed_bulk(context, "retry" if order == "retry" else "forget")
    return bulk_of(context, "cancel" if order == "cancel" else "reschedule", by_id=not fields.get("jobs"))


def task_of(context: PageContext, title: str, action: Bulk | FailedBulk, fields: Fields) -> Task:
    """Return the task that acts on the jobs of a confirmed question, except those that have changed since."""
    until_ms = _until_ms(context, fields)
    whole = _whole_list(fields)
    ids = [] if whole else _ids(fields)

    def work(task: Task) -> None:
        wanted, report = (whole, BulkReport()) if whole else _unchanged(context, ids, until_ms)
        if isinstance(action, Bulk):
            task.show(action.run(wanted, report=report, on_progress=task.show))
            return
        context.kept.failures.forget(ids)
        plan = action.plan(wanted, until_ms)
        plan.report.skipped |= report.skipped
        found = len(plan.report.done) + len(plan.report.skipped)
        gone = Counter({_CHANGED: task.total - found})  # of a whole list, the plan knows only what is left
        task.total = max(task.total, found)
        task.notes = "".join(f" {jobs:,} {warning}." for warning, jobs in plan.report.warnings.items())

        def advance(_report: BulkReport, jobs: int) -> None:
            task.given = min(task.given + jobs, task.total)

        task.show(action.apply(plan, advance))
        task.refused += gone

    return Task(title, number_in(fields, "jobs") if whole else len(ids), work, {*ids, *map(flow_of, ids)})


def retry_task(context: PageContext, fields: Fields) -> Task:
    """Return the task that retries the jobs of a confirmed question."""
    return task_of(context, "Retry", _failed_bulk(context, "retry"), fields)


# Buttons and their questions


def _button(order: str, fields: Fields) -> Ask:
    verb, tone = _VERBS[order], "fail" if order in _IRREVERSIBLE else "main"
    now = " now" if order == "run-now" else ""
    if job_id := fields.get("job"):
        parent = fields.get("parent", "") if order == "retry" else ""
        label = f"Retry parent {parent}" if parent else verb + now
        question = "" if now else f"{verb} job {job_id}?"
        return Ask(order, label, question, {"job": job_id, **({"parent": parent} if parent else {})}, tone=tone)
    jobs = len(_ids(fields)) if fields.get("id") else number_in(fields, "jobs")
    skipped = number_in(fields, "skipped") if order == "retry" and fields.get("skipped") else 0
    jobs = max(0, jobs - skipped)
    is_all = not skipped and fields.get("jobs") == str(jobs)
    number = count(jobs, "job") if now else f"{'all ' * is_all}{jobs:,}"
    return Ask(
        order,
        f"{verb} {number}{now}{'…' * (order in _IRREVERSIBLE)}",
        f"{verb} {count(jobs, 'job')}{now}?",
        {name: fields[name] for name in ("id", "q", "after", "jobs", "until", "skipped") if fields.get(name)},
        str(jobs) if order in _IRREVERSIBLE else "",
        tone,
    )


def _preview(order: str, context: PageContext, fields: Fields) -> Ask:
    if fields.get("job"):
        ask = _button(order, fields)
        label = "Cancel the job" if order == "cancel" else ask.label  # beside "No", "Cancel" would be ambiguous
        return ask._replace(
            label=label, effects=[*_effects_on_one(context, fields), *effects(context, order, [fields["job"]])]
        )
    until_ms, action, whole = _until_ms(context, fields), _action_of(context, order, fields), _whole_list(fields)
    sent = {"q": fields.get("q", ""), "until": str(until_ms)}
    if whole and number_in(fields, "jobs") > SCAN_MAX:  # a dry run would take too long for a question
        return _button(order, {**fields, **sent})._replace(effects=effects(context, order, []))
    report = dry_run(context, action, whole or _selected(context, fields), until_ms)
    if whole:
        sent |= {"jobs": str(len(report.done) + len(report.skipped)), "skipped": str(len(report.skipped))}
    else:
        sent |= {"id": " ".join(report.done), "jobs": fields.get("jobs", "")}
    return _button(order, sent)._replace(effects=[*effects(context, order, list(report.done)), *left_out(report)])


def dry_run(
    context: PageContext, action: Bulk | FailedBulk, jobs: JobFilter | Sequence[str], until_ms: int
) -> BulkReport:
    """Return what an action would do. Raises QueueError if that is nothing."""
    wanted, report = (jobs, BulkReport()) if isinstance(jobs, JobFilter) else _unchanged(context, jobs, until_ms)
    if isinstance(action, Bulk):
        action.run(wanted, dry_run=True, report=report)
    else:
        changed, report = report.skipped, action.plan(wanted, until_ms).report
        report.skipped |= changed
    if not report.done:
        raise QueueError(" ".join(["nothing was done: it applies to none of these jobs now.", *left_out(report)]))
    return report


def retry_dry_run(context: PageContext, ids: Sequence[str], until_ms: int) -> BulkReport:
    """Return what a retry of these jobs would do. Raises as `dry_run`."""
    return dry_run(context, _failed_bulk(context, "retry"), ids, until_ms)


def left_out(report: BulkReport) -> list[str]:
    """Return a sentence for each reason why a dry run has left out jobs, and for each of its warnings."""
    reasons = Counter([*report.skipped.values(), *report.refused.values()]).most_common(_NAMES_MAX)
    return [
        *(f"{jobs:,} left out: {reason}." for reason, jobs in reasons),
        *(f"{jobs:,} {warning}." for warning, jobs in report.warnings.items()),
    ]


def effects(context: PageContext, order: str, ids: Sequence[str]) -> list[str]:
    """Return what a command does to these jobs, and which others it runs."""
    store = context.client.store
    if order == "retry":
        steps = first_names(steps_repeated_by_retry(store, ids), _NAMES_MAX)
        return [f"These steps have completed, and run again afterwards: {steps}."] if steps else []
    if order == "run-now":
        return ["Limits still apply, and the old due times are not kept."]
    if order == "forget":
        return ["That can't be taken back."]
    names, is_whole = compensations_of_cancel(store, ids)
    listed = first_names(
        [name if jobs == 1 else f"{name} ({jobs:,} times)" for name, jobs in names.items()], _NAMES_MAX
    )
    return [
        "What waits ends at once, and what runs is stopped.",
        *([f"These compensations run: {listed}."] if names else []),
        *([] if is_whole else ["Compensations that are not listed here may run too."]),
    ]


def _effects_on_one(context: PageContext, fields: Fields) -> list[str]:
    if fields["order"] != "retry":
        return []
    fork = lineage_of(context.client.store, fields["job"]).fork
    return [
        *(["Its failed children are retried with it."] if fields.get("parent") else []),
        *([f"Job {fork} has taken over its work, so that would be done twice."] if fork else []),
    ]


# Commands on the job of a page


def _retry(context: PageContext, job: JobRecord) -> Task | str:
    context.kept.failures.forget([job.id])
    context.order(RetryFailed(job.id, job.token))
    return "The job was put back into its queue."


def _run_now(context: PageContext, job: JobRecord) -> Task | str:
    return sentence(context.order(RescheduleJob(job.id)).text or "the job is due now")


def cancel(context: PageContext, job: JobRecord) -> Task | str:
    """Cancel a job or workflow. Raises QueueError if it has ended."""
    done = context.order(CancelJob(job.id))
    if done.count == CancelResult.TOO_LATE:
        raise QueueError(f"nothing was cancelled: job {job.id} had ended")
    return sentence(done.text)


def _forget(context: PageContext, job: JobRecord) -> Task | str:
    context.kept.failures.forget([job.id])
    if not context.order(ForgetFailed((job.id,))).count:
        raise QueueError(f"nothing was forgotten: job {job.id} is not on the failed list")
    return Task(f"Job {job.id} was forgotten.", page=Links("").page("jobs", q="state:failed"))


def _back(to: Links, fields: Fields) -> str:
    return to.job(fields["job"]) if fields.get("job") else to.page("jobs", q=fields.get("q", ""))


def _command(order: str, role: Role, on_one: Callable[[PageContext, JobRecord], Task | str]) -> Command:
    def execute(context: PageContext, fields: Fields) -> Task | str:
        if fields.get("job"):
            return on_one(context, job_in(context, fields))
        return task_of(context, order.replace("-", " ").capitalize(), _action_of(context, order, fields), fields)

    return Command(role, partial(_button, order), execute, _back, partial(_preview, order), version_in)


def _retry_now_button(fields: Fields) -> Ask:
    sent = {name: field(fields, name) for name in ("job", "epoch", "seq")}
    return Ask("retry-now", "Retry now", "", sent, tone="main")


def _retry_now(context: PageContext, fields: Fields) -> str:
    """End the backoff that follows the attempt which the page showed."""
    context.order(RetryFailed(fields["job"], Token(number_in(fields, "epoch"), number_in(fields, "seq"))))
    return "The job is due now."


bring(
    {
        "retry": _command("retry", Role.OPERATE, _retry),
        "run-now": _command("run-now", Role.OPERATE, _run_now),
        "cancel": _command("cancel", Role.OPERATE, cancel),
        "forget": _command("forget", Role.DELETE, _forget),
        "retry-now": Command(Role.OPERATE, _retry_now_button, _retry_now, _back, version=version_in),
    }
)
