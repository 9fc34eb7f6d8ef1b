"""Steps, sleeps, runs and events in `callboard job`."""

from __future__ import annotations

from textwrap import indent
from typing import TYPE_CHECKING, Any, Final

from callboard.cli.masking import masks
from callboard.cli.output import echo, echo_verbatim, instant, moment
from callboard.core.monitoring.history import describe_entry
from callboard.core.monitoring.step_views import PREVIEW_MAX, describe_tokens
from callboard.core.text.printable import first_line, json_text, printable, printable_lines, span, truncated
from callboard.reads.approvals import summary_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.monitoring.history import Entry
    from callboard.core.monitoring.step_views import StepError, StepView
    from callboard.core.records import JobRecord
    from callboard.reads.steps import RunView

_VALUE_MAX: Final = 200
"""The maximum characters of a value that are shown. --json gives the whole value."""


def echo_history(run: RunView, job: JobRecord, *, traceback: bool) -> None:
    """Print a line for each history entry, and each step's record below its last one."""
    history, views = run.history, run.views
    last = {entry.name: entry for entry in history.entries if entry.what not in {"event", "sleep"}}
    answered = {entry.name for entry in history.entries if entry.what == "event" and entry.state in {"came", "missed"}}
    if history.entries or history.left_out or history.warnings:
        echo()
    for entry in history.entries:
        without_time = "at an unknown time" if entry.state == "done" else ""
        when = without_time if entry.at_ms is None else moment(entry.at_ms)
        value = json_text(masks().value(entry.value)) if entry.has_value else ""
        more = entry.child or truncated(value, _VALUE_MAX)
        more = first_line(masks().text(entry.error[1]), _VALUE_MAX) if entry.error else more
        is_answered = entry.what == "event" and entry.name in answered
        text = describe_entry(entry, job, instant(entry.until_ms), is_answered=is_answered)
        text += f": {more}" if more else ""
        echo_verbatim(printable(f"{when:<24}  {entry.what:<5}  {entry.name}  {text}"))
        question = summary_of(*entry.prompt, masks().patterns) if entry.prompt and entry.state == "awaited" else ""
        for label, line in (("question", question), ("sent by", entry.reply.by), ("reason", entry.reply.reason)):
            if line:
                echo_verbatim(printable(f"{'':33}{label}: {line}"))
        if last.get(entry.name) is entry and entry.name in views:
            for line in _record_lines(job.name, views[entry.name], traceback=traceback):
                echo_verbatim(indent(line, " " * 33))
    if any(run.tokens):
        echo(f"in all: {describe_tokens(*run.tokens)}")
    for sentence in history.left_out:
        echo(printable(f"note: {sentence}"))
    for warning in history.warnings:
        echo(printable(f"warning: {warning.message}"))


def _record_lines(job: str, view: StepView, *, traceback: bool) -> Iterator[str]:
    if view.arguments:
        yield f"arguments: {json_text(masks().value(view.arguments))}"
    for error in _masked_errors(view):
        yield printable(f"attempt {error.attempt}: {error.kind}: {first_line(error.message, _VALUE_MAX)}")
        if traceback and error.traceback:
            yield printable_lines(error.traceback.rstrip())
    parts = [
        "" if view.duration_s is None else f"took {span(view.duration_s * 1000)}",
        view.model,
        describe_tokens(view.input_tokens, view.output_tokens),
        f"returned {json_text(masks().step_result(job, view, _VALUE_MAX))}" if view.done else "",
    ]
    if any(parts):
        yield printable("; ".join(filter(None, parts)))


def record_dict(job: str, view: StepView) -> dict[str, Any]:
    """Convert the record of a step, in a durable function of this name, to plain data for JSON."""
    names = (
        "kind",
        "label",
        "started_ms",
        "finished_ms",
        "duration_s",
        "child",
        "model",
        "input_tokens",
        "output_tokens",
        "large_result_bytes",
        "question",
        "answered_by",
        "reason",
    )
    return {
        **{name: getattr(view, name) for name in names},
        "arguments": masks().value(view.arguments),
        "result": masks().step_result(job, view, PREVIEW_MAX),
        "errors": [error._asdict() for error in _masked_errors(view)],
    }


def _masked_errors(view: StepView) -> list[StepError]:
    text = masks().text
    return [one._replace(message=text(one.message), traceback=text(one.traceback)) for one in view.errors]


def to_dict(run: RunView) -> dict[str, Any]:
    """Convert a history to plain data for JSON."""
    history, (input_tokens, output_tokens) = run.history, run.tokens
    return {
        "history": [_entry_dict(entry) for entry in history.entries],
        "left_out": list(history.left_out),
        "warnings": [warning._asdict() for warning in history.warnings],
        "input_tokens": input_tokens,
        "output_tokens": output_tokens,
    }


def _entry_dict(entry: Entry) -> dict[str, Any]:
    kind, error = entry.error or (None, None)
    return {
        "at_ms": entry.at_ms,
        "at": None if entry.at_ms is None else moment(entry.at_ms),
        "what": entry.what,
        "name": entry.name,
        "state": entry.state,
        "until_ms": entry.until_ms,
        "run_id": entry.child or None,
        "value": masks().value(entry.value),
        "failed_attempts": entry.attempts,
        "error_kind": kind,
        "error": error and masks().text(error),
        "winner": entry.winner or None,
        "by": entry.reply.by or None,
        "reason": entry.reply.reason or None,
    }
