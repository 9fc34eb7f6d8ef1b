"""Building cron entries from jobs, and replacing those of a program."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.core.body import read_body
from callboard.core.definitions.options import OPTIONS, PUSH_OPTIONS, emptied_in, parse_options
from callboard.core.errors import CodecError, UnknownOption
from callboard.core.records import ScheduleRow
from callboard.core.scheduling.cron_format import check_flow
from callboard.core.scheduling.cron_index import tenant_of
from callboard.core.scheduling.schedule import job_name
from callboard.core.scheduling.stored_cron import is_of_program, push_due, sync_schedules
from callboard.core.storage.ids import FLOW_NAME
from callboard.pushes.job_template import (
    SCOPE_HEADER,
    Debounced,
    JobsTogether,
    job_of_spec,
    refuse_debounced,
    refuse_on_duplicate,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.definitions.job_spec import JobSpec
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

_OF_ONE_JOB: Final = frozenset({"id", "eta", "on_duplicate"})
_OPTIONS: Final = tuple(name for name in PUSH_OPTIONS if name not in _OF_ONE_JOB)
_FLOW_ID: Final = "flow"
"""The placeholder id of a workflow stored in an entry. Each tick replaces it."""


def check_options(options: Mapping[str, Any]) -> None:
    """Raise UnknownOption for an option that only a single push has."""
    for name in options.keys() & _OF_ONE_JOB:
        raise UnknownOption(
            f"a schedule has no option {name!r}: each tick's job gets its own; it has {', '.join(_OPTIONS)}"
        )


def flow_row(flow: JobsTogether, queue: str, options: Mapping[str, Any]) -> ScheduleRow:
    """Return an entry for a workflow, still without a name and times. Raises UsageError."""
    own, *steps = jobs = flow.jobs(_FLOW_ID, queue, options)
    check_flow(job_name(own), jobs)
    return ScheduleRow("", "", "", "", 0.0, own, 0, steps=tuple(steps))


def job_row(job: NewJob, definition: JobDefinition, queue: str, options: Mapping[str, Any]) -> ScheduleRow:
    """Return an entry, still without a name and times, for a job that was built with these options.

    Raises:
        InvalidArgument: The job is debounced, or raises for a duplicate.
    """
    if job.on_duplicate == "raise":
        raise refuse_on_duplicate(job.name, "at the ticks of a cron entry")
    if isinstance(job, Debounced):
        raise refuse_debounced(job.name, "at the ticks of a cron entry", "give the entry a plain key, unique=...")
    row = ScheduleRow("", "", "", "", 0.0, job, 0)
    if SCOPE_HEADER in read_body(job.body).options.get("headers", ()):  # its keys were confined to a token's tenant
        return row
    given, emptied = parse_options(options), emptied_in(options)
    if (overrides := definition.overrides) is not None:
        given, emptied = overrides.under(given, emptied), emptied | overrides.emptied
    own = tuple(name for name in _OPTIONS if name in emptied or getattr(given, OPTIONS[name].field) is not None)
    return row._replace(own_options=own, default_queue=queue, module=definition.spec().module)


def with_name(row: ScheduleRow, name: str) -> ScheduleRow:
    """Return an entry under this name."""
    return row._replace(name=name, job=row.job if row.job.name == FLOW_NAME else replace(row.job, id=name))


def with_timing(row: ScheduleRow, timing: tuple[str, str, str, float]) -> ScheduleRow:
    """Return an entry with what `timing_of` has returned."""
    cron, timezone, missed, window_s = timing
    return row._replace(cron=cron, timezone=timezone, missed=missed, window_s=window_s)


def is_other_call(one: ScheduleRow, other: ScheduleRow) -> bool:
    """Return True if two entries' jobs have different arguments or tenants, so that neither stands for the other."""
    if one.unreadable or other.unreadable:
        return False
    try:
        calls = [[read_body(job.body).arguments for job in (row.job, *row.steps)] for row in (one, other)]
    except CodecError:
        return False
    tenants = [tenant_of(row) for row in (one, other) if "tenant" in (row.own_options or ())]
    return calls[0] != calls[1] or len(set(tenants)) > 1


def sync_entries(
    store: JobStore,
    program: str,
    rows: Sequence[ScheduleRow],
    stored: Mapping[str, ScheduleRow],
    is_replaced: Callable[[ScheduleRow], bool] | None = None,
    renamed: Mapping[str, str] | None = None,
) -> tuple[str, ...]:
    """Replace a program's entries with `rows`, and return the names of those removed.

    `stored` has what `declared_schedules` returns for these rows, by name. The last two are as for `sync_schedules`.

    Raises:
        QueueFull: A tick is due and its queue is full. Nothing is changed.
        StoreUnavailable: The store can't be reached. Nothing is changed.
    """
    now_ms = store.store_now_ms()
    new = [row._replace(program=program, last_tick_ms=now_ms) for row in rows]
    names = {row.name for row in rows}
    is_own = is_replaced or partial(is_of_program, program)
    push_due(store, new, [row for row in stored.values() if is_own(row) or row.name in names])
    if getattr(store, "is_read_only", False):  # a replay imports programs that declare entries
        return ()
    return sync_schedules(store, program, new, is_replaced, renamed)


def rows_of(specs: Iterable[JobSpec]) -> list[ScheduleRow]:
    """Return the cron entries declared on an app's jobs."""
    return [ScheduleRow(*entry, job_of_spec(spec, {}, {"id": entry.name}), 0) for spec in specs for entry in spec.cron]
