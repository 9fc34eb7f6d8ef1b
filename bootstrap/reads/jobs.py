"""Read-only views of jobs, and paged job search."""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.core import tags
from callboard.core.body import Body, read_body
from callboard.core.checks import lookup_id, whole
from callboard.core.codec import DEPTH_MAX, is_deep
from callboard.core.definitions.options import CARRIED
from callboard.core.durable.job_warnings import read_warnings
from callboard.core.durable.sleepers import due_ms_of
from callboard.core.error_record import read_error
from callboard.core.errors import CodecError, NotFound, Unsealed
from callboard.core.execution.result import decode_result, is_lost, reference_in
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.monitoring.job_filter import STATES as STATES  # noqa: PLC0414 - for the lists of jobs
from callboard.core.monitoring.job_runs import JobRun, runs_of
from callboard.core.monitoring.state_names import state_name
from callboard.core.records import JobState
from callboard.core.scheduling.replacements import with_causes
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_lists import serial_key, spec_of, tenant_and_keys
from callboard.core.storage.store_clock import instant
from callboard.reads.family import parent_ids
from callboard.reads.step_search import Match, matching
from callboard.reads.workflows import with_progress

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence
    from datetime import datetime

    from callboard.core.durable.job_warnings import JobWarning
    from callboard.core.monitoring.job_filter import JobFilter
    from callboard.core.monitoring.step_views import StepView
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob

LIMIT_MAX: Final = 1_000
"""Limit of jobs in one page."""
SCAN_MAX: Final = 10_000
"""The maximum number of jobs that one call scans."""
_INDEX_CURSOR: Final = re.compile(r"tag=(-?\d{1,16})\.(\d{1,9})\.(\d{1,19})")
"""A cursor into the tag index: a `Mark`, and an upper bound for refs. No job id contains `=`."""
_REF_MAX: Final = (1 << 63) - 1
_BATCH: Final = 200  # jobs in one read: each may carry a megabyte


@dataclass(frozen=True, slots=True)
class JobView:
    """A snapshot of a job, as returned by `Queue.job` and `Queue.jobs`.

    Attributes:
        id: The job's id.
        name: Its registered name.
        queue: Its queue.
        state: "waiting" (for other jobs or a limit), "delayed", "ready", "assigned", "running", "completed",
            "cancelled" or "failed".
        arguments: Its arguments as plain data. Empty if they can't be read.
        headers: The headers it was pushed with.
        tags: Its tags.
        priority: From -100 to 100. Higher runs first.
        attempts: The number of attempts so far.
        losses: The number of runs lost because their node died.
        max_attempts: Its own limit on attempts, or None for the node's default.
        progress: Its last progress report, if any: a fraction from 0.0 to 1.0 or None, and a message. For a
            workflow, the share of its jobs that have completed.
        error_kind: The kind of error of its last failed attempt. Empty if none failed.
        error: That error's message.
        traceback: That error's traceback.
        result: Its return value as plain data. None if that is not retained, unreadable or large.
        pushed_at: The time of the push.
        due_at: The earliest time it may start. None if it waits for something other than time.
        started_at: The start of its last run, or None.
        finished_at: The end of its last run, or None.
        node: The node that holds it, or held it last.
        large_result_bytes: The size of a result over 64 KiB, else None. `Queue.result` reads such results.
        parent: The id of the job that started it, or its workflow, with `job.run` or `job.wait_first`, else None.
        warnings: The guarantees that its code has lost, each with a `code`, a `name` and a `message`.
        step: The step that `Queue.jobs` was asked for, with its state and `result()`, else None.
        tenant: The name of its tenant, or None.
        runs: Its runs, oldest first, each with its outcome, times and error. The last 20 that did not complete it are
            kept, or fewer if their tracebacks exceed 64 KiB.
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
    parent: str | None = None
    warnings: tuple[JobWarning, ...] = ()
    step: StepView | None = None
    tenant: str | None = None
    runs: tuple[JobRun, ...] = field(default=(), repr=False)


class JobPage(list[JobView]):
    """A list of `JobView`, the most recently pushed first.

    Attributes:
        next: The cursor to pass as `before` for the next page, or None if there is none.
    """

    next: str | None = None


def page_of(store: JobStore, wanted: JobFilter, limit: int, before: str | None, *, scan: bool = False) -> JobPage:
    """See `Queue.jobs`."""
    page = JobPage()
    matches, page.next = find(store, wanted, limit, before, scan=scan)
    views = views_of(store, [job for job, _ in matches])
    page.extend(replace(view, step=step) if step else view for view, (_, step) in zip(views, matches, strict=True))
    return page


def find(
    store: JobStore,
    wanted: JobFilter,
    limit: int,
    before: str | None,
    *,
    scan: bool = False,
) -> tuple[list[Match], str | None]:
    """Return a page of matches and the cursor for the next."""
    before = None if before is None else lookup_id(before)
    number = whole(limit, "limit", 1, LIMIT_MAX)
    if (
        wanted.ids is None
        and wanted.tag is not None
        and not scan
        and (_INDEX_CURSOR.fullmatch(before or "") or index_helps(store, wanted))
    ):
        return _by_index(store, wanted, wanted.tag, number, before)
    return _by_scan(store, wanted, number, before)


def index_helps(store: JobStore, wanted: JobFilter) -> bool:
    """Return True if the tag index should be used.

    A scan is preferred if one call covers all jobs: it also finds those pushed before the index existed.
    """
    states = STATES.values() if wanted.state is None else [wanted.state]
    return count_jobs(store, states, wanted.queue) >= SCAN_MAX and tags.in_use(store)


def count_jobs(store: JobStore, states: Iterable[JobState], queue: str | None) -> int:
    """Count the jobs in these states. The store counts waiting and delayed jobs together."""
    counted = {"delayed" if state is JobState.WAITING else state.name.lower() for state in states}
    return sum(getattr(one, state) for one in store.counts(None if queue is None else [queue]) for state in counted)


def _by_index(
    store: JobStore,
    wanted: JobFilter,
    tag: str,
    number: int,
    before: str | None,
) -> tuple[list[Match], str | None]:
    mark: tags.Mark | None
    mark, below = _start_in_index(store, before)
    found: dict[str, Match] = {}
    scanned = 0
    while mark is not None and len(found) < number and scanned < SCAN_MAX:
        part = min(_BATCH, max(number - len(found), scanned))  # read more at a time when few match
        ids, after = tags.read(store, tag, mark, part)
        matches = {one.job.id: one for one in matching(store, wanted, records_by_id(store, ids).values())}
        for at, job_id in enumerate(ids, start=1):
            if (match := matches.get(job_id)) is not None and match.job.ref < below:
                found[job_id] = match
                if len(found) == number and at < len(ids):
                    after = tags.read(store, tag, mark, at)[1]
                    break
        mark, scanned = after, scanned + max(len(ids), 1)
    newest = sorted(found.values(), key=lambda match: match.job.ref, reverse=True)
    return newest, None if mark is None else f"tag={mark.position}.{mark.passed}.{below}"


def _start_in_index(store: JobStore, before: str | None) -> tuple[tags.Mark, int]:
    if before is None:
        return tags.Mark(), _REF_MAX
    if match := _INDEX_CURSOR.fullmatch(before):
        return tags.Mark(max(-NUMBER_MAX, min(int(match[1]), NUMBER_MAX)), int(match[2])), int(match[3])
    job = store.job(before)
    if job is None:
        raise NotFound(f"can't continue from job {before[:200]!r}, which is gone: begin with the first page")
    return tags.Mark(), job.ref


def _by_scan(store: JobStore, wanted: JobFilter, number: int, before: str | None) -> tuple[list[Match], str | None]:
    found: list[Match] = []
    scanned = 0
    size = _BATCH if any(wanted._replace(state=None, queue=None)) else min(_BATCH, number)
    for records, cursor in (
        scan_newest(store, wanted.state, wanted.queue, size, before)
        if wanted.ids is None
        else [(_newest_of(store, wanted.ids, before), "")]
    ):
        for match in matching(store, wanted, records):
            found.append(match)
            if len(found) == number:
                return found, match.job.id
        scanned += len(records)
        if scanned >= SCAN_MAX:
            return found, cursor or None
    return found, None


def _newest_of(store: JobStore, job_ids: Sequence[str], before: str | None) -> list[JobRecord]:
    _, below = _start_in_index(store, before)
    return sorted(
        (job for part in in_parts(job_ids, _BATCH) for job in store.records(part) if job.ref < below),
        key=lambda job: job.ref,
        reverse=True,
    )


def scan_newest(
    store: JobStore,
    state: JobState | None,
    queue: str | None,
    size: int,
    before: str | None,
) -> Iterator[tuple[Sequence[JobRecord], str]]:
    """Yield batches of jobs, newest first, each with the next cursor. The last one's is empty."""
    while len(records := store.jobs(state, queue, size, before)) == size:
        before = records[-1].id
        yield records, before
    yield records, ""


def records_by_id(store: JobStore, job_ids: Sequence[str]) -> dict[str, JobRecord]:
    """Return those of the jobs that exist."""
    return {record.id: record for record in store.records(job_ids)} if job_ids else {}


def views_of(store: JobStore, records: Sequence[JobRecord]) -> list[JobView]:
    """Return the views of jobs, with their parents and warnings."""
    parents = parent_ids(store, [record.id for record in records])
    warnings = read_warnings(store, records)
    records = with_progress(store, with_causes(store, records))
    return [view_of(record, parents.get(record.id), warnings.get(record.id, ())) for record in records]


def view_of(record: JobRecord, parent: str | None = None, warnings: tuple[JobWarning, ...] = ()) -> JobView:
    """Convert a record, tolerating data written by another version or another program."""
    body = _body(record)
    error = read_error(record.error)
    progress, due_ms = record.progress, due_ms_of(record)
    return JobView(
        id=record.id,
        name=record.name,
        queue=record.queue,
        state=state_name(record),
        arguments=body.arguments,
        headers=body.options.get("headers", {}),
        tags=tuple(body.options.get("tags", ())),
        priority=record.priority,
        attempts=record.attempts,
        losses=record.losses,
        max_attempts=record.max_attempts,
        progress=None if progress is None else (progress.fraction, progress.message),
        error_kind=error.kind,
        error=error.message,
        traceback=error.traceback,
        result=_result(record),
        pushed_at=instant(record.pushed_ms),
        due_at=None if due_ms is None else instant(due_ms),
        started_at=None if record.started_ms is None else instant(record.started_ms),
        finished_at=None if record.finished_ms is None else instant(record.finished_ms),
        node=record.node,
        large_result_bytes=_large_bytes(record),
        parent=parent,
        warnings=warnings,
        tenant=tenant_of(record),
        runs=runs_of(record),
    )


def tenant_of(job: JobRecord | NewJob) -> str | None:
    """Return the name of a job's tenant, if it has one."""
    if job.key_spec is None:
        with suppress(CodecError):  # an unreadable job belongs to no tenant
            return cast("str | None", getattr(read_body(job.body).options.get("tenant"), "name", None))
    return tenant_and_keys(job.key_spec)[0]


def shown_body(record: JobRecord) -> tuple[dict[str, Any], dict[str, str]]:
    """Return arguments and headers for display. An unreadable body shows as bytes, an encrypted one as a notice."""
    if not record.body and record.finished_ms is not None:
        return {"(not kept)": "the store needed the memory"}, {}
    try:
        body = read_body(record.body)
        return {name: shown_value(value) for name, value in body.arguments.items()}, body.options.get("headers", {})
    except Unsealed as error:
        return {"(sealed)": error.message}, {}
    except CodecError:
        return {"(unreadable)": record.body[:200]}, {}


def shown_options(record: JobRecord) -> dict[str, Any]:
    """Return the options that travel with a job, for display. Headers are shown with the arguments instead."""
    tenant, keys = tenant_and_keys(record.key_spec)  # these are readable without the payload key
    values: dict[str, Any] = {
        **_body(record).options,
        "tenant": tenant,
        "limit": keys,
        "serial": serial_key(record.key_spec),
    }
    shown = {
        option.name: list(values.get(option.field, ())) if option.kind == "words" else values.get(option.field)
        for option in CARRIED
        if option.name != "headers"
    }
    if costs := spec_of(record.key_spec or b"").costs:
        shown["costs"] = dict(costs)
    return {"tenant": shown.pop("tenant"), "keys": shown.pop("limit"), "serial": shown.pop("serial"), **shown}


def option_texts(record: JobRecord) -> dict[str, str]:
    """Return those of `shown_options` that are set, as text."""
    shown = shown_options(record)
    shown["costs"] = [f"{cost:,} under {key}" for key, cost in shown.get("costs", {}).items()]
    return {
        name: ", ".join(cast("list[str]", value)) if isinstance(value, list) else str(value)
        for name, value in shown.items()
        if value not in (None, [])
    }


def progress_text(view: JobView) -> str:
    """Return the last progress report, such as `40% resizing`; empty if there is none."""
    fraction, message = view.progress or (None, "")
    return message if fraction is None else f"{fraction:.0%} {message}".rstrip()


def shown_result(view: JobView) -> Any:
    """Return the result for display. A large result is not read: only its size is shown."""
    size_bytes = view.large_result_bytes
    return view.result if size_bytes is None else f"(a large result of {size_bytes:,} bytes: not shown)"


def shown_value(value: Any) -> Any:
    """Return the value, or a placeholder if it is nested too deeply to print."""
    return f"(nested more than {DEPTH_MAX} deep: not shown)" if is_deep(value) else value


def _body(record: JobRecord) -> Body:
    try:
        return read_body(record.body)
    except CodecError:
        return Body({})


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
