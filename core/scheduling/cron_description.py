"""Plain-English descriptions of cron expressions."""

from __future__ import annotations

from itertools import product
from typing import Final

_DAYS: Final = ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_MONTHS: Final = (
    "",
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
)
_UNITS: Final = {"S": "second", "M": "minute", "H": "hour"}
_TIMES_MAX: Final = 6


def in_words(line: str) -> str:
    """Describe a valid cron expression, as in "At 08:00, on Monday". Return it unchanged if it is too complex."""
    match line.upper().split():
        case ["@EVERY", period] if period[:-1].isdecimal() and period[-1] in _UNITS:
            count, unit = int(period[:-1]), _UNITS[period[-1]]
            return f"Every {unit}" if count == 1 else f"Every {count} {unit}s"
        case [minute, hour, day, month, weekday]:
            when = _times(minute, hour)
        case _:
            return line
    days = "" if day == "*" else _days_of_month(day)
    weekdays = "" if weekday == "*" else _names(weekday, _DAYS)
    months = "" if month == "*" else _names(month, _MONTHS)
    if not when or (day != "*" and not days) or (weekday != "*" and not weekdays) or (month != "*" and not months):
        return line
    either = " or ".join(part for part in (days and f"the {days}", weekdays) if part)
    prefix = ", " if " to " in either and not days else ", on "
    return when + (f"{prefix}{either}" if either else "") + (f", in {months}" if months else "")


def _times(minute: str, hour: str) -> str:
    """Describe the time fields: `*/20 *` is "Every 20 minutes", `30 2` is "At 02:30". Empty if too complex."""
    minutes, hours = _expanded(minute, 60), _expanded(hour, 24)
    # A step restarts each hour or day, so it is a regular interval only if it divides that.
    if _step(hour) == 1:
        if (step := _step(minute)) and 60 % step == 0:
            return "Every minute" if step == 1 else f"Every {step} minutes"
        return f"Each hour at {_joined([f':{one:02}' for one in minutes])}" if 0 < len(minutes) <= _TIMES_MAX else ""
    if (step := _step(hour)) and 24 % step == 0 and minute.isdecimal():
        return f"Every {step} hours" + (f" at :{int(minute):02}" if int(minute) else "")
    if not minutes or not hours or len(minutes) * len(hours) > _TIMES_MAX:
        return ""
    return f"At {_joined([f'{one:02}:{other:02}' for one, other in product(hours, minutes)])}"


def _step(field: str) -> int:
    """Return N for `*/N`, 1 for `*`, and 0 for anything else."""
    return int(field[2:]) if field.startswith("*/") and field[2:].isdecimal() else int(field == "*")


def _expanded(field: str, size: int) -> list[int]:
    """Return the minutes or hours that a list of numbers and `*/N` matches. Empty for anything else."""
    parts = [range(0, size, step) if (step := _step(part)) else _numbers(part) for part in field.split(",")]
    return sorted({value for part in parts for value in part}) if all(parts) else []


def _numbers(field: str) -> list[int]:
    """Parse a comma-separated list of numbers. Return an empty list for anything else."""
    parts = field.split(",")
    return sorted(map(int, parts)) if all(part.isdecimal() for part in parts) else []


def _days_of_month(field: str) -> str:
    if field == "L":
        return "last day of the month"
    return _joined([f"{day}{_ending(day)}" for day in _numbers(field)])


def _ending(day: int) -> str:
    return {1: "st", 2: "nd", 3: "rd"}.get(day % 10 if day // 10 != 1 else 0, "th")


def _names(field: str, names: tuple[str, ...]) -> str:
    """Spell out weekdays or months given as numbers, abbreviations, lists or ranges. Empty for anything else."""
    short = {name[:3].upper(): name for name in names if name}

    def name(word: str) -> str:
        return names[int(word)] if word.isdecimal() and int(word) < len(names) else short.get(word, "")

    parts = [[name(word) for word in part.split("-")] for part in field.split(",")]
    if any(not all(part) or len(part) > 2 for part in parts):  # noqa: PLR2004 - from and to
        return ""
    return _joined([" to ".join(part) for part in parts])


def _joined(words: list[str]) -> str:
    return words[0] if len(words) == 1 else f"{', '.join(words[:-1])} and {words[-1]}" if words else ""
