"""A job's page: a summary, its error or the reason for its state, and its steps, runs and output."""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.commands.reschedule import can_run_now
from callboard.core.commands.retry_now import waits_to_retry
from callboard.core.durable.published import newest_values
from callboard.core.durable.restarts import lineage_of
from callboard.core.durable.sleepers import due_ms_of, is_asleep
from callboard.core.error_record import read_error
from callboard.core.errors import InvalidArgument, NotFound
from callboard.core.execution import output
from callboard.core.leader.holds import is_hold
from callboard.core.lifecycle import FINISHED, Event
from callboard.core.monitoring.causes import fold_frames
from callboard.core.monitoring.changes import DEPLOY, LEADER, is_setting, words_of
from callboard.core.monitoring.forecast import ends_ms
from callboard.core.monitoring.job_waits import (
    attempts_begun,
    describe_duration,
    is_unstarted,
    run_waits,
    waiting_since_ms,
)
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.previews import MASK, is_secret, preview
from callboard.core.monitoring.search import typed
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.scheduling.replacements import with_key
from callboard.core.storage.history import has_slept, may_have_run
from callboard.core.storage.ids import flow_of, is_member
from callboard.core.storage.key_lists import serial_key, tenant_and_keys
from callboard.core.storage.unique_keys import bare_key
from callboard.core.text.printable import span, truncated
from callboard.monitoring.why import reason_of
from callboard.reads.inboxes import read_inbox
from callboard.reads.jobs import option_texts, progress_text, shown_body, shown_result, view_of
from callboard.reads.sleepers import sleeper_of
from callboard.reads.steps import read_run
from callboard.reads.workflows import is_flow
from callboard.web import approvals, edit_job, family, waits
from callboard.web.axis import changes_since, kind_of, link_to
from callboard.web.commands import Ask, buttons
from callboard.web.job_commands import job_version
from callboard.web.job_texts import CALL_MAX, attempts_text, value_text
from callboard.web.page_context import PageContext, node_events
from callboard.web.redaction import HIDDEN
from callboard.web.waterfall import ErrorRow, waterfall

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import JobRecord, RunRecord

EVENTS_MAX: Final = 200
ARGUMENTS_MAX: Final = 20_000
"""The maximum characters shown of all arguments, and likewise of the result."""
TITLE_MAX: Final = 160
"""The maximum characters of arguments below the name, so that the reason stays in view."""
ENTRIES_MAX: Final = 200
"""The maximum number of arguments shown, and likewise of questions."""
EDITING_S: Final = 3_600.0
"""The refresh interval of a page with a form, long enough not to disturb editing."""
_CHANGES_MAX: Final = 5
_ENDS: Final = {
    Event.RETRY: ("failed, tried again", "failed"),
    Event.FAIL: ("failed permanently", "failed"),
    Event.FAIL_TO_HOOK: ("failed permanently", "failed"),
    Event.SNOOZE: ("asked to run later", "delayed"),
    Event.LOSE: ("its node was lost", "failed"),
    Event.DOUBT: ("its node was lost, perhaps before it began", "failed"),
    Event.LOSE_ONCE: ("its node was lost, and it runs once at most", "failed"),
    Event.QUARANTINE: ("its node was lost for the last time", "failed"),
    Event.CANCEL: ("cancelled", "cancelled"),
    Event.RELEASE: ("released before it began", "delayed"),
    Event.WITHDRAW: ("withdrawn before it began", "delayed"),
    Event.SET_ASIDE: ("not defined there", "delayed"),
    Event.OPERATOR_RETRY: ("retried by an operator", "delayed"),
    Event.SLEEP: ("ran until it had to sleep or wait; no attempt was used", "delayed"),
}


class JobOutput(NamedTuple):
    """A line of output on the page.

    Attributes:
        kind: A stream's name, `attempt` for the start of an attempt, or `order` for an admin command.
    """

    when: str
    text: str
    kind: str


def output_of(context: PageContext, job_id: str) -> dict[str, Any]:
    """Return the template's variables for the job's output and admin commands."""
    events = context.reads.get(("events", job_id), lambda: node_events(context, job=job_id, last=EVENTS_MAX))
    commands = [
        JobOutput(context.exactly(at_ms), f"{event.get('by', '')}: {event.get('command', '')}", "order")
        for at_ms, event in events
        if event["event"] == "order.given"
    ]
    if not context.person.sees:
        return {"commands": commands, "printed": [], "not_printed": ""}
    kept = context.read(output.read, job_id)
    lines = kept.lines or [  # fallback for nodes that do not store output
        line for at_ms, event in events for line in output.lines_of(at_ms, 1, event["event"], event)
    ]
    missing = f"{kept.earlier:,} earlier line{'s are' if kept.earlier > 1 else ' is'} not kept." if kept.earlier else ""
    return {
        "commands": commands,
        "printed": _lines(context, lines),
        "not_printed": f"Stored output can't be read: {kept.unreadable}." if kept.unreadable else missing,
    }


def _lines(context: PageContext, lines: Sequence[output.Line]) -> list[JobOutput]:
    found: list[JobOutput] = []
    attempt = 1 if all(line.attempt == 1 for line in lines) else 0
    for line in lines:
        if line.attempt != attempt:
            attempt = line.attempt
            found.append(JobOutput("", f"Attempt {attempt:,}", "attempt"))
        found.append(JobOutput(context.exactly(line.at_ms), context.masks.text(line.text), line.stream))
    return found


class Run(NamedTuple):
    """A past, current or upcoming run of the job, or an event between two runs. `mark` is a state's CSS class."""

    at_ms: int | None
    outcome: str
    mark: str = ""
    name: str = ""
    waited: str = ""
    took: str = ""
    href: str = ""


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises NotFound."""
    job_id = context.query.get("id", "")
    found = context.read(find_job, job_id)
    if found is None:
        raise NotFound(f"no job has the id {job_id[:200]!r}; it may have been purged, forgotten or pruned")
    unique = context.reads.get(("unique", job_id), lambda: with_key(context.client.store, found).unique)
    record = context.shown(found._replace(unique=unique))
    error = read_error(record.error)
    run = context.reads.get(("run", job_id), lambda: read_run(context.client.store, found))
    history = run.history
    inbox = context.reads.get(("inbox", job_id), lambda: read_inbox(context.client.store, found))
    return {
        "title": record.name,
        "job": context.line(record, limit=TITLE_MAX),
        "queue": record.queue,
        "flow": flow_of(job_id) if is_member(job_id) or is_flow(record) else "",
        "sentence": describe_state(context, record),
        "attempt": _attempt(record),
        "dates": _dates(context, record),
        **_buttons(context, found),
        "relatives": family.relatives(context, found),
        "children": family.child_rows(context, job_id),
        "runs": _with_changes(context, record, _runs(context, record)),
        "error": error,
        "frames": fold_frames(error.traceback),
        "earlier_errors": _earlier_errors(context, context.masks.masked(found)),
        "facts": [*_facts(record), *_usage(context, record)],
        "waterfall": waterfall(context, record, run),
        "left_out": history.left_out,
        "job_warnings": [one.message if context.person.sees else f"{one.code}: {HIDDEN}" for one in history.warnings],
        "arguments": _arguments(context, record),
        **output_of(context, job_id),
        **_editing(context, found),
        "stream": context.reads.get(
            ("stream", job_id), lambda: context.kept.stream_tail(job_id).read(context.client.store, context.masks)
        )
        if context.person.sees
        else None,
        "inbox": inbox,
        "messages": [
            value_text(preview(one, CALL_MAX, context.person.masks), CALL_MAX)
            for one in inbox.messages
            if context.person.sees
        ],
        "published": _published(context, job_id),
        "entity": [(key, context.to.page("entity", key=key))] if (key := serial_key(record.key_spec)) else [],
        "job_keys": [(key, context.to.page("work", key=key)) for key in tenant_and_keys(record.key_spec)[1]],
        "tags": [(tag, context.to.page("jobs", q=typed("tag", tag))) for tag in view_of(record).tags],
    }


def _attempt(record: JobRecord) -> str:
    """Describe the job's attempts. An operator's retry resets their count, and a run that ends in a wait uses none."""
    if attempts_begun(record):
        return attempts_text(record)
    if any(run.end == Event.OPERATOR_RETRY.value for run in record.history):
        return "none since its retry"
    if may_have_run(record.history):
        return "none used up"
    return "none" if record.state in FINISHED else "none yet"


def _earlier_errors(context: PageContext, record: JobRecord) -> list[tuple[int, ErrorRow]]:
    """Return the errors of past runs with their end times, newest first, without the job's current error."""
    runs = enumerate((run for run in record.history if run.assigned_ms), 1)
    failed = [(number, run) for number, run in runs if run.error is not None and not is_hold(run)]
    if failed and failed[-1][1].error == record.error:
        failed.pop()
    rows: list[tuple[int, ErrorRow]] = []
    for number, run in reversed(failed):
        error = read_error(run.error)
        message, traceback = (error.message, error.traceback) if context.person.sees else (HIDDEN, "")
        remark = f"{context.exactly(run.ended_ms)} on {run.node}"
        rows.append((run.ended_ms, ErrorRow(f"Run {number}: {error.kind}", remark, message, fold_frames(traceback))))
    return rows


def _arguments(context: PageContext, record: JobRecord) -> list[tuple[str, str]]:
    """Return each argument's name and text. Long values share the available space."""
    arguments = shown_body(record)[0] if context.person.sees else {}
    texts = [(name, value_text(value, ARGUMENTS_MAX + 1)) for name, value in islice(arguments.items(), ENTRIES_MAX)]
    most = max(CALL_MAX, ARGUMENTS_MAX // max(1, sum(len(text) > CALL_MAX for _, text in texts)))
    left_out = [("…", f"{len(arguments) - len(texts):,} more")] if len(arguments) > len(texts) else []
    return [*((name, truncated(text, most)) for name, text in texts), *left_out]


def _published(context: PageContext, job_id: str) -> tuple[list[tuple[str, str]], str]:
    """Return the name and text of the newest published values, and what is left out. Names may be data, too."""
    if not context.person.sees:
        return [], ""
    values, left_out = context.read(newest_values, job_id)
    masks, most = context.person.masks, ARGUMENTS_MAX // max(1, len(values))
    return [
        (name, MASK if is_secret(name, masks) else value_text(preview(value, most, masks), ARGUMENTS_MAX))
        for name, value in values.items()
    ], left_out


def _editing(context: PageContext, job: JobRecord) -> dict[str, Any]:
    """Return the edit link or the edit form."""
    why_not = edit_job.refusal(context, job)
    if "edit" not in context.query:
        return {"edit": "" if why_not else context.to.page("job", id=job.id, edit="yes"), "form": None}
    if why_not:
        raise InvalidArgument(why_not)
    ask = edit_job.ask({"job": job.id, "drawn": str(context.now.now_ms)})
    ask = ask.carrying(shown=edit_job.version_of(job, context.read(lineage_of, job.id).fork))
    return {"edit": "", "form": (ask, edit_job.arguments_of(context, job)), "every": EDITING_S}


def describe_state(context: PageContext, record: JobRecord) -> str:
    """Explain the job's state, without CLI hints: the page has buttons instead."""
    if record.state in FINISHED and record.finished_ms is not None:
        ago = f"{context.now.age(record.finished_ms)} ago"
        error = read_error(record.error).kind
        if (remedy := family.remedy_for(context, record)).is_refused:
            return (
                f"It was refused {ago}, and nothing is undone yet. Fix or roll back the code and retry it, or "
                "cancel it to undo it."
            )
        if remedy.held_key:
            return (
                f"It failed permanently {ago}, and holds the later jobs of serial key {remedy.held_key}. Retry it, or "
                "cancel it to let those go on."
            )
        return {JobState.COMPLETED: f"It completed {ago}.", JobState.CANCELLED: f"It was cancelled {ago}."}.get(
            record.state, f"It failed permanently {ago}{f' with {error}' if error else ''}."
        )
    text = context.reads.get(
        ("why", record.id, context.person.sees),
        lambda: reason_of(context.client, record, context.now.history, hints=False),
    ).sentence
    return f"{text[:1].upper()}{text[1:]}{'' if text.endswith('?') else '.'}"


def _buttons(context: PageContext, record: JobRecord) -> dict[str, Any]:
    """Return the buttons beside the heading; several events get a row each instead."""
    asleep = context.reads.get(("asleep", record.id), lambda: sleeper_of(context.client.store, record))
    forms = [] if record.state in FINISHED else approvals.forms_under(context, record.id, "job")
    rows = (
        []
        if asleep is None
        else [
            waits.question(context, asleep, name, "It")
            for name in asleep.asks(context.now.now_ms)[:ENTRIES_MAX]
            if all(one.event != name for one in forms)
        ]
    )
    single = rows.pop().actions if len(rows) == 1 else ()
    return {"actions": [*single, *_actions(context, record)], "questions": rows, "approvals": forms}


def _actions(context: PageContext, record: JobRecord) -> list[Ask]:
    names: tuple[str, ...] = (
        ("forget",) if record.state is JobState.FAILED else () if record.state in FINISHED else ("cancel",)
    )
    if (remedy := family.remedy_for(context, record)).is_refused or remedy.held_key:
        names = ("cancel", *names)
    fields = {"job": record.id, "shown": job_version(record)}
    retry = family.retry_buttons(context, record) if record.state is JobState.FAILED else []
    if record.token is not None and waits_to_retry(record):
        names, fields = ("retry-now", *names), {**fields, "epoch": str(record.token[0]), "seq": str(record.token[1])}
    elif can_run_now(record, context.now.now_ms):
        names = ("run-now", *names)
    return [*retry, *buttons(context, names, fields)]


def _dates(context: PageContext, record: JobRecord) -> list[tuple[str, str, str]]:
    """Return the label, time and distance from now of each date in the summary."""
    now_ms, due_ms = context.now.now_ms, _due_ms(context, record)
    dates = [
        ("Pushed", record.pushed_ms),
        ("Wakes by" if is_asleep(record) else "Due", due_ms),
        ("Started", record.started_ms if record.state is JobState.RUNNING else None),
        (record.state.name.capitalize(), record.finished_ms),
        ("Expires", None if record.state in FINISHED else record.expires_ms),
    ]
    return [
        (label, context.exactly(ms), f"in {span(ms - now_ms)}" if ms > now_ms else f"{context.now.age(ms)} ago")
        for label, ms in dates
        if ms is not None
    ]


def _due_ms(context: PageContext, record: JobRecord) -> int | None:
    """Return the time that a job waits for, or None."""
    if can_run_now(record, context.now.now_ms):
        return record.position
    return due_ms_of(record) if is_asleep(record) else None


def _runs(context: PageContext, record: JobRecord) -> list[Run]:
    """Return the past runs, followed by the current or next one."""
    found: list[Run] = []
    number = 0
    waited = {one.token: "unknown" if one.waited_ms is None else span(one.waited_ms) for one in run_waits(record)}
    so_far = context.now.age(waiting_since_ms(record, context.now.now_ms))
    for run in record.history:
        number += bool(run.assigned_ms)
        own_wait = waited.get(run.token, "") if run.assigned_ms else ""  # an operator's retry repeats the token
        found.append(_past_run(run, number)._replace(waited=own_wait))
    name = f"{number + 1} on {record.node}"
    if is_unstarted(record):
        found.append(Run(None, "waits on the node", "assigned", name, so_far))
    elif record.token is not None and all(run.token != record.token for run in record.history):
        found.append(_last_run(context, record)._replace(name=name, waited=waited.get(record.token, so_far)))
    elif record.finished_ms is None:
        due_ms = _due_ms(context, record)
        text = "when it is woken" if is_asleep(record) else "waits" if due_ms is None else f"due {context.when(due_ms)}"
        found.append(Run(None, text, "waiting", str(number + 1), so_far))
    return found or [Run(None, "it waited until its end", "cancelled", "None")]


def _past_run(run: RunRecord, number: int) -> Run:
    words, mark = next((wording for event, wording in _ENDS.items() if event.value == run.end), (run.end, "delayed"))
    if is_hold(run):
        words = "held before it began; no attempt was used"
    elif run.error is not None and run.end == Event.RELEASE.value:
        words = "its node stopped; no attempt was used"
    elif run.error is not None:
        words = f"{words}: {read_error(run.error).kind}"
    has_run = run.assigned_ms and may_have_run([run])
    took = describe_duration(run.taken_ms, run.started_ms, run.ended_ms) if has_run else ""
    name = f"{number} on {run.node}" if run.assigned_ms else ""
    return Run(run.started_ms or run.ended_ms, words, mark, name, took=took)


def _last_run(context: PageContext, record: JobRecord) -> Run:
    """Return the run that is in progress, or that completed the job."""
    state, until_ms = record.state.name.lower(), record.finished_ms or context.now.now_ms
    begun_ms = record.started_ms or until_ms
    # After a sleep the fraction is the work of several runs, and says nothing about this one's pace.
    fraction = record.progress.fraction if record.progress and not has_slept(record.history) else None
    text = record.progress.message if record.progress and record.progress.message else state
    if record.state is JobState.RUNNING and (done_ms := ends_ms(begun_ms, until_ms, fraction)) is not None:
        text += f"; done about {context.when(done_ms)}"
    has_run = record.started_ms is not None or record.state is JobState.COMPLETED
    took = describe_duration(record.taken_ms, record.started_ms, until_ms) if has_run else ""
    return Run(begun_ms, text, state, took=took)


def _with_changes(context: PageContext, record: JobRecord, runs: Sequence[Run]) -> list[Run]:
    """Put the latest deploys, new leaders and settings of the job's queue or keys between its runs."""
    until_ms = record.finished_ms or context.now.now_ms
    subjects = {record.queue, *tenant_and_keys(record.key_spec)[1]}
    changes = sorted(
        Run(
            one.at_ms, words_of(one).text, name=kind_of(one).capitalize(), href=link_to(context, one.at_ms // MINUTE_MS)
        )
        for one in changes_since(context, record.pushed_ms).changes
        if (one.what in {DEPLOY, LEADER} or (one.about in subjects and is_setting(one)))
        and record.pushed_ms <= one.at_ms <= until_ms
    )
    return sorted([*runs, *changes[-_CHANGES_MAX:]], key=lambda run: (run.at_ms is None, run.at_ms or 0))


def _usage(context: PageContext, record: JobRecord) -> list[tuple[str, str]]:
    """Return the process of each run for which it is known, numbered as in `_runs`."""
    known = {one.token: one for one in context.read(output.read, record.id).usage}
    tokens = dict.fromkeys([*(run.token for run in record.history if run.assigned_ms), record.token])
    return [
        (f"Run {number}", known[token].describe())
        for number, token in enumerate(tokens, 1)
        if token is not None and token in known
    ]


def _facts(record: JobRecord) -> list[tuple[str, str]]:
    view = view_of(record)
    links = {"tags", "keys", "serial"}
    facts = [(name.capitalize(), text) for name, text in option_texts(record).items() if name not in links]
    facts.append(("Priority", f"{view.priority}"))
    if view.losses:
        facts.append(("Lost runs", f"{view.losses:,}"))
    if view.progress is not None:
        facts.append(("Progress", progress_text(view)))
    if record.unique is not None:
        facts.append(("Unique key", bare_key(record.unique)))
    if (result := shown_result(view)) is not None:
        facts.append(("Returned", value_text(result, ARGUMENTS_MAX)))
    return [*facts, *((f"Header {name}", value) for name, value in view.headers.items())]
