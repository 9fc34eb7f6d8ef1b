"""Periodic jobs declared with `@job(cron=...)`. Nodes whose app defines the job write its entries to the store."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, cast

from callboard.core.checks import name_of, seconds, text
from callboard.core.definitions.job_spec import CronEntry
from callboard.core.definitions.ownership import APP_PREFIX
from callboard.core.errors import InvalidArgument, InvalidSchedule
from callboard.core.scheduling.cron import LINE_MAX, read_expression, split_zone
from callboard.core.scheduling.schedule import DEFAULT_MISSED, DEFAULT_WINDOW_S, check_policy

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
            interval such as `@every 30s`. It may begin with its zone: `CRON_TZ=Europe/Berlin 0 6 * * *`.
        timezone: An IANA name. Defaults to UTC or, in a Django project, to its TIME_ZONE.
        missed: The policy for ticks missed while there was no leader. "once" (the default) fires the latest; "skip"
            and "all" fire every tick that is still within `window`.
        window: The time by which a tick may be late, in seconds or as a timedelta. Defaults to any time for "once",
            60 seconds for "skip", and a day for "all".

    Raises:
        InvalidSchedule: The expression is malformed or never fires, or the time zone or policy is unknown.
        InvalidArgument: The window is out of range, or `line` is not 1 to 200 printable characters.
    """

    line: str
    timezone: str = _UTC
    missed: str = DEFAULT_MISSED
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
        timezone = None if isinstance(self.timezone, _Unset) else self.timezone
        timing = timing_of(self.line, timezone, zone, self.missed, self.window)
        return CronEntry(entry_name(job, self.line), *timing)


def timing_of(
    line: str, timezone: str | None, default_zone: str, missed: str, window: float | timedelta | None
) -> tuple[str, str, str, float]:
    """Validate when an entry fires, and return its expression, zone, policy and window. Raises as `Cron` does."""
    if isinstance(line, str):  # pyright: ignore[reportUnnecessaryIsInstance] # users may give anything
        line = re.sub(r"[\t\r\n]", " ", line)  # as a crontab has it
    if timezone is not None and not isinstance(timezone, str):  # pyright: ignore[reportUnnecessaryIsInstance] # as above
        raise InvalidSchedule(f"timezone must be an IANA name such as 'Europe/Berlin', not a {type(timezone).__name__}")
    read = read_expression(text(line, "a cron expression", LINE_MAX), timezone, default_zone)
    window_s = DEFAULT_WINDOW_S[check_policy(missed)] if window is None else seconds(window, "window", above_zero=True)
    return read.line, read.timezone, check_policy(missed), window_s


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
    spelled = " ".join(split_zone(line)[1].split()).translate(_SPELLED)
    return name_of(f"{job}{'' if spelled.startswith('@') else '@'}{spelled}", "name")


def program_of(app: Sequence[str]) -> str:
    """Return the program name of an app. It does not depend on the modules' order or on scripts' locations."""
    modules = sorted(name.rpartition("/")[2].removesuffix(".py").replace("*", "any") for name in app)
    program = f"{APP_PREFIX}{'+'.join(modules)}"
    try:
        return name_of(program, "program")
    except InvalidArgument:  # too many, or a script with a blank in its name
        return f"{APP_PREFIX}{hashlib.sha256(program.encode()).hexdigest()}"
