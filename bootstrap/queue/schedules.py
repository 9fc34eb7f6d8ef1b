"""`queue.schedules`: cron entries that an application stores and changes while it runs."""
# This is a part of Queue, and uses what its other parts share:
# ruff: noqa: SLF001
# pyright: reportPrivateUsage=false

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count
from secrets import token_hex
from typing import TYPE_CHECKING, Any, Final, cast

from callboard.config.addresses import mask_url
from callboard.core.body import decode_body
from callboard.core.checks import name_of
from callboard.core.cluster.outdated import is_of_last_release
from callboard.core.definitions.definition import BoundJob
from callboard.core.errors import CodecError, Conflict, InvalidArgument, InvalidSchedule, NotFound
from callboard.core.job import Job
from callboard.core.registry import registry
from callboard.core.scheduling.cron import next_after, parse
from callboard.core.scheduling.cron_format import encrypted
from callboard.core.scheduling.cron_index import tenant_of
from callboard.core.scheduling.cron_reads import read_schedules, schedules_of_tenant
from callboard.core.scheduling.cron_requests import request_put
from callboard.core.scheduling.job_cron import timing_of
from callboard.core.scheduling.schedule import DEFAULT_MISSED, job_name, last_run
from callboard.core.scheduling.stored_cron import remove_schedule, restore_schedule, save_schedule, set_schedule_paused
from callboard.core.storage import key_spec
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.store_clock import instant
from callboard.pushes.cron_entries import check_options, flow_row, job_row, with_name, with_timing
from callboard.pushes.job_template import JobsTogether
from callboard.queue.base import JoiningStore
from callboard.queue.pushes import bound_job
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    import builtins
    from contextlib import AbstractContextManager
    from datetime import datetime, timedelta

    from callboard.backends.store.sql import SqlStore
    from callboard.core.ports import JobStore
    from callboard.core.records import ScheduleRow
    from callboard.core.scheduling.cron_requests import Action
    from callboard.pushes.deferred import Mark
    from callboard.queue.pushes import QueuePushes

_CHANGED: Final[Mark] = ("changed", "cron entries")
"""The mark of a framework's transaction that has changed an entry. No job's id has a space."""
_NUMBERS: Final = count()
"""The order of this process's requests within a millisecond."""


@dataclass(frozen=True, slots=True)
class ScheduleEntry:
    """A stored cron entry. A tick is a time at which its expression matches.

    Attributes:
        name: The entry's name.
        cron: Its cron expression.
        timezone: Its IANA time zone.
        missed: The policy for missed ticks: "skip", "once" or "all".
        window_s: Seconds by which a tick may be late and still fire.
        job: The name of its job or workflow.
        queue: The job's queue.
        arguments: The job's arguments. Empty for a workflow, or if they can't be read.
        last_tick: The latest tick that was fired or skipped. Before the first, the time the entry was written.
        next_tick: The tick after that, or None if there is none.
        last_fired: The latest tick that made a job, or None.
        program: The program whose `sync` declared it. If empty, the entry stays until it is removed.
        paused: True if it is paused. It then has no next tick.
        tenant: The tenant of its job, or None.
        last_job: The id of the last job that it has made, at a tick or by hand, or None.
        last_run: The tick of that job, or the time of the run by hand.
        skipped: The reason why its last tick made no job. Empty if it made one.
    """

    name: str
    cron: str
    timezone: str
    missed: str
    window_s: float
    job: str
    queue: str
    arguments: dict[str, Any]
    last_tick: datetime
    next_tick: datetime | None
    last_fired: datetime | None = None
    program: str = ""
    paused: bool = False
    tenant: str | None = None
    last_job: str | None = None
    last_run: datetime | None = None
    skipped: str = ""


class Schedules:
    """The cron entries of a store, by name. Get it from `queue.schedules`.

    A change is durable when its call returns or, with `connection`, when you commit. In Django's `atomic()`, it belongs
    to that transaction. Every method raises `StoreUnavailable` if the store can't be reached.

    Example:
        >>> queue.schedules.put("receipt:17", send_receipt.bind(17), "0 9 1 * *", timezone="Europe/Paris")
        >>> queue.schedules.get("receipt:17").cron
        '0 9 1 * *'
        >>> queue.schedules.remove("receipt:17")
        True
    """

    def __init__(self, queue: QueuePushes) -> None:
        """Use this queue's store. Jobs that name no queue go to it."""
        self._queue = queue

    def put(
        self,
        name: str,
        job: Job | BoundJob | JobsTogether,
        cron: str,
        *,
        timezone: str | None = None,
        missed: str = DEFAULT_MISSED,
        window: float | timedelta | None = None,
        connection: object = None,
        **options: Any,
    ) -> None:
        """Store an entry, or replace the one with this name. It stays until it is removed.

        A new entry fires nothing from the past. A replaced one keeps its pause, its last job, and a tick that is due.

        Args:
            name: Up to 200 letters, digits and `_.:@/+-`. All queues and tenants of a store share the names.
            job: A `Job` instance, `function.bind(...)`, or a `Workflow` whose jobs total up to 1 MiB.
            cron: A cron expression, or a shorthand such as `@daily` or `@every 30s`. It may begin with `CRON_TZ=ZONE`.
            timezone: An IANA time zone. Defaults to UTC or, in a Django project, to its TIME_ZONE.
            missed: As for `Cron`.
            window: As for `Cron`.
            connection: As for `Queue.push`. The change joins its transaction, and a rollback undoes it.
            **options: Job options, as for `Queue.push`, except `id` and `eta`. The others come from the job's
                definition at each tick.

        Raises:
            InvalidSchedule: The expression can't be parsed or never fires, or the time zone or policy is unknown.
            UsageError: The name, the job or its options are invalid.
            QueueFull: The old expression has a tick due, and its queue is full. Nothing is changed.
            Conflict: `connection` is given, and a node of callboard 1.x is still running.
        """
        row = with_name(unnamed_row(self._queue, job, options), name_of(name, "name"))
        row = with_timing(row, timing_of(cron, timezone, registry.default_zone(), missed, window))
        check_push(self._queue)
        self._change("put", name, connection, row)

    def get(self, name: str, *, connection: object = None) -> ScheduleEntry | None:
        """Return an entry, or None if there is none.

        Args:
            name: The entry's name.
            connection: Read in this transaction, and so with the changes that it has made.
        """
        with self._reading(self._reader(connection)):
            return next(map(entry_for, read_schedules(self._queue.store, [name_of(name, "name")])), None)

    def list(self, *, tenant: str | None = None, connection: object = None) -> builtins.list[ScheduleEntry]:
        """Return entries sorted by name, also those of `cron=` and of a `Scheduler`.

        Args:
            tenant: Return only the entries whose jobs have this tenant. The others are not read.
            connection: As for `get`.
        """
        store = self._queue.store
        with self._reading(self._reader(connection)):
            if tenant is None:
                rows = read_schedules(store)
            else:
                rows = schedules_of_tenant(store, key_spec.tenant_of(tenant).name).rows
        return [entry_for(row) for row in sorted(rows, key=lambda row: row.name)]

    def pause(self, name: str, *, connection: object = None) -> None:
        """Pause an entry until it is resumed. The ticks of that time never fire.

        Args:
            name: The entry's name.
            connection: As for `put`.

        Raises:
            NotFound: There is no such entry.
        """
        if not self._change("pause", name, connection):
            raise _no_entry(name)

    def resume(self, name: str, *, connection: object = None) -> None:
        """Resume a paused entry from its next tick.

        Args:
            name: The entry's name.
            connection: As for `put`.

        Raises:
            NotFound: There is no such entry.
        """
        if not self._change("resume", name, connection):
            raise _no_entry(name)

    def remove(self, name: str, *, connection: object = None) -> bool:
        """Remove an entry. Jobs that it has already made stay.

        Args:
            name: The entry's name.
            connection: As for `put`.

        Returns:
            True if the entry existed.
        """
        return self._change("remove", name, connection)

    async def aput(
        self, name: str, job: Job | BoundJob | JobsTogether, cron: str, *, connection: object = None, **options: Any
    ) -> None:
        """Store an entry without blocking the event loop. Raises as `put`.

        Args:
            name: The entry's name.
            job: As for `put`.
            cron: As for `put`.
            connection: As for `Queue.apush`.
            **options: `timezone`, `missed`, `window` and job options, as for `put`.
        """
        await self._queue._beside(connection, lambda given: self.put(name, job, cron, connection=given, **options))

    async def aget(self, name: str, *, connection: object = None) -> ScheduleEntry | None:
        """Return an entry without blocking the event loop. Returns and raises as `get`.

        Args:
            name: The entry's name.
            connection: As for `Queue.apush`.
        """
        return await self._queue._beside(connection, lambda given: self.get(name, connection=given))

    async def alist(self, *, tenant: str | None = None, connection: object = None) -> builtins.list[ScheduleEntry]:
        """Return entries without blocking the event loop. Returns and raises as `list`.

        Args:
            tenant: As for `list`.
            connection: As for `Queue.apush`.
        """
        return await self._queue._beside(connection, lambda given: self.list(tenant=tenant, connection=given))

    async def apause(self, name: str, *, connection: object = None) -> None:
        """Pause an entry without blocking the event loop. Returns and raises as `pause`.

        Args:
            name: The entry's name.
            connection: As for `Queue.apush`.
        """
        return await self._queue._beside(connection, lambda given: self.pause(name, connection=given))

    async def aresume(self, name: str, *, connection: object = None) -> None:
        """Resume an entry without blocking the event loop. Returns and raises as `resume`.

        Args:
            name: The entry's name.
            connection: As for `Queue.apush`.
        """
        return await self._queue._beside(connection, lambda given: self.resume(name, connection=given))

    async def aremove(self, name: str, *, connection: object = None) -> bool:
        """Remove an entry without blocking the event loop. Returns and raises as `remove`.

        Args:
            name: The entry's name.
            connection: As for `Queue.apush`.
        """
        return await self._queue._beside(connection, lambda given: self.remove(name, connection=given))

    def _change(self, action: Action, name: str, connection: object, row: ScheduleRow | None = None) -> bool:
        """Make a change now, or with the transaction that it belongs to. Return False if it needs a missing entry."""
        store = self._queue.store
        write = partial(_write, store, action, name_of(name, "name"), row)
        if getattr(store, "is_read_only", False):  # a replay
            return self._exists(action, name, None)
        if (on_rollback := getattr(store, "on_rollback", None)) is not None:  # a test's store shows changes at once
            on_rollback(connection, partial(restore_schedule, store, name, read_schedules(store, [name])))
            return write()
        if connection is not None:
            if self._has_old_node(connection):
                raise Conflict(
                    "schedules can't join a transaction while a node of callboard 1.x is running, since it would not "
                    "see the change: upgrade all nodes first, or make the change after the commit"
                )
            return self._request(action, name, connection, row)
        if (transaction := self._queue._transaction()) is None:
            return write()
        own: Mark = ("changed", f"cron entry {name}")
        if transaction.connection is None or transaction.has(own) or self._has_old_node(transaction.connection):
            exists = transaction.has(own) or self._exists(action, name, self._reader(None))
            if exists:
                transaction.defer(write, [own])
            return exists
        transaction.mark([_CHANGED])
        return self._request(action, name, transaction.connection, row)

    def _request(self, action: Action, name: str, connection: object, row: ScheduleRow | None) -> bool:
        store = self._queue.store
        if not self._exists(action, name, connection):
            return False
        with self._reading(connection):
            now_ms = store.store_now_ms()
        request_id = f"{next(_NUMBERS):016x}{token_hex(12)}"
        put = request_put(request_id, name, action, now_ms, row and encrypted(store, row))
        return cast("SqlStore", store).claim_within([put], connection, topic="")

    def _exists(self, action: Action, name: str, connection: object) -> bool:
        if action == "put":
            return True
        with self._reading(connection):
            return bool(read_schedules(self._queue.store, [name]))

    def _has_old_node(self, connection: object) -> bool:
        with self._queue._reading_within(connection):
            return any(map(is_of_last_release, self._queue.store.sessions()))

    def _reader(self, connection: object) -> object:
        """Return the connection for a read. A framework's is used only after a change, as on SQLite it takes a lock."""
        if connection is None and (transaction := self._queue._transaction()) and transaction.has(_CHANGED):
            return transaction.connection
        return connection

    def _reading(self, connection: object) -> AbstractContextManager[None]:
        store = self._queue.store
        if connection is None or getattr(store, "is_stand_in", False) or getattr(store, "is_read_only", False):
            return nullcontext()
        if not isinstance(store, JoiningStore):
            raise InvalidArgument(
                f"{mask_url(self._queue.url)} can't take part in a transaction of yours: "
                "connection= is for stores on SQL"
            )
        return cast("SqlStore", store).reading_within(connection, always=True)


def _write(store: JobStore, action: Action, name: str, row: ScheduleRow | None) -> bool:
    if row is not None:
        save_schedule(store, row)
        return True
    if action == "remove":
        return remove_schedule(store, name)
    return set_schedule_paused(store, name, paused=action == "pause")


def _no_entry(name: str) -> NotFound:
    return NotFound(f"there is no cron entry {name!r} that can be read; `callboard schedule list` has all")


def unnamed_row(queue: QueuePushes, job: Job | BoundJob | JobsTogether, options: dict[str, Any]) -> ScheduleRow:
    """Return an entry for a job or workflow, still without a name and times. Raises UsageError."""
    check_options(options)
    if not isinstance(job, (BoundJob, Job)) and isinstance(job, JobsTogether):  # pyright: ignore[reportUnnecessaryIsInstance]  # callers pass anything
        return flow_row(job, queue.name, options)
    definition = bound_job(job).definition
    definition.refuse_single("at the ticks of a cron entry")
    return job_row(queue.prepare(job, options), definition, queue.name, options)


def entry_for(row: ScheduleRow) -> ScheduleEntry:
    """Convert a row, leaving out unreadable parts: another version may have written it."""
    try:
        next_ms = None if row.unreadable or row.paused else next_after(parse(row.cron, row.timezone), row.last_tick_ms)
    except InvalidSchedule:
        next_ms = None
    try:
        arguments = {} if row.job.name == FLOW_NAME else decode_body(row.job.body)[0]
    except CodecError:
        arguments = {}
    run = last_run(row)
    return ScheduleEntry(
        row.name,
        row.cron,
        row.timezone,
        row.missed,
        row.window_s,
        job_name(row.job),
        row.job.queue,
        arguments,
        instant(row.last_tick_ms),
        None if next_ms is None else instant(next_ms),
        None if row.fired_ms is None else instant(row.fired_ms),
        row.program,
        row.paused,
        tenant_of(row),
        None if run is None else run[1],
        None if run is None else instant(run[0]),
        row.skipped.reason if row.skipped else "",
    )
