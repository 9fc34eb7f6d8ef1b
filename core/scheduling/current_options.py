"""The options that jobs have in the deployed code, which cron entries follow where they set none of their own.

A starting node stores them, since the leader may have another app or none, and a command has no code at all. The kind
`job_options` has an entry for each name and alias, with a `Declared` for each app that defines it, the latest last.
"""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.body import carried, read_body, with_options
from callboard.core.codec import SEALED, decode, encode
from callboard.core.definitions.argument_keys import filled
from callboard.core.definitions.job_fields import fields_of
from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.options import (
    CARRIED,
    OPTIONS,
    STORED,
    JobOptions,
    Unique,
    check_options,
    patterns_in,
    without,
)
from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.kv.compare_and_set import decide_and_write, move_guard
from callboard.core.kv.kinds import SCHEDULE_GUARD
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put
from callboard.core.records import NewJob, UniqueUntil
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.unique_keys import bare_key, own_key

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.definitions.ownership import App
    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found
    from callboard.core.records import ScheduleRow

JOB_OPTIONS: Final = "job_options"
_APPS_MAX: Final = 8
_JOBS_AT_ONCE: Final = 200


class Declared(NamedTuple):
    """A job as one app defines it. Of its spec, only what decides its options is kept."""

    program: str
    spec: JobSpec


def store_options(store: KvStore, app: App) -> None:
    """Store the options of a starting node's jobs. Nothing is written if they are stored already."""
    for part in in_parts([(name, spec) for spec in app.specs for name in spec.names], _JOBS_AT_ONCE):
        specs = dict(part)
        asks = [ByIds(JOB_OPTIONS, list(specs))]
        decide_and_write(store, asks, partial(_declare, app.program, specs), "the options of the app's jobs")


def _declare(program: str, specs: Mapping[str, JobSpec], found: Found) -> tuple[Change | None, None]:
    stored = {entry.id: entry for entry in found.entries[0]}
    writes: list[Put] = []
    expects: list[Expect] = []
    has_new_tenant = False
    for name, spec in specs.items():
        entry = stored.get(name)
        before = _declared_in(entry.data) if entry else ()
        kept = JobSpec(
            spec.name,
            options=spec.options,
            has_failed_hook=spec.has_failed_hook,
            key_defaults=spec.key_defaults,
            positional=spec.positional,
            module=spec.module,
        )
        after = [*(one for one in before if one.program != program), Declared(program, kept)][-_APPS_MAX:]
        data = encode([[one.program, asdict(one.spec)] for one in after], flat=True)
        if entry is None or entry.data != data:
            writes.append(Put(JOB_OPTIONS, name, data))
            expects.append(Expect(JOB_OPTIONS, name, entry.version if entry else ABSENT))
            has_new_tenant |= spec.options.tenant != (before[-1].spec.options.tenant if before else None)
    if has_new_tenant:  # this also marks the index of entries as outdated
        writes.append(move_guard(SCHEDULE_GUARD))
    return Change(writes, expects) if writes else None, None


@lru_cache(maxsize=1_024)
def _declared_in(data: bytes) -> tuple[Declared, ...]:
    """Decode a job's entry. A malformed one declares nothing, and the next node to start replaces it."""
    import msgspec  # noqa: PLC0415 - keeps a producer's import fast

    try:
        found = msgspec.convert(decode(data), tuple[Declared, ...])
        for one in found:
            check_options(one.spec.options, (*STORED, *CARRIED))
    except CodecError, InvalidArgument, msgspec.ValidationError:
        return ()
    return found


def with_current_options(store: KvStore, rows: Sequence[ScheduleRow]) -> list[ScheduleRow]:
    """Return decrypted entries with the jobs that they would push now."""
    names = {row.job.name for row in rows if _follows_code(row) or row.job.unique}
    stored = entries_by_id(store, JOB_OPTIONS, sorted(names))

    def current(row: ScheduleRow) -> ScheduleRow:
        entry = stored.get(row.job.name)
        specs = [one.spec for one in reversed(_declared_in(entry.data))] if entry else []
        if not specs:
            return row
        spec = next((one for one in specs if one.module == row.module), specs[0])
        try:
            return row._replace(job=job_under(row, spec) if _follows_code(row) else _with_aliases(row.job, spec))
        except (CodecError, InvalidArgument) as error:
            return row._replace(misfit=error.message)

    return list(map(current, rows))


def _with_aliases(job: NewJob, spec: JobSpec) -> NewJob:
    """Give a renamed job's unique key to its current name, as a push does."""
    if not spec.options.aliases or job.unique is None or (key := bare_key(job.unique)) == job.unique:
        return job
    return replace(job, unique=own_key(key, spec.name), aliases=spec.options.aliases)


def _follows_code(row: ScheduleRow) -> bool:
    return row.own_options is not None and not row.unreadable and not row.job.body.startswith(SEALED)


def job_under(row: ScheduleRow, spec: JobSpec) -> NewJob:
    """Return an entry's job with its own options over those of this definition.

    Raises:
        InvalidArgument: The options contradict each other, or a key needs an argument that the entry lacks.
        CodecError: The job's body is malformed.
    """
    job, body = row.job, read_body(row.job.body)
    own, emptied = _own_options(job, body.options, row.own_options or ())
    defined = without(spec.options, emptied)
    options = own.over(defined)
    if (patterns := patterns_in(defined, own)) is not None:
        options = filled(spec.name, patterns, body, spec.key_defaults, spec.positional).over(options)
    if options.unique is not None and options.unique.debounce is not None:
        raise InvalidArgument(f"job {job.name!r} is debounced, which does not work at the ticks of a cron entry")
    queue = options.queue or row.default_queue or job.queue
    is_same = carried(options) == carried(JobOptions(**body.options))
    data = job.body if is_same else with_options(job.body, options)
    return NewJob(
        job.id, job.name, queue, data, *fields_of(options, queue, spec.name, has_failed_hook=spec.has_failed_hook)
    )


def _own_options(job: NewJob, in_body: dict[str, Any], names: Sequence[str]) -> tuple[JobOptions, list[str]]:
    """Return the named options as the stored job has them, and the names of those that it removes."""
    found: dict[str, Any] = {}
    emptied: list[str] = []
    for option in (OPTIONS[name] for name in names if name in OPTIONS and OPTIONS[name].field):
        found[option.field] = in_body.get(option.field) if option.body else getattr(job, option.field)
        if found[option.field] is None and option.name == option.field:
            emptied.append(option.name)
    if "unique" in found and job.unique is not None:
        key = bare_key(job.unique)
        until: Any = "started" if job.unique_until is UniqueUntil.STARTED else "done"
        found["unique"] = Unique(key, until, job.unique_period_s, replace=job.replaces, shared=key == job.unique)
    own = JobOptions(**found)
    return replace(
        own,
        costs=in_body.get("costs") if "limit" in found else None,
        holds=in_body.get("holds") if "serial" in found else None,
        retry_delays_s=in_body.get("retry_delays_s") if "backoff" in found else None,
    ), emptied
