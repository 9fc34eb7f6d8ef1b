"""Jobs as programs see them: one by its id, or a page of those that match."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import Body, read_body
from callboard.core.checks import did_you_mean, whole
from callboard.core.codec import DEPTH_MAX, is_deep
from callboard.core.errorrecord import decode_error
from callboard.core.errors import CodecError, InvalidArgument, Unsealed
from callboard.core.records import ErrorRecord, JobState
from callboard.core.running.result import decode_result, is_lost, reference_in
from callboard.core.storing.storeclock import instant
from callboard.core.watching.asleep import due_ms_of

if TYPE_CHECKING:
    from datetime import datetime

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

LIMIT_MAX: Final = 1_000
"""Limit of jobs in one page."""
LOOKED_AT_MAX: Final = 10_000
"""Jobs that one call looks at for a name or a tag, which no store has an index for."""
_PART: Final = 200  # jobs in one read: each may carry a megabyte
STATES: Final = {state.name.lower(): state for state in JobState if state is not JobState.FORGOTTEN}


@dataclass(frozen=True, slots=True)
class JobView:
    """A job as it was when it was asked for.

    Attributes:
        state: waiting (for other jobs, or a limit), delayed, ready, assigned, running, completed, cancelled or failed.
        arguments: as plain data; empty where they can't be read.
        attempts, losses: how often it was tried, and how often its node died under it.
        progress: what it last said: a fraction from 0.0 to 1.0 or None, and a message.
        error_kind, error, traceback: of its last attempt that failed; empty where none did.
        result: what it returned, as plain data, as long as that is kept; None where it returned None, where nothing is
            kept or readable, and where it is large.
        due_at: the earliest instant at which it may start; None where it waits for something else than time.
        started_at, finished_at: of its last run; None before.
        node: the one that has it, or had it last.
        large_result_bytes: the size of a result beyond 64 KiB, which `Queue.result` reads; else None.
    """

    id: str
    name: str
    queue: str
    state: str
    arguments: dict[str, Any]
    headers: dict[str, str]
    tags: tuple[str, ...]
    priority: int
    attempts: int
    losses: int
    max_attempts: int | None
    progress: tuple[float | None, str] | None
    error_kind: str
    error: str
    traceback: str
    result: Any
    pushed_at: datetime
    due_at: datetime | None
    started_at: datetime | None
    finished_at: datetime | None
    node: str | None
    large_result_bytes: int | None = None


class JobPage(list[JobView]):
    """Jobs, those that were pushed last first.

    Attributes:
        next: what to give as `before` for the next page; None where there is none.
    """

    next: str | None = None


def page_of(store: JobStore, *, state: str | None, queue: str | None, name: str | None, tag: str | None, limit: int,
            before: str | None) -> JobPage:
    """See `Queue.jobs`."""
    page = JobPage()
    records, page.next = find(store, state=state, queue=queue, name=name, tag=tag, limit=limit, before=before)
    page.extend(view_of(record) for record in records)
    return page


def find(store: JobStore, *, state: str | None, queue: str | None, name: str | None, tag: str | None, limit: int,
         before: str | None) -> tuple[list[JobRecord], str | None]:
    """The records behind a page, and the id to go on from."""
    states = _states(state)
    number = whole(limit, "limit", 1, LIMIT_MAX)
    found: list[JobRecord] = []
    looked_at = 0
    while True:
        part = min(_PART, number - len(found)) if name is None and tag is None else _PART
        seen = {record.id: record for one in states for record in store.jobs(one, queue, part, before)}
        newest = sorted(seen.values(), key=lambda record: record.ref, reverse=True)[:part]
        for record in newest:
            before = record.id
            if (name is None or record.name == name) and (tag is None or tag in _body(record).options.get("tags", ())):
                found.append(record)
                if len(found) == number:
                    return found, before
        looked_at += len(newest)
        if len(newest) < part:
            return found, None
        if looked_at >= LOOKED_AT_MAX:
            return found, before


def _states(state: str | None) -> list[JobState]:
    if state is None:
        return list(STATES.values())
    if state not in STATES:
        raise InvalidArgument(f"there is no state {state!r}{did_you_mean(str(state), STATES)}; there are "
                              f"{', '.join(STATES)}")
    return [STATES[state]]


def view_of(record: JobRecord) -> JobView:
    """What the store says, which may have been written by another version, or not by callboard at all."""
    body = _body(record)
    error = _error(record)
    progress, due_ms = record.progress, due_ms_of(record)
    return JobView(
        id=record.id, name=record.name, queue=record.queue, state=record.state.name.lower(), arguments=body.arguments,
        headers=body.options.get("headers", {}), tags=tuple(body.options.get("tags", ())), priority=record.priority,
        attempts=record.attempts, losses=record.losses, max_attempts=record.max_attempts,
        progress=None if progress is None else (progress.fraction, progress.message),
        error_kind=error.kind, error=error.message, traceback=error.traceback, result=_result(record),
        pushed_at=instant(record.pushed_ms), due_at=None if due_ms is None else instant(due_ms),
        started_at=None if record.started_ms is None else instant(record.started_ms),
        finished_at=None if record.finished_ms is None else instant(record.finished_ms), node=record.node,
        large_result_bytes=_large_bytes(record),
    )


def shown_body(record: JobRecord) -> tuple[dict[str, Any], dict[str, str]]:
    """Arguments and headers; what can't be read is shown as bytes, of what is sealed it is said."""
    if not record.body and record.finished_ms is not None:
        return {"(not kept)": "the store needed the memory"}, {}
    try:
        body = read_body(record.body)
        return {name: shown_value(value) for name, value in body.arguments.items()}, body.options.get("headers", {})
    except Unsealed as error:
        return {"(sealed)": error.message}, {}
    except CodecError:
        return {"(unreadable)": record.body[:200]}, {}


def shown_result(view: JobView) -> Any:
    """What it returned; of a large result, which is not read, how large it is."""
    size_bytes = view.large_result_bytes
    return view.result if size_bytes is None else f"(a large result of {size_bytes:,} bytes: not shown)"


def shown_value(value: Any) -> Any:
    """The value, if Python can show it."""
    return f"(nested more than {DEPTH_MAX} deep: not shown)" if is_deep(value) else value


def _body(record: JobRecord) -> Body:
    try:
        return read_body(record.body)
    except CodecError:
        return Body({})


def _error(record: JobRecord) -> ErrorRecord:
    if record.error is None:
        return ErrorRecord("", "")
    try:
        return decode_error(record.error)
    except CodecError:
        return ErrorRecord("Unknown", "what it failed of can't be read")


def _result(record: JobRecord) -> Any:
    if record.result is None or is_lost(record.result):
        return None
    try:
        return decode_result(record.result)
    except CodecError:
        return None


def _large_bytes(record: JobRecord) -> int | None:
    try:
        reference = reference_in(record.result or b"")
    except CodecError:
        return None
    return None if reference is None else reference.size_bytes
