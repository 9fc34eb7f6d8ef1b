"""Periodic jobs: cron entries that are kept in the store and fired by the leader."""

from __future__ import annotations

import logging
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Final, Self

from callboard.backends.forks import ProcessLock
from callboard.core.body import decode_body
from callboard.core.checks import did_you_mean, name_of, seconds
from callboard.core.definitions.definition import BoundJob
from callboard.core.definitions.options import PUSH_OPTIONS
from callboard.core.errors import CodecError, InvalidArgument, InvalidSchedule, UnknownOption
from callboard.core.events import LEVELS
from callboard.core.job import Job
from callboard.core.records import NewJob, ScheduleRow
from callboard.core.registry import registry
from callboard.core.scheduling.cron import check_steps, next_after, parse
from callboard.core.scheduling.job_cron import entry_name
from callboard.core.scheduling.schedule import DEFAULT_WINDOW_S, check_policy, job_name
from callboard.core.scheduling.stored_cron import check_flow, put_schedule, read_schedules, remove_schedule
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.store_clock import instant
from callboard.pushes.cron_entries import push_due, sync_entries
from callboard.pushes.job_template import Debounced, JobsTogether, refuse_debounced, refuse_on_duplicate
from callboard.queue import bound_job
from callboard.queue.unnamed_store import check_push

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import datetime, timedelta
    from types import TracebackType

    from callboard.queue import Queue

_LOG: Final = logging.getLogger("callboard.scheduler")
_OF_ONE_JOB: Final = frozenset({"id", "eta", "on_duplicate"})
_OPTIONS: Final = tuple(name for name in PUSH_OPTIONS if name not in _OF_ONE_JOB)
_FLOW_ID: Final = "flow"
"""The placeholder id of a workflow stored in an entry. Each tick replaces it."""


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
        last_fired: The latest tick that fired, or None.
        program: The program whose `sync` declared it. If empty, the entry stays until it is removed.
        paused: True if it is paused. It then has no next tick.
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


class Scheduler:
    """A manager of periodic jobs. It stores cron entries, which the cluster's leader fires.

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
        self._auto_named: dict[str, tuple[NewJob, ...]] = {}
        self._prefixes: set[str] = set()  # of the generated entry names

    def add(
        self,
        job: Job | BoundJob | JobsTogether,
        cron: str,
        name: str | None = None,
        *,
        timezone: str | None = None,
        missed: str = "skip",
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
            missed: The policy for ticks missed while there was no leader. "skip" (the default) and "all" fire every
                tick within `window`; "once" fires only the latest.
            window: Seconds or a timedelta by which a tick may be late. Defaults to 60 seconds for "skip", else a day.
            **options: Job options, as for `Queue.push`, except `id` and `eta`.

        Returns:
            The entry's name.

        Raises:
            InvalidSchedule: The expression can't be parsed or never fires, the time zone or policy is unknown, or the
                default name is already used with other arguments or options.
            UsageError: The job or its options are invalid, as for `Queue.push`.
            StoreUnavailable: The entry is written at once, and the store can't be reached.
        """
        new, *steps = self._jobs(job, options)  # first, since its error explains swapped `job` and `cron`
        read = parse(cron, timezone or self.config.timezone)
        check_steps(read)
        window_s = DEFAULT_WINDOW_S[check_policy(missed)]
        if window is not None:
            window_s = seconds(window, "window", above_zero=True)
        with self._lock():
            entry = name_of(name, "name") if name is not None else self._name_for(new, steps, cron)
            own = new if new.name == FLOW_NAME else replace(new, id=entry)
            self._added[entry] = ScheduleRow(
                entry, read.line, read.timezone, missed, window_s, own, 0, steps=tuple(steps)
            )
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
        return tuple(_entry(row) for row in sorted(read_schedules(self.queue.store), key=lambda row: row.name))

    def sync(self, program: str) -> tuple[str, ...]:
        """Atomically replace a program's stored entries with those added to this scheduler.

        Entries of other programs, and those written by `start`, stay. An entry added after this call is written at
        once, and stays until it is removed.

        Args:
            program: Your program's name: the same in every release, and unique on this store.

        Returns:
            The names of the entries that were removed.

        Raises:
            QueueFull: A replaced entry has a tick due, and its queue is full. Nothing is changed.
            StoreUnavailable: The store can't be reached. Nothing is changed.
        """
        name_of(program, "program")
        check_push(self.queue)
        store = self.queue.store
        with self._lock():
            stored = {row.name: row for row in read_schedules(store)}
            rows = [row._replace(program=program) for row in self._added.values()]
            gone = sync_entries(store, program, rows, stored)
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

    def _jobs(self, job: Job | BoundJob | JobsTogether, options: dict[str, Any]) -> Sequence[NewJob]:
        """Build the record of a job, or the records of a workflow."""
        for name in options:
            if name in _OF_ONE_JOB:
                raise UnknownOption(
                    f"a schedule has no option {name!r}: each tick's job gets its own; it has {', '.join(_OPTIONS)}"
                )
        if not isinstance(job, (BoundJob, Job)) and isinstance(job, JobsTogether):  # pyright: ignore[reportUnnecessaryIsInstance]  # callers pass anything
            jobs = job.jobs(_FLOW_ID, self.queue.name, options)
            check_flow(job_name(jobs[0]), jobs)
            return jobs
        bound_job(job).definition.refuse_single("at the ticks of a cron entry")
        new = self.queue.prepare(job, options)
        if new.on_duplicate == "raise":
            raise refuse_on_duplicate(new.name, "at the ticks of a cron entry")
        if isinstance(new, Debounced):
            raise refuse_debounced(new.name, "at the ticks of a cron entry", "give the entry a plain key, unique=...")
        return [new]

    def _name_for(self, new: NewJob, steps: Sequence[NewJob], cron: str) -> str:
        """Generate a readable entry name. Refuse it if it would replace the same job with other arguments."""
        shown, jobs = job_name(new), (replace(new, id=""), *steps)
        try:
            definition = registry.find(new.name)  # drop the version, so that a newer one replaces this entry
            plain = shown if definition is None else definition.plain_name
            name = entry_name(plain, cron)
        except InvalidArgument as error:
            raise InvalidSchedule(f"job {shown!r} at {cron!r} needs a name of its own: give name=...") from error
        self._prefixes.add(f"{plain}@")
        if self._auto_named.setdefault(name, jobs) != jobs:
            raise InvalidSchedule(
                f"job {shown!r} is scheduled at {cron!r} already, with other arguments or "
                "options: give each a name=...",
                job=shown,
            )
        return name

    def _put(self, name: str) -> None:
        store, row = self.queue.store, self._added[name]
        row = row._replace(last_tick_ms=store.store_now_ms())
        push_due(store, [row], read_schedules(store, [name]))
        if not getattr(store, "is_read_only", False):  # a replay imports programs that declare entries
            put_schedule(store, row)
        self._unsaved.discard(name)
        self._log_written(row)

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


def _entry(row: ScheduleRow) -> ScheduleEntry:
    """Convert a row, leaving out unreadable parts: another version may have written it."""
    try:
        next_ms = None if row.unreadable or row.paused else next_after(parse(row.cron, row.timezone), row.last_tick_ms)
    except InvalidSchedule:
        next_ms = None
    try:
        arguments = {} if row.job.name == FLOW_NAME else decode_body(row.job.body)[0]
    except CodecError:
        arguments = {}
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
    )
