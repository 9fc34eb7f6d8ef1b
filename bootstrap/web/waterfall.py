"""The waterfall of a job's page: a row for each step, wait, child and compensation."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from zlib import crc32

from callboard.core.durable.attempt_records import CANCELLED
from callboard.core.monitoring.causes import fold_frames
from callboard.core.monitoring.history import describe_entry
from callboard.core.monitoring.previews import CUT, preview
from callboard.core.monitoring.search import typed
from callboard.core.monitoring.step_views import PREVIEW_MAX, describe_tokens
from callboard.core.monitoring.time_axis import Span, time_axis
from callboard.core.text.printable import count, first_line, json_text, printable_lines, span
from callboard.web import charts
from callboard.web.filters import search_for
from callboard.web.job_texts import arguments_text
from callboard.web.redaction import HIDDEN
from callboard.web.restarts import restart_links

if TYPE_CHECKING:
    from collections.abc import Sequence

    from markupsafe import Markup

    from callboard.core.monitoring.causes import TracePart
    from callboard.core.monitoring.step_views import HistoryStep, StepError, StepView
    from callboard.core.records import JobRecord
    from callboard.reads.steps import RunView
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 200
_VALUE_MAX: Final = 1_500
_ERRORS_MAX: Final = 5
"""The limits of each row but the one that the URL names."""
_LINE_MAX: Final = 120
_LARGE_MAX_BYTES: Final = 1 << 20
_NEARBY_PAGES: Final = 5
_MARKS: Final = {"done": "completed", "failed": "failed", "open": "running", "waits": "delayed"}
_APPROVAL: Final = re.compile(r"^(approve .+) [0-9a-f]{12}( answered)?$")


class ErrorRow(NamedTuple):
    """A failed attempt."""

    title: str
    remark: str
    message: str
    frames: list[TracePart]


class StepRow(NamedTuple):
    """A step, redacted for the user.

    Attributes:
        call: Its arguments on one line.
        values: The titles and texts of its arguments and result.
        links: Labels and URLs.
    """

    anchor: str
    is_open: bool
    mark: str
    kind: str
    label: str
    call: str
    summary: str
    usage: str
    took: str
    lane: Markup
    facts: list[tuple[str, str]]
    values: list[tuple[str, str]]
    errors: list[ErrorRow]
    links: list[tuple[str, str]]


class Waterfall(NamedTuple):
    """One page of a job's steps. `pages` has a label, a URL, and whether that page is shown."""

    rows: list[StepRow]
    totals: str
    pages: list[tuple[str, str, bool]]
    start: str
    end: str
    is_shortened: bool


def waterfall(context: PageContext, job: JobRecord, run: RunView) -> Waterfall:
    """Return the rows that the URL asks for: by default, those around a failed job's last failure, or the newest."""
    steps = [
        step
        for is_call, group in groupby(run.steps, key=lambda step: step.entry.what == "step")
        for step in (sorted(group, key=_first_start_ms) if is_call else group)
    ]
    shown, pages = _page(context, job, steps)
    bars = [_bars(step, job.finished_ms or context.now.now_ms, context.now.now_ms) for step in shown]
    at, is_shortened = time_axis([one for row in bars for one, _ in row])
    rows = [
        _row(
            context, job, step, charts.lane(charts.Stretch(at[one.start_ms], at[one.end_ms], kind) for one, kind in row)
        )
        for step, row in zip(shown, bars, strict=True)
    ]
    failures = sum(len(view.errors) for view, _ in steps)
    totals = [
        f"{len(steps):,} in all",
        count(failures, "failed attempt") if failures else "",
        describe_tokens(*run.tokens),
    ]
    return Waterfall(
        rows,
        " · ".join(filter(None, totals)),
        pages,
        _time(context, min(at, default=None)),
        _time(context, max(at, default=None)),
        is_shortened,
    )


def _first_start_ms(step: HistoryStep) -> int:
    view = step.view
    return (view.errors[0].started_ms if view.errors else None) or view.started_ms or view.finished_ms or 0


def _page(
    context: PageContext, job: JobRecord, steps: Sequence[HistoryStep]
) -> tuple[Sequence[HistoryStep], list[tuple[str, str, bool]]]:
    if len(steps) <= ROWS_MAX:
        return steps, []
    failed, asked = [step for step in steps if step.view.errors], context.query.get("rows", "")
    named = [at for at, (view, _) in enumerate(steps) if view.name == context.query.get("step")]
    fatal = [at for at, (_, entry) in enumerate(steps) if entry.state == "failed"]
    firsts = {str(first + 1): first for first in range(0, len(steps), ROWS_MAX)}
    chosen = firsts.get(asked, (named or fatal or [len(steps) - 1])[-1] // ROWS_MAX * ROWS_MAX)
    only_failed = asked == "errors" and bool(failed)
    pages = [
        (f"{first + 1:,} to {min(first + ROWS_MAX, len(steps)):,}", rows, first == chosen and not only_failed)
        for rows, first in firsts.items()
        if abs(first - chosen) <= _NEARBY_PAGES * ROWS_MAX or not 0 < first < len(steps) - ROWS_MAX
    ]
    if failed:
        shown = f"The last {ROWS_MAX}" if len(failed) > ROWS_MAX else str(len(failed))
        pages.append((f"{shown} with errors", "errors", only_failed))
    return (
        failed[-ROWS_MAX:] if only_failed else steps[chosen : chosen + ROWS_MAX],
        [(label, f"{context.to.page('job', id=job.id, rows=rows)}#steps", here) for label, rows, here in pages],
    )


def _bars(step: HistoryStep, job_end_ms: int, now_ms: int) -> list[tuple[Span, str]]:
    """Return a row's intervals, each with its CSS class."""
    view, entry = step
    if (start_ms := view.started_ms or view.finished_ms) is None:
        return []
    end_ms = max(start_ms, view.finished_ms or {"waits": start_ms, "open": now_ms}.get(view.state, job_end_ms))
    if entry.what != "step":
        kind = "bad" if view.errors else "hope" if view.state == "open" else "ran" if view.child else "idle"
        return [(Span(start_ms, end_ms, is_work=False), kind)]
    bars = [
        (Span(one.started_ms, one.finished_ms, is_work=True), "lost" if one.kind == CANCELLED else "bad")
        for one in view.errors[-ROWS_MAX:]
        if one.started_ms and one.finished_ms
    ]
    pauses = [(Span(first.start_ms, end_ms, is_work=False), "waits") for first, _ in bars[:1]]
    if not _has_raised(step):
        bars.append((Span(start_ms, end_ms, is_work=True), "ran"))
    return [*pauses, *bars]


def _has_raised(step: HistoryStep) -> bool:
    """Return True if its last attempt raised. A tool is done all the same if its library answers the model for it."""
    view, entry = step
    return bool(view.errors) and (not view.done or view.errors[-1].attempt > entry.attempts)


def _row(context: PageContext, job: JobRecord, step: HistoryStep, lane: Markup) -> StepRow:
    (view, entry), sees = step, context.person.sees
    anchor = f"step-{crc32(f'{entry.what} {view.name}'.encode(errors='replace')):08x}"
    is_open = context.query.get("step") == view.name
    arguments = preview(view.arguments, PREVIEW_MAX, context.person.masks) if view.arguments and sees else {}
    values = [("Arguments", _text(arguments) if sees else HIDDEN)] if view.arguments else []
    until = context.when(entry.until_ms) if entry.until_ms else ""
    summary, result = describe_entry(entry, job, until), None
    if entry.has_value or entry.state == "done":
        result = _result(context, job, view, is_whole=is_open) if sees else HIDDEN
        values.append(("Result", _text(result)))
    if has_raised := _has_raised(step):
        summary = f"raised {view.errors[-1].kind}" if view.done else summary
        summary += f": {first_line(context.masks.text(view.errors[-1].message), 2 * _LINE_MAX) if sees else HIDDEN}"
    elif result is not None:
        summary += f": {first_line(json_text(result), _LINE_MAX) if sees else HIDDEN}"
    errors = view.errors if is_open else view.errors[-_ERRORS_MAX:]
    is_cut = len(errors) < len(view.errors) or view.large_result_bytes or any(CUT in text for _, text in values[-1:])
    links = [
        (
            "Show more" if is_cut and not is_open else "Link to this step",
            f"{context.to.page('job', id=job.id, step=view.name)}#{anchor}",
        )
    ]
    if view.child:
        to_child = context.to.flow if entry.what == "run" else context.to.job
        links.insert(0, (f"Open the {view.kind}", to_child(view.child)))
    if entry.what != "undo" and (search := search_for(typed("name", job.name), "step", view.name)):
        links.append(("This step in other runs", context.to.page("jobs", q=search)))
    if view.state != "waits" and entry.what != "undo":
        links += restart_links(context, job, view.name)
    label = _APPROVAL.sub(r"\1\2", view.label)
    usage = " · ".join(filter(None, (view.model, describe_tokens(view.input_tokens, view.output_tokens))))
    facts = [
        ("Name", "" if label == view.name else view.name),
        ("Started", _time(context, view.started_ms)),
        ("Ended", _time(context, view.finished_ms)),
        ("Sent by", view.answered_by),
        *(
            (name, text if sees else HIDDEN)
            for name, text in (("Question", view.question), ("Reason", view.reason))
            if text
        ),
    ]
    summary += f", from {view.answered_by}" if view.answered_by and view.question else ""
    return StepRow(
        anchor,
        is_open,
        _MARKS["failed" if has_raised else view.state],
        view.kind,
        label,
        arguments_text(arguments, _LINE_MAX),
        summary,
        usage,
        _took(view.started_ms, view.finished_ms),
        lane,
        [fact for fact in facts if fact[1]],
        values,
        [_error_row(context, error) for error in reversed(errors)],
        links,
    )


def _result(context: PageContext, job: JobRecord, view: StepView, *, is_whole: bool) -> Any:
    if is_whole and (view.large_result_bytes or 0) <= _LARGE_MAX_BYTES:
        view = replace(view, large_result_bytes=None)
    return context.masks.step_result(job.name, view, PREVIEW_MAX if is_whole else _VALUE_MAX)


def _error_row(context: PageContext, error: StepError) -> ErrorRow:
    took = _took(error.started_ms, error.finished_ms)
    remark = took and f"{_time(context, error.started_ms)}, took {took}"
    message, traceback = (
        map(context.masks.text, (error.message, error.traceback)) if context.person.sees else (HIDDEN, "")
    )
    return ErrorRow(f"Attempt {error.attempt:,}: {error.kind}", remark, message, fold_frames(traceback))


def _text(value: object) -> str:
    if isinstance(value, str):
        return printable_lines(value)
    return line if len(line := json_text(value)) <= _LINE_MAX else json_text(value, indent=2)


def _time(context: PageContext, at_ms: int | None) -> str:
    return "" if at_ms is None else context.exactly(at_ms)


def _took(start_ms: int | None, end_ms: int | None) -> str:
    if start_ms is None or end_ms is None:
        return ""
    return span(end_ms - start_ms) if end_ms > start_ms else "<1 ms"
