"""Periodic jobs declared with `@job(cron=...)`. Nodes whose app defines the job write its entries to the store."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, cast

from callboard.core.checks import name_of, seconds, text
from callboard.core.definitions.job_spec import CronEntry
from callboard.core.definitions.ownership import APP_PREFIX
from callboard.core.errors import InvalidArgument, InvalidSchedule
from callboard.core.scheduling.cron import LINE_MAX, check_steps, parse
from callboard.core.scheduling.schedule import DEFAULT_WINDOW_S, check_policy

if TYPE_CHECKING:
    from collections.abc import Sequence
    from datetime import timedelta

_SPELLED: Final = str.maketrans({" ": "_", "*": "any", ",": "+", "#": "n"})
"""Maps a cron expression to the characters allowed in names. Aliases such as `@daily` need no change."""


class _Unset(str):
    """The default time zone: it equals "UTC", but a project's own zone overrides it."""

    __slots__ = ()


_UTC: Final = _Unset("UTC")


@dataclass(frozen=True, slots=True)
class Cron:
    """A periodic job's schedule: `@job(cron=Cron("0 9 * * MON-FRI", timezone="Europe/Berlin"))`.

    Args:
        line: A cron expression (minute, hour, day of month, month, day of week), an alias such as `@daily`, or an
            interval such as `@every 30s`.
        timezone: An IANA name. Defaults to UTC or, in a Django project, to its TIME_ZONE.
        missed: The policy for ticks missed while there was no leader. "skip" (the default) and "all" fire every tick
            that is still within `window`; "once" fires only the latest.
        window: The time by which a tick may be late, in seconds or as a timedelta. Defaults to 60 seconds for "skip",
            and to a day otherwise.

    Raises:
        InvalidSchedule: The expression is malformed or never fires, or the time zone or policy is unknown.
        InvalidArgument: The window is out of range, or `line` is not 1 to 200 printable characters.
    """

    line: str
    timezone: str = _UTC
    missed: str = "skip"
    window: float | timedelta | None = None

    def __post_init__(self) -> None:
        """Check the values."""
        self.entry("any")

    def entry(self, job: str, zone: str = "UTC") -> CronEntry:
        """Build the cron entry for a job.

        Args:
            job: The job's name, without its version.
            zone: The time zone to use if this schedule names none. Defaults to UTC.

        Returns:
            The entry, named after the job and the expression.

        Raises:
            InvalidSchedule: `zone` is needed and unknown.
            InvalidArgument: The entry's name would be invalid or exceed 200 characters.
        """
        line = self.line
        if isinstance(line, str):  # pyright: ignore[reportUnnecessaryIsInstance] # users may give anything
            line = line.replace("\t", " ")  # as a crontab has it
        read = parse(
            text(line, "a cron expression", LINE_MAX), zone if isinstance(self.timezone, _Unset) else self.timezone
        )
        check_steps(read)
        window_s = DEFAULT_WINDOW_S[check_policy(self.missed)]
        if self.window is not None:
            window_s = seconds(self.window, "window", above_zero=True)
        return CronEntry(entry_name(job, self.line), read.line, read.timezone, self.missed, window_s)


def entries_of(job: str, given: object, zone: str = "UTC") -> tuple[CronEntry, ...]:
    """Build a job's entries from a cron expression, a Cron, or a list of them. `zone` is the default time zone.

    Raises:
        InvalidSchedule: The list is empty, or an expression is invalid or occurs twice.
        InvalidArgument: A value has another type.
    """
    several = cast("Sequence[object]", given if isinstance(given, (list, tuple)) else (given,))
    if not several:
        raise InvalidSchedule(f"job {job!r} is given no cron expression: leave cron= out", job=job)
    entries = tuple((one if isinstance(one, Cron) else Cron(cast("str", one))).entry(job, zone) for one in several)
    if len({entry.name for entry in entries}) < len(entries):
        raise InvalidSchedule(
            f"job {job!r} has one cron expression twice; callboard.Scheduler takes a name for each", job=job
        )
    return entries


def entry_name(job: str, line: str) -> str:
    """Return a readable entry name: `report@0_9_any_any_any`, `report@daily`. Raises InvalidArgument if too long."""
    spelled = " ".join(line.split()).translate(_SPELLED)
    return name_of(f"{job}{'' if spelled.startswith('@') else '@'}{spelled}", "name")


def program_of(app: Sequence[str]) -> str:
    """Return the program name of an app. It does not depend on the modules' order or on scripts' locations."""
    modules = sorted(name.rpartition("/")[2].removesuffix(".py").replace("*", "any") for name in app)
    program = f"{APP_PREFIX}{'+'.join(modules)}"
    try:
        return name_of(program, "program")
    except InvalidArgument:  # too many, or a script with a blank in its name
        return f"{APP_PREFIX}{hashlib.sha256(program.encode()).hexdigest()}"
