"""Cron lines with time zones: when the next tick is. `cronsim` parses and steps them as Debian's cron does.

Five fields: minute, hour, day of month, month, day of week; with `*`, lists, ranges, steps, names (`MON`, `JAN`), and
`L` (last day; `5L` last Friday), `LW` (last weekday), `MON#2` (second Monday). `@hourly`, `@daily` and their like work.
`@every 30s` (`s`, `m`, `h`) fires at the whole multiples of that time since 1970, in whatever zone: all leaders agree.
Ranges of hours, months and days of the week go round: `FRI-SUN`, `22-2`.
Where neither day field starts with `*`, either may match; otherwise both must.

Where clocks change, the rule is:
- A line whose minute and hour both name times (`30 2 * * *`) fires once on each day it names. A time that is jumped
  over fires at the first minute that exists after the gap (Europe/Berlin, 2026-03-29: 02:30 fires at 03:00 CEST). A
  time that comes twice fires the first time only (2026-10-25: 02:30 CEST).
- A line whose minute or hour starts with `*` (`*/30 * * * *`, `0 * * * *`) follows real time: what is jumped over does
  not fire, what comes twice fires twice.
Ticks are instants: strictly ascending, on whole seconds. Two times that fall on one instant are one tick.
Known limit: where a clock changes by half an hour (Australia/Lord_Howe alone), a line that starts with `*` can lose
its ticks in the first half hour after the change.

Zone data comes from `zoneinfo`, which caches what it reads.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo, available_timezones

from cronsim import CronSim, CronSimError

from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidSchedule

LINE_MAX: Final = 200
"""Limit of a cron line, in characters."""
_CACHED_MAX: Final = 10_000
"""A search takes a millisecond, and a leader asks each second for each schedule's next tick after the last one."""
ALIASES: Final = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}

_EVERY: Final = re.compile(r"@every ([0-9]{1,9})([smh])")
_UNITS_S: Final = {"s": 1, "m": 60, "h": 3_600}
_EVERY_MAX_S: Final = 366 * 86_400
_FIELDS: Final = 5
_DAYS: Final = ("SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT")
_MONTHS: Final = ("", "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC")
_ROUND: Final = {1: (0, 24, ()), 3: (1, 12, _MONTHS), 4: (0, 7, _DAYS)}
"""Fields whose ranges go round: the first value, how many there are, and their names."""
_RANGE: Final = re.compile(r"(\d{1,2}|[A-Z]{3})-(\d{1,2}|[A-Z]{3})(?:/(\d{1,2}))?")
_STEP: Final = re.compile(r"\*/(\d{1,9})")
_STEPS: Final = ((60, "minutes", "hour"), (24, "hours", "day"), (31, "days", "month"), (12, "months", "year"),
                 (7, "days", "week"))
_LATEST_MS: Final = 253_370_764_800_000 - 60 * 366 * 86_400_000  # the year 9999, less what a search looks ahead
_FROM: Final = datetime(2023, 12, 31, 23, 59, tzinfo=UTC)  # any: a line that ever fires does so within 50 years of it
_ABBREVIATION: Final = 4
"""Names of zones up to so many letters differ by one letter and by hours."""
_REGIONS: Final = frozenset({"africa", "america", "asia", "atlantic", "australia", "europe", "indian", "pacific"})


class CronLine(NamedTuple):
    """A checked cron line.

    Attributes:
        line: five fields, an alias resolved; or `@every 30s`.
        timezone: an IANA name.
    """

    line: str
    timezone: str


@lru_cache(maxsize=_CACHED_MAX)
def parse(line: str, timezone: str) -> CronLine:
    """Check a cron line and its time zone.

    Raises:
        InvalidSchedule: Raised when the line can't be parsed or never fires, or the zone is unknown.
    """
    zone(timezone)
    if len(line) > LINE_MAX:
        raise InvalidSchedule(f"a cron line has at most {LINE_MAX} characters, not {len(line):,}")
    text = line.strip()
    if text.lower().startswith("@every"):
        return CronLine(_every(text), timezone)
    if text.startswith("@"):
        if text.lower() not in ALIASES:
            raise InvalidSchedule(f"cron line {line!r} is no known alias{did_you_mean(text.lower(), ALIASES)}; "
                                  f"they are {', '.join(ALIASES)}, and such as '@every 30s'")
        text = ALIASES[text.lower()]
    fields = text.split()
    if len(fields) != _FIELDS:
        raise InvalidSchedule(f"cron line {line!r} has {len(fields)} fields, but needs five: "
                              "minute hour day-of-month month day-of-week, for example '0 9 * * MON-FRI'")
    text = " ".join(_rolled_out(field, *_ROUND[at]) if at in _ROUND else field for at, field in enumerate(fields))
    try:
        first = next(CronSim(text, _FROM), None)
    except CronSimError as error:
        if not _fields_are_valid(fields):
            raise InvalidSchedule(f"cron line {line!r} can't be read: {_reason(error)}; "
                                  "fields are minute (0-59) hour (0-23) day (1-31) month (1-12) weekday (0-7)",
                                  cause=error) from error
        first = None  # each field is right, and the day exists in none of its months
    if first is None:
        raise InvalidSchedule(f"cron line {line!r} never fires: no such day comes within 50 years; "
                              "check day of month, month and day of week")
    return CronLine(text, timezone)


def _every(text: str) -> str:
    """The line as it is kept. Raises InvalidSchedule."""
    line = " ".join(text.lower().split())
    if not 0 < _period_s(line) <= _EVERY_MAX_S:
        raise InvalidSchedule(f"cron line {text!r} can't be read: @every takes a whole number with s, m or h, from a "
                              "second to a year, for example '@every 30s' or '@every 90m'")
    return line


def _period_s(line: str) -> int:
    """Of an `@every` line; 0 of others."""
    found = _EVERY.fullmatch(line)
    return 0 if found is None else int(found[1]) * _UNITS_S[found[2]]


def check_steps(cron: CronLine) -> None:
    """Refuse a step that its field can't hold: `*/90` would fire each hour. Only for new lines: old ones go on.

    Raises:
        InvalidSchedule: Raised when there is one; says why.
    """
    if _period_s(cron.line):
        return
    for field, (size, units, whole) in zip(cron.line.split(), _STEPS, strict=True):
        for step in _STEP.findall(field):
            if int(step) > size:
                longer = ("; '0 */3 * * *' and '30 1-23/3 * * *' together are every 90 minutes" if units == "minutes"
                          else "; name the times instead")
                raise InvalidSchedule(f"cron line {cron.line!r}: */{step} would fire once each {whole}, for {units} "
                                      f"begin anew with it: a step is at most {size}{longer}")


def _rolled_out(field: str, first: int, count: int, names: tuple[str, ...]) -> str:
    """The field with its ranges that go round written out: `FRI-SUN` is `5,6,0`."""
    def number(word: str) -> int:
        return int(word) if word.isdecimal() else names.index(word) if word in names else -1

    parts = field.upper().split(",")
    for at, part in enumerate(parts):
        found = _RANGE.fullmatch(part)
        low, high = (number(found[1]), number(found[2])) if found else (0, 0)
        if found and found[3] != "0" and first <= high < low < first + count:
            every = range(low, high + count + 1, int(found[3] or 1))
            parts[at] = ",".join(str((value - first) % count + first) for value in every)
    return ",".join(parts) if parts != field.upper().split(",") else field


def zone(timezone: str) -> tzinfo:
    """The time zone of an IANA name.

    Raises:
        InvalidSchedule: Raised when there is none; says "did you mean" where one is near.
    """
    if timezone == "UTC":
        return UTC
    try:
        return ZoneInfo(timezone)
    except (KeyError, ValueError, OSError) as error:
        near = min((name for name in available_timezones() if _is_slip(timezone, name)), default="")
        hint = f" (did you mean {near!r}?)" if near else ""
        raise InvalidSchedule(f"unknown time zone {timezone[:60]!r}{hint}; use an IANA name such as 'Europe/Berlin' "
                              "or 'UTC'", cause=error) from error


@lru_cache(maxsize=_CACHED_MAX)
def next_after(cron: CronLine, after_ms: int) -> int | None:
    """The first tick after an instant (milliseconds since 1970); None where none comes within 50 years.

    None also for an instant before 1970 or too close to the year 9999.

    Raises:
        InvalidSchedule: Raised when the value was not made by `parse` and is wrong.
    """
    if not 0 <= after_ms <= _LATEST_MS:
        return None
    if period_ms := _period_s(cron.line) * 1000:
        return (after_ms // period_ms + 1) * period_ms
    start = datetime.fromtimestamp(after_ms // 1000, zone(cron.timezone))
    try:
        for tick in CronSim(cron.line, start):
            # While a clock is set back, the times of its second pass come out as those of the first: not later.
            tick_ms = round(tick.timestamp()) * 1000
            if tick_ms > after_ms:
                return tick_ms
    except CronSimError as error:
        raise InvalidSchedule(f"cron line {cron.line!r} can't be read: {_reason(error)}", cause=error) from error
    return None


def ticks_between(cron: CronLine, last_ms: int, now_ms: int, limit: int) -> tuple[int, ...]:
    """The ticks after `last_ms` up to and with `now_ms`, oldest first, at most `limit` of them."""
    ticks: list[int] = []
    tick = next_after(cron, last_ms)
    while tick is not None and tick <= now_ms and len(ticks) < limit:
        ticks.append(tick)
        tick = next_after(cron, tick)
    return tuple(ticks)


def newest_tick(cron: CronLine, last_ms: int, now_ms: int) -> int | None:
    """The newest tick after `last_ms` up to and with `now_ms`, or None; in some 40 steps, however many there are."""
    newest = None
    low, high = last_ms, now_ms
    while low < high:
        middle = (low + high) // 2
        tick = next_after(cron, middle)
        if tick is None or tick > now_ms:
            high = middle
        else:
            newest = low = tick
    return newest


def _is_slip(typed: str, name: str) -> bool:
    """Whether one letter is wrong, missing or too many, two are swapped, the case is another, or a city stands alone.

    Names that are only alike are hours apart: Europe/Munich is not Europe/Zurich, GMT+2 not GMT+0, and PST not EST.
    """
    a, b = typed.casefold().replace(" ", "_"), name.casefold()
    region, _, city = b.partition("/")
    if a == b or (a == city and region in _REGIONS):
        return True
    if len(b) <= _ABBREVIATION or abs(len(a) - len(b)) > 1:
        return False
    start = next((at for at, (one, other) in enumerate(zip(a, b, strict=False)) if one != other), min(len(a), len(b)))
    rest, others = a[start:], b[start:]
    if not rest + others:
        return True
    if not (rest[:1] + others[:1]).isalpha():
        return False
    swapped = rest[:2] == others[1::-1] and rest[2:] == others[2:]
    return swapped or rest == others[1:] or rest[1:] in (others, others[1:])


def _fields_are_valid(fields: list[str]) -> bool:
    """Each field by itself can be read."""
    try:
        for index in range(_FIELDS):
            CronSim(" ".join(field if at == index else "*" for at, field in enumerate(fields)), _FROM)
    except CronSimError:
        return False
    return True


def _reason(error: CronSimError) -> str:
    """What cronsim says, as part of a sentence: `bad hour`."""
    return str(error).lower()
