"""Periodic jobs: cron entries that are kept in the store and fired by the leader."""

from __future__ import annotations

import logging
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, Self

from callboard.backends.forks import ProcessLock
from callboard.core.checks import did_you_mean, name_of
from callboard.core.definitions.ownership import without_version
from callboard.core.errors import InvalidArgument, InvalidSchedule, UnknownOption
from callboard.core.events import LEVELS
from callboard.core.registry import registry
from callboard.core.scheduling.cron import parse
from callboard.core.scheduling.cron_pauses import former_names
from callboard.core.scheduling.cron_reads import declared_schedules, read_schedules
from callboard.core.scheduling.job_cron import entry_name, timing_of
from callboard.core.scheduling.schedule import DEFAULT_MISSED, job_name
from callboard.core.scheduling.stored_cron import remove_schedule, save_schedule
from callboard.core.storage.ids import FLOW_NAME
from callboard.pushes.cron_entries import is_other_call, sync_entries, with_name, with_timing
from callboard.queue.schedules import ScheduleEntry, unnamed_row
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    from datetime import timedelta
    from types import TracebackType

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.records import NewJob, ScheduleRow
    from callboard.pushes.job_template import JobsTogether
    from callboard.queue import Queue

_LOG: Final = logging.getLogger("callboard.scheduler")


@dataclass(frozen=True, slots=True)
class SchedulerConfig:
    """Settings of a `Scheduler`.

    Attributes:
        timezone: The IANA time zone for entries that name none. Defaults to "UTC".
        log_level: The lowest level sent to the logger `callboard.scheduler`: "debug", "info" (the default), "warning",
            "error" or "critical".
    """

    timezone: str = "UTC"
    log_level: str = "info"


class Scheduler:
    """The cron entries that a program's code lists. For entries that come and go at run time, use `queue.schedules`.

    An entry fires whether or not this program still runs, at most once per tick however many programs wrote it, and
    only while a node runs. After `add`, call `sync`, which also removes entries that your code no longer adds. Entries
    written by `start`, or in a `with` block, stay until they are removed.

    Args:
        queue: The queue whose store holds the entries. Jobs that name no queue go to it.
        config: The time zone and log level. Defaults to `SchedulerConfig()`.

    Raises:
        InvalidSchedule: The time zone is unknown.
        UnknownOption: The log level is unknown.

    Example:
        >>> scheduler = callboard.Scheduler(queue)
        >>> scheduler.add(send_receipt.bind(17), "0 9 1 * *", name="monthly", timezone="Europe/Paris")
        'monthly'
        >>> removed = scheduler.sync("shop")
        >>> [entry.name for entry in scheduler.list()]
        ['monthly']
    """

    def __init__(self, queue: Queue, config: SchedulerConfig | None = None) -> None:
        """Check the settings; nothing is written yet."""
        self.queue = queue
        self.config = config or SchedulerConfig()
        if self.config.log_level not in LEVELS:
            raise UnknownOption(
                f"no log level is named {self.config.log_level!r}"
                f"{did_you_mean(self.config.log_level, LEVELS)}; use {', '.join(LEVELS)}"
            )
        parse("* * * * *", self.config.timezone)
        self._lock = ProcessLock()
        self._started = False
        self._warned_no_node = False
        self._warned_leftovers = False
        self._added: dict[str, ScheduleRow] = {}
        self._unsaved: set[str] = set()  # names of added entries that are not stored yet
        self._auto_named: dict[str, tuple[str, tuple[NewJob, ...]]] = {}  # each one's time zone and jobs
        self._prefixes: set[str] = set()  # of the generated entry names
        self._renamed: dict[str, str] = {}  # the current name of each alias in such a name

    def add(
        self,
        job: Job | BoundJob | JobsTogether,
        cron: str,
        name: str | None = None,
        *,
        timezone: str | None = None,
        missed: str = DEFAULT_MISSED,
        window: float | timedelta | None = None,
        **options: Any,
    ) -> str:
        """Add an entry, or replace the one with this name. It is stored by `sync` or `start`, or at once after them.

        A tick that is due when an entry changes still fires.

        Args:
            job: A `Job` instance, `function.bind(...)`, or a `Workflow` whose jobs total up to 1 MiB. Every tick uses
                the same arguments.
            cron: A cron expression (minute, hour, day of month, month, day of week), or a shorthand such as `@daily` or
                `@every 30s`. See docs/jobs/scheduling.md.
            name: Defaults to the job's name without its version, plus the expression: `report@0_9_any_any_any`.
            timezone: An IANA time zone. Defaults to the config's.
            missed: As for `Cron`.
            window: As for `Cron`.
            **options: Job options, as for `Queue.push`, except `id` and `eta`.

        Returns:
            The entry's name.

        Raises:
            InvalidSchedule: The expression can't be parsed or never fires, the time zone or policy is unknown, or the
                default name is already used with other arguments or options, here or in the store.
            UsageError: The job or its options are invalid, as for `Queue.push`.
            StoreUnavailable: The entry is written at once, and the store can't be reached.
        """
        row = unnamed_row(self.queue, job, options)  # first, since its error explains swapped `job` and `cron`
        row = with_timing(row, timing_of(cron, timezone, self.config.timezone, missed, window))
        with self._lock():
            entry = name_of(name, "name") if name is not None else self._name_for(row, cron)
            if name is not None:
                self._auto_named.pop(entry, None)
            self._added[entry] = with_name(row, entry)
            self._unsaved.add(entry)
            if self._started:
                self._put(entry)
        return entry

    def remove(self, name: str) -> bool:
        """Remove an entry, whichever program added it.

        Args:
            name: The entry's name.

        Returns:
            True if the entry existed.

        Raises:
            StoreUnavailable: The store can't be reached.
        """
        with self._lock():
            was_unsaved = name in self._unsaved
            self._unsaved.discard(name)
            self._added.pop(name, None)
            self._auto_named.pop(name, None)
            stored = remove_schedule(self.queue.store, name)
        if stored:
            self._log_line("info", "schedule %s is removed", name)
        return was_unsaved or stored

    def list(self) -> tuple[ScheduleEntry, ...]:
        """Return all stored entries, sorted by name. Other programs' are included, those not yet written are not."""
        return tuple(self.queue.schedules.list())

    def sync(self, program: str) -> tuple[str, ...]:
        """Atomically replace a program's stored entries with those added to this scheduler.

        Entries of other programs, and those written by `start`, stay. An entry added after this call is written at
        once, and stays until it is removed.

        Args:
            program: Your program's name: the same in every release, and unique on this store.

        Returns:
            The names of the entries that were removed.

        Raises:
            InvalidSchedule: A generated name belongs to another program's entry with other arguments.
            QueueFull: A replaced entry has a tick due, and its queue is full. Nothing is changed.
            StoreUnavailable: The store can't be reached. Nothing is changed.
        """
        name_of(program, "program")
        check_push(self.queue)
        store = self.queue.store
        with self._lock():
            stored = {row.name: row for row in declared_schedules(store, [*self._added])}
            for theirs in stored.values():
                if theirs.program != program:
                    self._check_replaced(theirs)
            rows = [row._replace(program=program) for row in self._added.values()]
            gone = sync_entries(store, program, rows, stored, renamed=self._renamed)
            self._unsaved.clear()
            self._started = True
        for row in rows:
            before = stored.get(row.name)
            if before is not None and before.program not in {"", program}:
                self._log_line(
                    "warning",
                    "schedule %s was program %s's, and is %s's now: give each its own name=...",
                    row.name,
                    before.program,
                    program,
                )
            if before != row.over(before):
                self._log_written(row)
        for name in gone:
            self._log_line("info", "schedule %s is removed: %s no longer adds it", name, program)
        self._check_setup()
        return gone

    def start(self) -> None:
        """Store the added entries, and from now on store each new one at once. Idempotent.

        Entries stay until they are removed, even if your program no longer adds them. See `sync`.

        Raises:
            InvalidSchedule: A generated name belongs to a stored entry with other arguments.
            QueueFull: A replaced entry has a tick due, and its queue is full.
            StoreUnavailable: The store can't be reached. The next `start` writes the remaining entries.
        """
        check_push(self.queue)
        with self._lock():
            for name in [name for name in self._added if name in self._unsaved]:
                self._put(name)
            self._started = True
        self._check_setup()

    def stop(self) -> None:
        """Stop storing new entries until the next `start`. Stored entries keep firing."""
        with self._lock():
            self._started = False

    def __enter__(self) -> Self:
        """Start the scheduler."""
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        """Stop the scheduler."""
        self.stop()

    def _name_for(self, row: ScheduleRow, cron: str) -> str:
        """Generate a readable entry name. Refuse it if it would replace the same job with other settings."""
        shown, added = job_name(row.job), (row.timezone, (replace(row.job, id=""), *row.steps))
        try:
            definition = registry.find(row.job.name)  # drop the version, so that a newer one replaces this entry
            plain = shown if definition is None else definition.plain_name
            name = entry_name(plain, cron)
        except InvalidArgument as error:
            raise InvalidSchedule(f"job {shown!r} at {cron!r} needs a name of its own: give name=...") from error
        aliases = {without_version(alias) for alias in row.job.aliases if row.job.name != FLOW_NAME} - {plain}
        self._renamed |= dict.fromkeys(aliases, plain)
        self._prefixes.update(f"{one}@" for one in (plain, *aliases))
        if self._auto_named.setdefault(name, added) != added:
            raise InvalidSchedule(
                f"job {shown!r} is scheduled at {cron!r} already, with other arguments or "
                "options, or in another time zone: give each a name=...",
                job=shown,
            )
        return name

    def _check_replaced(self, stored: ScheduleRow) -> None:
        """Raise InvalidSchedule if a generated name would replace an entry that stands for another call."""
        if stored.name in self._auto_named and is_other_call(stored, self._added[stored.name]):
            raise InvalidSchedule(
                f"the cron entry {stored.name} is stored already, with other arguments or another tenant: give each "
                f"a name, as in queue.schedules.put(name, ...). To replace it, give name={stored.name!r}",
                job=job_name(stored.job),
            )

    def _put(self, name: str) -> None:
        store, row = self.queue.store, self._added[name]
        if former := self._former_entries(row):
            stored = {one.name: one for one in read_schedules(store, [name, *former])}
            if name in stored:
                self._check_replaced(stored[name])
            sync_entries(store, "", [row], stored, lambda one: one.name in former, self._renamed)
        else:
            save_schedule(store, row, self._check_replaced)
        self._unsaved.discard(name)
        self._log_written(row)

    def _former_entries(self, row: ScheduleRow) -> set[str]:
        """Return the entries that `start` has stored for the same call and time, before its job was renamed."""
        names = former_names(row.name, self._renamed) if row.name in self._auto_named else ()
        stored = read_schedules(self.queue.store, names) if names else ()
        return {one.name for one in stored if not one.program and not is_other_call(one, row)}

    def _check_setup(self) -> None:
        """Warn once if no node runs, and once if leftover entries fire this program's jobs at other times."""
        store = self.queue.store
        if not self._warned_no_node and not store.sessions():
            self._warned_no_node = True
            self._log_line(
                "warning",
                "no node serves %r: entries fire from when one is started (callboard node --app ...)",
                self.queue,
            )
        if self._warned_leftovers or not self._prefixes:
            return
        for row in read_schedules(store):
            if not row.program and row.name not in self._added and row.name.startswith(tuple(self._prefixes)):
                self._warned_leftovers = True
                self._log_line(
                    "warning",
                    "schedule %s fires job %s too, and this program does not add it: if you changed "
                    "its cron expression, `callboard schedule remove` it; entries that sync() "
                    "writes, and not start(), are removed automatically",
                    row.name,
                    job_name(row.job),
                )

    def _log_written(self, row: ScheduleRow) -> None:
        self._log_line("info", "schedule %s: job %s at %r, %s", row.name, job_name(row.job), row.cron, row.timezone)

    def _log_line(self, level: str, text: str, *values: object) -> None:
        if LEVELS[level] >= LEVELS[self.config.log_level]:
            _LOG.log(LEVELS[level], text, *values)
