"""Schedules for beat entries: `crontab` and fixed intervals."""

from __future__ import annotations

import re
import warnings
from datetime import timedelta
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.celery.exceptions import NotKept, Unsupported
from callboard.core.errors import InvalidSchedule

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__ = ["crontab", "maybe_schedule", "schedule", "solar"]

_DAYS: Final = ("sun", "mon", "tue", "wed", "thu", "fri", "sat")
_MONTHS: Final = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_PART: Final = re.compile(r"(\*|\w+)(?:-(\w+))?(?:/(\d+))?")
_UNITS: Final = ((86_400, "0 0 * * *"), (3_600, "0 * * * *"), (60, "* * * * *"))
"""The tick intervals available to interval schedules, each with its cron expression."""


class _Field(NamedTuple):
    name: str
    low: int
    high: int
    names: tuple[str, ...] = ()


_FIELDS: Final = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day_of_month", 1, 31),
    _Field("month_of_year", 1, 12, _MONTHS),
    _Field("day_of_week", 0, 6, _DAYS),
)


class schedule:  # noqa: N801 - Celery's name
    """A fixed interval of `run_every` seconds (or a timedelta), counted from 1970.

    Raises:
        InvalidSchedule: The interval is shorter than a second.
    """

    def __init__(
        self,
        run_every: float | timedelta | None = None,
        relative: bool = False,  # noqa: FBT001, FBT002 - Celery's signature
        nowfun: Any = None,
        app: Any = None,
    ) -> None:
        """Validate the interval. `relative` is ignored: counting from 1970 already aligns it with the clock."""
        del relative, nowfun, app
        every = run_every if isinstance(run_every, timedelta) else timedelta(seconds=run_every or 0)
        if every < timedelta(seconds=1):
            raise InvalidSchedule(f"a beat entry can be due every second, not every {every.total_seconds():g} s")
        self.run_every = every
        if every.microseconds:
            warnings.warn(
                f"a beat entry is due in whole seconds: every {self.every_s} s, not {every.total_seconds():g}",
                NotKept,
                stacklevel=2,
            )

    @property
    def every_s(self) -> int:
        """The interval in whole seconds."""
        return round(self.run_every.total_seconds())

    @property
    def unit_s(self) -> int:
        """The seconds between two ticks of its cron entry."""
        return next((unit_s for unit_s, _ in _UNITS if self.every_s % unit_s == 0), 60)

    @property
    def line(self) -> str:
        """The cron expression for those ticks."""
        return dict(_UNITS)[self.unit_s]

    def instants_s(self, tick_s: int) -> list[int]:
        """Return the due instants from this tick up to the next."""
        first = -(-tick_s // self.every_s) * self.every_s
        return list(range(first, tick_s + self.unit_s, self.every_s))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, schedule) and self.run_every == other.run_every

    def __hash__(self) -> int:
        return hash(self.run_every)

    def __repr__(self) -> str:
        return f"<every {self.run_every.total_seconds():g} s>"


class crontab:  # noqa: N801 - Celery's name
    """A schedule that is due when minute, hour, month and both day fields match.

    Each field is a number, a list of numbers, or a text as in a cron expression. All default to "*".

    Raises:
        InvalidSchedule: A field can't be parsed.
    """

    def __init__(
        self,
        minute: Any = "*",
        hour: Any = "*",
        day_of_week: Any = "*",
        day_of_month: Any = "*",
        month_of_year: Any = "*",
        nowfun: Any = None,
        **_: Any,
    ) -> None:
        if nowfun is not None:
            warnings.warn(
                "crontab(nowfun=...) is ignored: all entries use the app's timezone; for another one "
                "use callboard.job(cron=callboard.Cron(expression, timezone=...))",
                NotKept,
                stacklevel=2,
            )
        self._orig_minute = minute
        self._orig_hour = hour
        self._orig_day_of_week = day_of_week
        self._orig_day_of_month = day_of_month
        self._orig_month_of_year = month_of_year
        given = (minute, hour, day_of_month, month_of_year, day_of_week)
        self._lines = tuple(_line(field, one) for field, one in zip(_FIELDS, given, strict=True))
        self.minute, self.hour, self.day_of_month, self.month_of_year, self.day_of_week = (
            _values(field, one) for field, one in zip(_FIELDS, given, strict=True)
        )

    @classmethod
    def from_string(cls, line: str) -> crontab:
        """Create a crontab from a cron expression with five fields."""
        fields = line.split()
        if len(fields) != len(_FIELDS):
            raise InvalidSchedule(f"a crontab has five fields, not {line!r}")
        minute, hour, day_of_month, month, day_of_week = fields
        return cls(minute, hour, day_of_week, day_of_month, month)

    @property
    def weekdays(self) -> frozenset[int]:
        """The weekdays to check separately: a cron expression can't require both day fields to match."""
        both = len(self.day_of_month) < 31 and len(self.day_of_week) < 7  # noqa: PLR2004 - days
        return frozenset(self.day_of_week) if both else frozenset()

    @property
    def line(self) -> str:
        """The cron expression for callboard's entry."""
        fields = list(self._lines)
        if self.weekdays:
            fields[-1] = "*"
        return " ".join(fields)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, crontab) and self._key() == other._key()

    def __hash__(self) -> int:
        return hash(self._key())

    def _key(self) -> tuple[frozenset[int], ...]:
        return tuple(map(frozenset, (self.minute, self.hour, self.day_of_month, self.month_of_year, self.day_of_week)))

    def __repr__(self) -> str:
        return f"<crontab: {' '.join(self._lines)} (m/h/dM/MY/d)>"


class solar:  # noqa: N801 - Celery's name
    """Celery's solar schedule, which is not supported."""

    def __init__(self, *_: Any, **__: Any) -> None:
        """Raise Unsupported."""
        raise Unsupported("solar() schedules are not supported: give crontab() a time of day")


def maybe_schedule(when: Any, *_: Any, **__: Any) -> Any:
    """Convert seconds or a timedelta to a schedule, and return a schedule unchanged.

    Raises:
        InvalidSchedule: The value has another type.
        Unsupported: The schedule's class has its own `is_due`.
    """
    if isinstance(when, (int, float, timedelta)) and not isinstance(when, bool):
        return schedule(when)
    if isinstance(when, (schedule, crontab)):
        if hasattr(when, "is_due"):
            raise Unsupported(
                f"{type(when).__name__}.is_due is not supported, because nodes use cron expressions: let "
                "the task decide whether it has something to do"
            )
        return when
    raise InvalidSchedule(f"a beat entry's schedule is seconds, a timedelta, crontab() or schedule(), not {when!r}")


def _line(field: _Field, given: Any) -> str:
    """Format one field of a cron expression. A step such as `*/5` follows the clock, and is kept as written."""
    values = _values(field, given)
    if len(values) == field.high - field.low + 1:
        return "*"
    if isinstance(given, str) and re.fullmatch(r"\*/\d+", given.strip()):
        return given.strip()
    return ",".join(map(str, sorted(values)))


def _values(field: _Field, given: Any) -> set[int]:
    if isinstance(given, str):
        found = {value for part in given.replace(" ", "").split(",") for value in _part(field, part)}
    elif isinstance(given, int):
        found = {given}
    else:
        found = {value for one in given for value in _values(field, one)}
    if field.name == "day_of_week":
        found = {0 if value == 7 else value for value in found}  # noqa: PLR2004 - 7 is also Sunday
    if not found or min(found) < field.low or max(found) > field.high:
        raise InvalidSchedule(f"crontab({field.name}=...) takes {field.low} to {field.high}, not {given!r}")
    return found


def _part(field: _Field, part: str) -> Iterable[int]:
    match = _PART.fullmatch(part)
    if match is None:
        raise InvalidSchedule(f"crontab({field.name}={part!r}) can't be read")
    first, last, step = match.groups()
    if first == "*":
        values = list(range(field.low, field.high + 1))
    else:
        low = _number(field, first)
        high = low if last is None and step is None else field.high if last is None else _number(field, last)
        values = (
            list(range(low, high + 1)) if low <= high else [*range(low, field.high + 1), *range(field.low, high + 1)]
        )
    if step is not None and int(step) == 0:
        raise InvalidSchedule(f"crontab({field.name}={part!r}) has a step of 0")
    return values[:: int(step or 1)]


def _number(field: _Field, text: str) -> int:
    if text.isdecimal():
        return int(text)
    if text.lower()[:3] in field.names:
        return field.names.index(text.lower()[:3]) + field.low
    raise InvalidSchedule(f"crontab({field.name}=...) can't be read: there is no {text!r}")
