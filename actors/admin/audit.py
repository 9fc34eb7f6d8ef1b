"""The audit log of admin commands: each command, and the setting that it replaced."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from msgspec import structs

from callboard.core.cluster.command_check import BY_MAX
from callboard.core.execution.slots import DRAINING, EVERY_NODE
from callboard.core.kv.values import ByIds
from callboard.core.leader.stored_holds import read_holds
from callboard.core.leader.stored_retention import read_settings
from callboard.core.limits.stored_declared import read_sources
from callboard.core.limits.stored_stops import stop_in_force
from callboard.core.messages import (
    LONG_COMMANDS,
    CancelJob,
    Done,
    DrainNode,
    PauseName,
    PauseSchedule,
    RemoveSchedule,
    RunSchedule,
    Scale,
    SetHours,
    SetKeyLimit,
    SetLimits,
    SetPaused,
    SetRetention,
    StopKey,
)
from callboard.core.monitoring.changes import SAVED, Changed, record
from callboard.core.records import CancelResult
from callboard.core.scheduling import opening_hours
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from callboard.core.leader.holds import Holds
    from callboard.core.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import ScheduleRow

_COUNTING: Final[tuple[type[Message], ...]] = (*LONG_COMMANDS, RemoveSchedule)
"""Commands that changed nothing if their reply's count is 0."""
_OMITTED: Final = frozenset(("job_id", "job_ids", "token", "tokens", "tenant", "replace", "delay_s", "eta_ms"))
"""Omitted fields. They may identify people and would outlive their jobs, or they are no setting."""
_SUBJECT_FIELDS: Final = ("queue", "key", "name", "node")


def in_force(store: JobStore, command: Message) -> Message | None:  # noqa: PLR0911 - one for each setting
    """Return the command that would restore the setting which this one changes, or None. Store errors propagate."""
    match command:
        case SetPaused() | SetLimits() | Scale() | SetHours():
            return _of_queue(store, command)
        case DrainNode(node):
            return DrainNode(node, bool(store.read_entries([ByIds(DRAINING, [node])]).entries[0]))
        case SetKeyLimit(key):
            limit = read_sources(store, [key])[key].override
            return SetKeyLimit(key) if limit is None else SetKeyLimit(key, *limit)
        case SetRetention(queue, key):
            return SetRetention(queue, key, *read_settings(store).rule(queue, key))
        case StopKey(key):
            return stop_in_force(store, key)
        case PauseName():
            return _of_name(read_holds(store), command)
        case PauseSchedule(name):
            return next((PauseSchedule(name, row.paused) for row in read_schedules(store, [name])), None)
        case _:
            return None


def _of_name(holds: Holds, command: PauseName) -> PauseName | None:
    """Return the name's state. No command restores the other holds that a resume ends."""
    is_paused = command.name in holds.paused
    ends_others = any(holds.covers(command.name, name) for name in (*holds.paused, *holds.breakers))
    return None if ends_others and not (command.paused or is_paused) else PauseName(command.name, is_paused)


def _of_queue(store: JobStore, command: SetPaused | SetLimits | Scale | SetHours) -> Message | None:
    queue = command.queue
    if isinstance(command, Scale):
        slots = {one.node: one.slots for one in store.desired() if one.queue == queue}
        name = command.node or EVERY_NODE
        whole = name != EVERY_NODE or slots.keys() <= {EVERY_NODE}  # otherwise it also replaces per-node values
        return Scale(queue, slots.get(name), command.node) if whole else None
    if isinstance(command, SetHours):
        found = opening_hours.openings(store, [queue]).get(queue)
        if found is None:
            return SetHours(queue)
        return None if found.unreadable else SetHours(queue, found.open, found.zone)
    (counts,) = store.counts([queue])
    if isinstance(command, SetPaused):
        return SetPaused(queue, counts.paused)
    return SetLimits(queue, counts.max_depth, counts.aging_s)


def _as_stored(command: Message) -> Message:
    """Normalise an executed command to the form that `in_force` returns afterwards."""
    match command:
        case SetHours(queue, None):
            return SetHours(queue)
        case SetHours(queue, text, zone):
            found = opening_hours.parse(text, zone)
            return SetHours(queue, found.text, found.zone)
        case SetKeyLimit(key, None, None):
            return SetKeyLimit(key)
        case StopKey(key, False):
            return StopKey(key, stopped=False)
        case StopKey():
            return structs.replace(command, replace=False)
        case _:
            return command


def record_command(store: JobStore, command: Message, before: Message | None, by: str, done: Done) -> None:
    """Record an executed command, unless it changed nothing. Store errors propagate."""
    command = _as_stored(command)
    late = isinstance(command, CancelJob) and done.count == CancelResult.TOO_LATE
    if command == before or late or (isinstance(command, (*_COUNTING, StopKey, RunSchedule)) and not done.count):
        return
    fields = _fields(command)
    subject = next((str(fields[name]) for name in _SUBJECT_FIELDS if fields.get(name)), "")
    record(
        store,
        Changed(
            type(command).__name__,
            subject,
            printable(by)[:BY_MAX],
            fields,
            None if before is None else _fields(before),
            done.count if isinstance(command, _COUNTING) else 1,
        ),
    )


def record_entry(store: JobStore, row: ScheduleRow, was: ScheduleRow | None, by: str) -> None:
    """Record that a cron entry was saved, and whether that paused or resumed it. Store errors propagate."""

    def fields(one: ScheduleRow) -> dict[str, str]:
        return {"name": one.name, "cron": one.cron, "zone": one.timezone}

    before = None if was is None or was.unreadable else fields(was)
    record(store, Changed(SAVED, row.name, printable(by)[:BY_MAX], fields(row), before, 1))
    paused = PauseSchedule(row.name, was is not None and was.paused)
    record_command(store, PauseSchedule(row.name, row.paused), paused, by, Done())


def _fields(command: Message) -> dict[str, Any]:
    return {name: value for name, value in structs.asdict(command).items() if name not in _OMITTED}
