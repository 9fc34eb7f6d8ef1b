"""The dashboard's buttons: their confirmations, required roles and admin commands.

A page renders a button from its `Ask`, and the server rebuilds that from the submitted fields, so the confirmation is
the same with and without JavaScript.

A module with commands of its own passes them to `bring` once, at import.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.client import send_event
from callboard.control.bulk import Bulk
from callboard.control.bulk_failed import FailedBulk
from callboard.core.cluster.command_check import FORGET_MAX
from callboard.core.errors import Conflict, InvalidArgument, NotFound, QueueError
from callboard.core.messages import (
    CancelJob,
    DrainNode,
    ForgetFailed,
    PauseSchedule,
    PurgeQueue,
    RemoveSchedule,
    RescheduleJob,
    RetryFailed,
    RetryJobs,
    RunSchedule,
    Scale,
    SetLimits,
    SetPaused,
)
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.monitoring.stored_causes import failed_for
from callboard.core.records import CancelResult
from callboard.core.storage.job_states import in_parts
from callboard.core.text.printable import count
from callboard.core.workflows.plan import At, FlowPlan
from callboard.core.workflows.progress import Stage, plan_of, stages
from callboard.core.workflows.stored_plans import read_flow
from callboard.pushes.job_template import new_job_id
from callboard.reads.family import remedies
from callboard.reads.sleepers import sleeper_of
from callboard.web.access import Role
from callboard.web.bulk import Task
from callboard.web.search import SCAN_MAX, Query, Target, find

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.control.bulk import BulkAction, BulkReport
    from callboard.control.bulk_failed import FailedAction
    from callboard.core.messages import Message
    from callboard.core.records import JobRecord
    from callboard.web.failed import Group
    from callboard.web.page_context import Links, PageContext

    Fields = Mapping[str, str]

TICKED_MAX: Final = 1_000
ANSWERS: Final = {"yes": True, "no": False}
"""The buttons for an event, and the values that they send."""


def _targets(context: PageContext, fields: Fields) -> Sequence[Target]:
    """Return the selected jobs, or those that match now, up to the number on the button."""
    if ids := fields.get("id", "").split()[:TICKED_MAX]:
        tokens = {record.id: record.token for record in context.client.store.records(ids)}
        return [Target(job_id, tokens.get(job_id)) for job_id in ids]
    if not fields.get("q", "").strip():
        raise InvalidArgument("no job is selected: give an id or a search")
    scanned = int(fields["looked"]) if fields.get("looked", "").isdecimal() else SCAN_MAX
    found = find(context, fields.get("q", ""), min(scanned, SCAN_MAX), scan_s=math.inf).checked_targets()
    return found[: _number_up_to(fields, "jobs", len(found))]


def _number_up_to(fields: Fields, name: str, most: int) -> int:
    """Return a numeric field, with `most` as its default and upper bound."""
    text = fields.get(name, "")
    return min(int(text[:20]), most) if text.isascii() and text.isdecimal() else most


def _whole_list(fields: Fields) -> Query | None:
    """Return the query if it selects all failed jobs, or all of a queue's. Stores handle those in bulk at any size."""
    query = Query.of(fields.get("q", ""))
    return query if query.state == "failed" and not query.terms and not fields.get("id") else None


def retry(context: PageContext, fields: Fields) -> None:
    """Make failed jobs ready again, if they have not run since."""
    if query := _whole_list(fields):
        _run_on_failed(context, "retry", JobFilter(queue=query.queue), fields)
    else:
        retry_these(context, _targets(context, fields))


def retry_these(context: PageContext, jobs: Sequence[Target]) -> None:
    """Retry jobs in batches. For a single job, a refusal is raised with its reason."""
    context.kept.failures.forget([one.id for one in jobs])
    if len(jobs) == 1:
        context.order(RetryFailed(jobs[0].id, jobs[0].token))
    elif jobs:
        _run_on_failed(context, "retry", JobFilter(ids=tuple(one.id for one in jobs)), {})


def _run_on_failed(context: PageContext, action: FailedAction, wanted: JobFilter, fields: Fields) -> None:
    """Start a task on the matching jobs that had failed when the button was rendered."""
    client, name = context.client, context.person.name
    bulk = FailedBulk(client.store, action, lambda command, told: client.order(command, by=name, told=told))
    until_ms = _number_up_to(fields, "until", client.store.store_now_ms())
    listed = sum(queue.failed for queue in context.now.status.queues if wanted.queue in (None, queue.queue))
    task = Task(action.capitalize(), name, listed if wanted.ids is None else len(wanted.ids))

    def advance(_report: BulkReport, jobs: int) -> None:
        task.given = min(task.given + jobs, task.total)

    def work() -> None:
        plan = bulk.plan(wanted, until_ms)
        task.total = len(plan.report.done) + len(plan.report.skipped)
        task.notes = "".join(f" {jobs:,} {warning}." for warning, jobs in plan.report.warnings.items())
        task.show(bulk.apply(plan, advance))

    context.tasks.run(task, work)


def _retries(jobs: Sequence[JobRecord]) -> list[tuple[Message, int]]:
    parts = in_parts(jobs, FORGET_MAX)
    return [(RetryJobs(tuple(one.id for one in part), tuple(one.token for one in part)), len(part)) for part in parts]


def retry_steps(context: PageContext, fields: Fields) -> None:
    """Retry the failed jobs of one workflow step, or of all steps. Raises NotFound."""
    flow_id = fields.get("flow", "")
    row = read_flow(context.client.store, flow_id)
    plan = FlowPlan() if row is None else plan_of(row)
    found = stages(plan)  # tolerated failures block nothing
    steps = [
        step for step in plan.steps if fields.get("step", "") in {"", step.name} and found[step.name] is not Stage.DONE
    ]
    ids = [step.job_id(flow_id, position) for step in steps for position in step.positions(At.FAILED)]
    if not ids:
        raise NotFound("there are no failed jobs left to retry")
    retry_these(context, [Target(job_id, None) for job_id in ids])


def cancel(context: PageContext, fields: Fields) -> None:
    """Cancel waiting jobs and stop running ones. A search spares compensations, as `callboard cancel --all` does."""
    ids = tuple(one.id for one in _targets(context, fields))
    if fields.get("id") and len(ids) == 1 and "q" not in fields:  # a list reports the outcome of a single job too
        context.order(CancelJob(ids[0]))
    elif fields.get("id"):
        context.tasks.begin(Task("Cancel", context.person.name, len(ids)), [(CancelJob(one), 1) for one in ids])
    elif ids:
        run_bulk(context, bulk_of(context, "cancel"), ids)


def bulk_of(context: PageContext, action: BulkAction, step: str | None = None) -> Bulk:
    """Return an action on many jobs, on behalf of the user."""

    def cancel_one(job_id: str) -> CancelResult:
        return CancelResult(context.order(CancelJob(job_id)).count)

    return Bulk(context.client.store, action, cancel_one, step, by=context.person.name)


def run_bulk(context: PageContext, bulk: Bulk, job_ids: tuple[str, ...]) -> None:
    """Start a task that applies an action to these jobs."""
    task = Task(bulk.action.capitalize(), context.person.name, len(job_ids))
    context.tasks.run(task, partial(bulk.run, JobFilter(ids=job_ids), on_progress=task.show))


def forget(context: PageContext, fields: Fields) -> None:
    """Delete failed jobs."""
    if query := _whole_list(fields):
        _run_on_failed(context, "forget", JobFilter(queue=query.queue), fields)
        return
    ids = tuple(one.id for one in _targets(context, fields))
    context.kept.failures.forget(ids)
    if len(ids) == 1 and "q" not in fields:
        context.order(ForgetFailed(ids))
    elif ids:
        _run_on_failed(context, "forget", JobFilter(ids=ids), {})


class Ask(NamedTuple):
    """A button.

    Attributes:
        order: Its key in COMMANDS.
        label: Its text.
        question: The confirmation prompt. Empty if none is needed.
        fields: The other form fields that it submits.
        typed: A number that the user must type to confirm an irreversible command.
        tone: `fail` for a destructive action, `main` for the primary one.
    """

    order: str
    label: str
    question: str
    fields: Mapping[str, str]
    typed: str = ""
    tone: str = ""


@dataclass(frozen=True, slots=True)
class Command:
    """An admin command that a page can offer.

    Attributes:
        role: The required role.
        ask: Builds the button from its fields.
        execute: Runs the command.
        back: Returns the URL to show afterwards.
    """

    role: Role
    ask: Callable[[Fields], Ask]
    execute: Callable[[PageContext, Fields], object]
    back: Callable[[Links, Fields], str]


def field(fields: Fields, name: str) -> str:
    """Return a required field. Raises InvalidArgument."""
    if not fields.get(name):
        raise InvalidArgument(f"the admin command is missing the field {name}")
    return fields[name]


def number_in(fields: Fields, name: str) -> int:
    """Return a required field as a whole number. Raises InvalidArgument."""
    text = field(fields, name).replace(",", "").strip()
    if not text.isascii() or not text.isdecimal():
        raise InvalidArgument(f"{name.replace('_', ' ')} must be a whole number, not {text[:60]!r}")
    return int(text[:20])


def plain_button(order: str, label: str, subject: str, question: str = "", tone: str = "") -> Callable[[Fields], Ask]:
    """Return a builder of buttons that submit only the field `subject`. In `question`, `{}` stands for its value."""

    def ask(fields: Fields) -> Ask:
        value = field(fields, subject)
        return Ask(order, label, question.format(value), {subject: value}, tone=tone)

    return ask


def gives(message: Callable[[Fields], Message]) -> Callable[[PageContext, Fields], object]:
    """Return an action that sends one command on behalf of the user."""
    return lambda context, fields: context.order(message(fields))


# Queues


def _purge(fields: Fields) -> Ask:
    queue, jobs = field(fields, "queue"), number_in(fields, "jobs")
    wait = f"wait{'s' if jobs == 1 else ''}"
    return Ask(
        "purge",
        "Forget what waits…",
        f"Forget the {count(jobs, 'job')} that {wait} in {queue}? They can't be brought back.",
        {"queue": queue, "jobs": str(jobs)},
        str(jobs),
        "fail",
    )


def _limits(fields: Fields) -> Message:
    """Build the command that sets a queue's maximum depth and preserves its aging."""
    depth = number_in(fields, "max_depth") if fields.get("max_depth", "").strip() else None
    aging = fields.get("aging_s", "")
    try:
        aging_s = float(aging) if aging else None
    except ValueError:
        raise InvalidArgument(f"aging must be seconds, not {aging[:60]!r}") from None
    return SetLimits(field(fields, "queue"), depth, aging_s)


def _to_queue(to: Links, fields: Fields) -> str:
    return to.queue(field(fields, "queue"))


# Cron entries


def _run_now(context: PageContext, fields: Fields) -> None:
    done = context.order(RunSchedule(field(fields, "entry"), new_job_id()))
    if done.holder:
        raise Conflict(done.text, job=done.holder)


# Failures by cause


def _group(context: PageContext, fields: Fields) -> Group:
    for group in context.now.failed.groups:
        if group.key == field(fields, "cause"):
            return group
    raise NotFound("no failed job has this cause any more")


def _retry_one(fields: Fields) -> Ask:
    again = "again" if fields.get("again") else "first"
    what = f"one {fields['parent']}" if fields.get("parent") else "one"
    return Ask("retry-one", f"Retry {what} {again}", "", {"cause": field(fields, "cause")})


def _retry_newest(context: PageContext, fields: Fields) -> None:
    """Retry the group's newest job, whose arguments are the most likely to be valid still."""
    group = _group(context, fields)
    newest, now_ms = group.known.newest, context.client.store.store_now_ms()
    job = group.remedy.retry
    context.order(RetryFailed(job.id, job.token))
    context.kept.failures.tries(group.cause, newest.id, now_ms, job.id)


def _retry_cause(fields: Fields) -> Ask:
    jobs = number_in(fields, "jobs")
    return Ask(
        "retry-cause",
        f"Retry the other {jobs:,}",
        f"Retry {count(jobs, 'job')}?",
        {name: field(fields, name) for name in ("cause", "jobs", "until")},
        tone="main",
    )


def _retry_others(context: PageContext, fields: Fields) -> None:
    """Retry the jobs of a cause that had failed when the button was rendered. The task searches for them."""
    key, until_ms, jobs = _group(context, fields).key, number_in(fields, "until"), number_in(fields, "jobs")
    store = context.client.store
    parts = failed_for(store, key, min(until_ms, store.store_now_ms()), jobs)
    task, seen = Task("Retry", context.person.name, jobs), set[str]()

    def commands() -> Iterator[tuple[Message, int]]:
        for failed in parts:
            tops = {one.retry.id: one.retry for one in remedies(store, failed).values()}
            found = [job for job in tops.values() if job.id not in seen]
            seen.update(tops)
            task.total -= len(failed) - len(found)  # retrying a parent covers all its children
            yield from _retries(found)

    context.tasks.begin(task, commands())


def to_page(page: str) -> Callable[[Links, Fields], str]:
    """Return a `Command.back` function for a fixed page."""
    return lambda to, _: to.page(page)


# Workflows


def step_label(name: str) -> str:
    """Return a step's name for a sentence. Generated names are quoted, or they would read as plain words."""
    return f"step “{name}”" if name in {"job", "jobs"} else name


def _retry_step(fields: Fields) -> Ask:
    """Build the button that retries one step or all failed steps."""
    step, steps = fields.get("step", ""), number_in(fields, "steps")
    what = step_label(step) or f"{steps:,} steps"
    question = f"Retry {what}? What waits for {'it' if steps == 1 else 'them'} goes on when that is done."
    return Ask(
        "retry-step",
        f"Retry {what} and go on",
        question,
        {"flow": field(fields, "flow"), "step": step, "steps": str(steps)},
        tone="main",
    )


def _to_flow(to: Links, fields: Fields) -> str:
    return to.flow(field(fields, "flow"))


# Events


def _answer(fields: Fields) -> Ask:
    name, word = field(fields, "event"), field(fields, "answer")
    if word not in ANSWERS:
        raise InvalidArgument(f"an answer is {' or '.join(ANSWERS)}, not {word[:60]!r}")
    sent = {"job": field(fields, "job"), "event": name, "answer": word, "flow": fields.get("flow", "")}
    return Ask(
        "send",
        f"{name}: {word}",
        f"Answer {name} with {word}? The first answer holds.",
        sent,
        tone="main" if ANSWERS[word] else "",
    )


def _send(context: PageContext, fields: Fields) -> None:
    """Send an event only if the job still waits for it: the page may be days old."""
    job_id, name, store = field(fields, "job"), field(fields, "event"), context.client.store
    job = store.job(job_id)
    if job is None:
        raise NotFound(f"no job has the id {job_id[:200]!r}; it may have been purged, forgotten or pruned")
    one = sleeper_of(store, job)
    asks = one is not None and name in one.asks(store.store_now_ms())
    if not asks or not send_event(context.client.queue, job_id, name, ANSWERS[fields["answer"]], context.person.name):
        raise QueueError(
            f"nothing was sent: job {job_id} does not wait for the event {name[:200]!r} now. It had its "
            "answer already, its time is over, or it was cancelled; its page says which"
        )


def _to_receiver(to: Links, fields: Fields) -> str:
    return _to_flow(to, fields) if fields.get("flow") else to.job(field(fields, "job"))


# Jobs: one, the selected ones, or all that match


def _of_jobs(order: str, label: str, question: str, tone: str, *, typed: bool = False) -> Callable[[Fields], Ask]:
    """Return a builder of buttons for jobs. `question` has a placeholder for their description."""

    def ask(fields: Fields) -> Ask:
        ids = field(fields, "id").split() if fields.get("id") else []
        number = len(ids) if ids else number_in(fields, "jobs")
        total = {} if ids else {"jobs": str(number)}
        skipped = (
            _number_up_to(fields, "skipped", number) if order == "retry" and "skipped" in fields and not ids else 0
        )
        number -= skipped
        one = "job" in fields
        what = "this job" if one else count(number, "job")
        sent = {name: fields[name] for name in ("id", "q", "job", "looked", "until", "skipped") if fields.get(name)}
        text = label if one else f"{label} {'' if ids or skipped else 'all '}{number:,}{'…' if typed else ''}"
        return Ask(
            order,
            text,
            question.format(what),
            sent | total,
            str(number) if typed and not one else "",
            tone,
        )

    return ask


def _retry(fields: Fields) -> Ask:
    ask = _of_jobs("retry", "Retry", "Retry {}?", "main")(fields)
    if not (parent := fields.get("parent")):
        return ask
    return ask._replace(
        label=f"Retry parent {parent}",
        fields={**ask.fields, "parent": parent},
        question=f"Retry job {field(fields, 'id')}? Its failed children are retried with it.",
    )


def _run_jobs_button(fields: Fields) -> Ask:
    if fields.get("job"):
        return Ask("run-now", "Run now", "", {"job": fields["job"]}, tone="main")
    label, sent = f"Run {count(len(field(fields, 'id').split()), 'job')} now", {"id": fields["id"]}
    question = f"{label}? Limits still apply, and the old due times are not kept."
    return Ask("run-now", label, question, {**sent, "q": fields.get("q", "")}, tone="main")


def _run_jobs(context: PageContext, fields: Fields) -> None:
    """End the delay of one job, or of the selected ones."""
    if fields.get("job"):
        context.order(RescheduleJob(fields["job"]))
    else:
        run_bulk(context, bulk_of(context, "reschedule"), tuple(one.id for one in _targets(context, fields)))


def _to_jobs(to: Links, fields: Fields) -> str:
    return to.job(fields["job"]) if fields.get("job") else to.page("jobs", q=fields.get("q", ""))


COMMANDS: Final[dict[str, Command]] = {
    "pause": Command(
        Role.OPERATE,
        plain_button(
            "pause",
            "Pause",
            "queue",
            "Pause {}? Running jobs and pushes continue; nothing new starts until somebody resumes it.",
        ),
        gives(lambda f: SetPaused(field(f, "queue"), paused=True)),
        _to_queue,
    ),
    "resume": Command(
        Role.OPERATE,
        plain_button("resume", "Resume", "queue", tone="main"),
        gives(lambda f: SetPaused(field(f, "queue"), paused=False)),
        _to_queue,
    ),
    "scale": Command(
        Role.OPERATE,
        plain_button("scale", "Set", "queue"),
        gives(lambda f: Scale(field(f, "queue"), number_in(f, "slots"))),
        _to_queue,
    ),
    "unscale": Command(
        Role.OPERATE,
        plain_button("unscale", "Clear override", "queue"),
        gives(lambda f: Scale(field(f, "queue"), None)),
        _to_queue,
    ),
    "limit": Command(Role.OPERATE, plain_button("limit", "Set", "queue"), gives(_limits), _to_queue),
    "purge": Command(Role.DELETE, _purge, gives(lambda f: PurgeQueue(field(f, "queue"))), _to_queue),
    "drain": Command(
        Role.OPERATE,
        plain_button("drain", "Drain", "node", "Stop assigning jobs to {}? Running jobs continue."),
        gives(lambda f: DrainNode(field(f, "node"))),
        to_page("nodes"),
    ),
    "undrain": Command(
        Role.OPERATE,
        plain_button("undrain", "Give it jobs again", "node"),
        gives(lambda f: DrainNode(field(f, "node"), draining=False)),
        to_page("nodes"),
    ),
    "run": Command(
        Role.OPERATE,
        plain_button("run", "Run now", "entry", "Run {} now? Its next run stays as it is."),
        _run_now,
        to_page("schedule"),
    ),
    "pause-entry": Command(
        Role.OPERATE,
        plain_button("pause-entry", "Pause", "entry", "Pause {}? Runs that fall due while it is paused are skipped."),
        gives(lambda f: PauseSchedule(field(f, "entry"))),
        to_page("schedule"),
    ),
    "resume-entry": Command(
        Role.OPERATE,
        plain_button("resume-entry", "Resume", "entry", tone="main"),
        gives(lambda f: PauseSchedule(field(f, "entry"), paused=False)),
        to_page("schedule"),
    ),
    "remove": Command(
        Role.DELETE,
        plain_button("remove", "Remove", "entry", "Remove {}? A program that adds it again brings it back.", "fail"),
        gives(lambda f: RemoveSchedule(field(f, "entry"))),
        to_page("schedule"),
    ),
    "retry-one": Command(Role.OPERATE, _retry_one, _retry_newest, to_page("failures")),
    "retry-cause": Command(Role.OPERATE, _retry_cause, _retry_others, to_page("failures")),
    "retry-step": Command(Role.OPERATE, _retry_step, retry_steps, _to_flow),
    "cancel-flow": Command(
        Role.OPERATE,
        plain_button(
            "cancel-flow",
            "Cancel the rest",
            "flow",
            "Cancel every step that is not done? Steps set to always run will still run.",
            "fail",
        ),
        gives(lambda f: CancelJob(field(f, "flow"))),
        _to_flow,
    ),
    "send": Command(Role.OPERATE, _answer, _send, _to_receiver),
    "retry": Command(Role.OPERATE, _retry, retry, _to_jobs),
    "run-now": Command(Role.OPERATE, _run_jobs_button, _run_jobs, _to_jobs),
    "cancel": Command(
        Role.OPERATE,
        _of_jobs(
            "cancel",
            "Cancel",
            "Cancel {}? What waits ends at once, what runs is stopped, and compensations run.",
            "fail",
            typed=True,
        ),
        cancel,
        _to_jobs,
    ),
    "forget": Command(
        Role.DELETE,
        _of_jobs("forget", "Forget", "Forget {}? That can't be taken back.", "fail", typed=True),
        forget,
        _to_jobs,
    ),
}


def bring(commands: Mapping[str, Command]) -> None:
    """Register a module's commands in COMMANDS under the names that their buttons submit. Names must be unique."""
    if taken := sorted(COMMANDS.keys() & commands.keys()):
        raise ValueError(f"there are commands named {', '.join(taken)} already: choose other names")
    COMMANDS.update(commands)


def buttons(context: PageContext, names: Sequence[str], fields: Fields) -> list[Ask]:
    """Return the buttons for those of the named commands that the user may run."""
    return [COMMANDS[name].ask(fields) for name in names if context.may(COMMANDS[name].role)]


def order_of(fields: Fields) -> Command:
    """Return the command that a button submitted. Raises NotFound."""
    name = fields.get("order", "")
    if name not in COMMANDS:
        raise NotFound(f"there is no admin command {name[:60]!r}")
    return COMMANDS[name]


def is_sure(ask: Ask, fields: Fields) -> bool:
    """Return True if the user has given any required confirmation, including the typed number."""
    if not ask.question:
        return True
    typed = "".join(filter(str.isdecimal, fields.get("typed", "")))
    return fields.get("sure") == "yes" and (not ask.typed or typed == ask.typed)
