"""Opening hours, outside which the leader assigns no job of a queue. They are stored as one entry per queue.

Stores don't interpret them: the leader removes closed queues from its snapshot (`without_closed`).

Where clocks change, the rule is that of cron (`core/scheduling/cron.py`): a time that is jumped over comes at the end
of the gap, and one that comes twice counts the first time. So a window opens once and closes once, or lies in the gap
and is left out on that day.
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass
from datetime import date, datetime, time, timedelta
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple, cast
from zoneinfo import available_timezones

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, InvalidArgument, InvalidSchedule
from callboard.core.kv.values import ByIds, Change, Drop, InList, Put
from callboard.core.scheduling import cron
from callboard.core.text.printable import quoted, span

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence
    from datetime import tzinfo

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch, Survey

HOURS: Final = "hours"
"""The entry kind, and the topic notified when an entry changes."""
DEFAULT_ZONE: Final = "UTC"
WINDOWS_MAX: Final = 24
TEXT_MAX: Final = 500
"""The maximum characters of opening hours or a time zone, as entered."""
CATCH_UP_MS: Final = 15 * 60_000
"""The time after opening in which a queue's backlog raises no alert. It is capped at a quarter of the open period."""

_DAY: Final = 24 * 60
_NOON: Final = 12 * 60
_DAYS_AROUND: Final = 4
"""The days to search for the previous and next change, allowing for a skipped window or day."""
_TIME: Final = r"(\d{1,2})(?:[:.h]?(\d\d))?\s*(am|pm|h)?"
_WINDOW: Final = re.compile(rf"{_TIME}\s*(?:[-\u2010-\u2015\u2212]+|to)\s*{_TIME}", re.IGNORECASE)
_EXAMPLE: Final = "write them as 22:00-06:00, or 9-12,14-17 for several windows"
_LIFT: Final = "to have it open all day, lift its hours (`--open always`; None in Python)"


class Hours(NamedTuple):
    """A queue's daily opening hours.

    Attributes:
        windows: The minute of the day at which each opens, and the one at which it closes: if lower, on the next day.
        zone: An IANA name.
    """

    windows: tuple[tuple[int, int], ...]
    zone: str

    @property
    def text(self) -> str:
        """The windows, as `parse` reads them."""
        return ",".join("-".join(f"{at // 60:02}:{at % 60:02}" for at in window) for window in self.windows)


@dataclass(frozen=True, slots=True)
class Opening:
    """A queue's opening hours and current status. Times are milliseconds since 1970, by the store's clock.

    Attributes:
        open: The daily windows, such as `22:00-06:00`.
        zone: An IANA name.
        closed: None of its jobs is being assigned.
        at_ms: The time of this status.
        since_ms: The time at which it last opened or closed.
        until_ms: The time at which it next closes or opens; None if its hours are unreadable.
        unreadable: The reason why they are unreadable, in which case the queue counts as closed; otherwise empty.
    """

    open: str
    zone: str
    closed: bool
    at_ms: int
    since_ms: int = 0
    until_ms: int | None = None
    unreadable: str = ""

    @property
    def brief(self) -> str:
        """A short status, such as `closed until 22:00 Europe/Berlin`."""
        if self.until_ms is None:
            return "closed, as its hours can't be read"
        until = datetime.fromtimestamp(self.until_ms // 1000, cron.zone(self.zone))
        return f"{'closed' if self.closed else 'open'} until {until:%H:%M} {self.zone}"

    def describe(self, queue: str) -> str:
        """Return the text that follows "queue NAME is": the status with the hours and time left, or with a remedy."""
        if self.until_ms is None:
            return (
                f"{self.brief} ({self.unreadable}); set them again with `callboard limit {queue} --open HOURS`, or "
                "lift them with `--open always`"
            )
        left = span(self.until_ms - self.at_ms)
        return f"{self.brief}: it {'opens' if self.closed else 'closes'} in {left} (hours: {self.open})"

    @property
    def excused(self) -> bool:
        """True if a backlog is expected, because the queue is closed as scheduled or has just opened."""
        if self.until_ms is None:
            return False
        return self.closed or self.at_ms - self.since_ms < min(CATCH_UP_MS, (self.until_ms - self.since_ms) / 4)


# Parsing --------------------------------------------------------------------------------------------------------------


def asked_for(text: object, zone: object = None) -> Hours | None:
    """Parse an operator's setting. Return None for None or `always`. Raises InvalidArgument."""
    if text is not None and not (isinstance(text, str) and text.strip().lower() == "always"):
        return parse(text, DEFAULT_ZONE if zone is None else zone)
    if zone is not None:
        raise InvalidArgument("a time zone goes with opening hours: give both, such as 22:00-06:00 and Europe/Berlin")
    return None


def parse(text: object, zone: object = DEFAULT_ZONE) -> Hours:
    """Read hours such as `22:00-06:00`, `22-6` or `9am-12pm, 14:00 - 17:30`, and a zone in any case.

    Raises:
        InvalidArgument: They can't be read, are ambiguous, never close, or the zone is unknown; says what to write.
    """
    if not isinstance(text, str) or len(text) > TEXT_MAX:
        raise InvalidArgument(f"opening hours are a text of at most {TEXT_MAX} characters: {_EXAMPLE}")
    if not isinstance(zone, str) or len(zone) > TEXT_MAX:
        raise InvalidArgument("a time zone is an IANA name, such as 'Europe/Berlin' or 'UTC'")
    parts = [part.strip() for part in re.split(r"[,;]", text)]
    windows = sorted(set(map(_window, parts)))
    name = zone.strip()
    hours = _checked(windows, name if name == DEFAULT_ZONE else _zones().get(name.casefold().replace(" ", "_"), name))
    _refuse_twelve_hour_clock(parts)
    return hours


def _refuse_twelve_hour_clock(parts: Sequence[str]) -> None:
    """Raise InvalidArgument for a window that is probably meant to end after noon: `9-5`, or `1-5` after `9-12`.

    A leading zero, am, pm or h says which hour is meant. So does the form of `Hours.text`.
    """
    before = _DAY  # the end of the previous window, if that may be on a 12-hour clock too
    for part in parts:
        typed = cast("re.Match[str]", _WINDOW.fullmatch(part))
        read = opens, closes = _window(part)
        as_read, meant = Hours((read,), DEFAULT_ZONE).text, read
        may_be_twelve = int(typed[1]) * 60 <= _NOON
        if part != as_read and _may_be_pm(typed[4], typed[6]):
            if closes < opens < closes + _NOON and may_be_twelve:
                meant = opens, closes + _NOON
            elif _may_be_pm(typed[1], typed[3]) and opens < closes and opens < before <= opens + _NOON:
                meant = opens + _NOON, closes + _NOON
        if meant != read:
            raise InvalidArgument(
                f"the opening hours {quoted(part)} can mean two things: write {Hours((meant,), DEFAULT_ZONE).text} "
                f"if they end after noon, or else {as_read}"
            )
        before = closes if may_be_twelve else _DAY


def _may_be_pm(hour: str, suffix: str | None) -> bool:
    return not suffix and not hour.startswith("0") and int(hour) * 60 < _NOON


def _window(text: str) -> tuple[int, int]:
    found = _WINDOW.fullmatch(text)
    if found is None:
        raise InvalidArgument(f"the opening hours {quoted(text)} can't be read: {_EXAMPLE}")
    if found[6] and found[6].lower() != "h" and not found[3]:
        raise InvalidArgument(f"the opening hours {quoted(text)} can mean two things: say am or pm at both ends")
    opens, closes = _minute(text, *found.group(1, 2, 3)), _minute(text, *found.group(4, 5, 6))
    if opens % _DAY == closes % _DAY:
        raise InvalidArgument(
            f"the opening hours {quoted(text)} end when they begin: {_LIFT}; to keep it closed, pause it"
        )
    return opens % _DAY, closes or _DAY


def _minute(window: str, hour: str, minute: str | None, half: str | None) -> int:
    hours, minutes, half = int(hour), int(minute or 0), (half or "h").lower()
    if minutes not in range(60) or hours * 60 + minutes > _DAY or (half != "h" and hours not in range(1, 13)):
        raise InvalidArgument(
            f"the opening hours {quoted(window)} name a time that no day has: times go from 00:00 "
            "to 24:00, or from 12am to 11:59pm"
        )
    return (hours if half == "h" else hours % 12 + 12 * (half == "pm")) * 60 + minutes


@cache
def _zones() -> Mapping[str, str]:
    return {name.casefold(): name for name in available_timezones()}


def _checked(windows: Sequence[tuple[int, int]], zone: str) -> Hours:
    """Validate windows and a time zone. Raises InvalidArgument."""
    if not 1 <= len(windows) <= WINDOWS_MAX:
        raise InvalidArgument(f"opening hours have 1 to {WINDOWS_MAX} windows, not {len(windows):,}")
    hours = Hours(tuple(windows), zone)
    if all(any((closes - start) % _DAY < (end - start) % _DAY for start, end in windows) for _, closes in windows):
        raise InvalidArgument(f"the opening hours {hours.text} cover the whole day: {_LIFT}")
    try:
        cron.zone(zone)
    except InvalidSchedule as error:
        raise InvalidArgument(error.message, cause=error) from error
    return hours


# Opening and closing times --------------------------------------------------------------------------------------------


def opening_at(hours: Hours, now_ms: int) -> Opening:
    """Return the status at a given time. A window includes its start and excludes its end."""
    changes = _changes(hours, datetime.fromtimestamp(now_ms // 1000, cron.zone(hours.zone)).date())
    past = sum(at_ms <= now_ms for at_ms in changes)
    return Opening(hours.text, hours.zone, past % 2 == 0, now_ms, changes[past - 1], changes[past])


@lru_cache(maxsize=4_096)
def _changes(hours: Hours, today: date) -> tuple[int, ...]:
    """Return the alternating opening and closing times for the days around `today`."""
    zone = cron.zone(hours.zone)
    midnights = [datetime.combine(today + timedelta(days), time()) for days in range(-_DAYS_AROUND, _DAYS_AROUND + 1)]
    changes: list[int] = []
    for opens_ms, closes_ms in sorted(
        (_instant_ms(midnight, opens, zone), _instant_ms(midnight, closes + _DAY * (closes < opens), zone))
        for midnight in midnights
        for opens, closes in hours.windows
    ):
        if changes and opens_ms <= changes[-1]:
            changes[-1] = max(changes[-1], closes_ms)
        elif opens_ms < closes_ms:
            changes += opens_ms, closes_ms
    return tuple(changes)


def _instant_ms(midnight: datetime, minute: int, zone: tzinfo) -> int:
    """Return the first instant at which the zone's clocks show this time or a later one."""
    shown = (midnight + timedelta(minutes=minute)).replace(tzinfo=zone)
    while shown.timestamp() > shown.replace(fold=1).timestamp():  # true only within a daylight saving gap
        shown += timedelta(minutes=1)
    return round(shown.timestamp()) * 1000


# Storage --------------------------------------------------------------------------------------------------------------


def set_hours(store: KvStore, queue: str, hours: Hours | None) -> None:
    """Durably replace or remove a queue's hours, and notify the leader."""
    write = Drop(HOURS, queue) if hours is None else Put(HOURS, queue, encode([hours.windows, hours.zone]))
    store.apply_changes([Change((write,), notify=(HOURS,))], durable=True)


def openings(store: KvStore, queues: Sequence[str] | None = None, epoch: Epoch | None = None) -> dict[str, Opening]:
    """Return the current status of each queue that has hours, optionally only among `queues`, in one read."""
    found = store.read_entries([InList(HOURS) if queues is None else ByIds(HOURS, queues)], epoch)
    return {entry.id: _opening_of(entry, found.now_ms) for entry in sorted(found.entries[0])}


def _opening_of(entry: KvEntry, now_ms: int) -> Opening:
    try:
        return opening_at(_hours_of(entry.data), now_ms)
    except (CodecError, InvalidArgument) as error:
        return Opening("", "", closed=True, at_ms=now_ms, unreadable=error.message)


@lru_cache(maxsize=4_096)
def _hours_of(data: bytes) -> Hours:
    """Decode stored hours. Raises CodecError, or InvalidArgument, as for a zone unknown to this machine."""
    match decode(data):
        case [list() as windows, str() as zone, *_] if len(zone) <= TEXT_MAX:
            return _checked([_stored_window(one) for one in cast("list[object]", windows)], zone)
        case _:
            raise CodecError("they are not a list of windows with a time zone")


def _stored_window(window: object) -> tuple[int, int]:
    match window:
        case [int() as opens, int() as closes, *_] if 0 <= opens < _DAY >= closes > 0 and (closes - opens) % _DAY:
            return opens, closes
        case _:
            raise CodecError("a window is not two minutes of a day")


# Effects on assignment and alerts -------------------------------------------------------------------------------------


def closed_of(found: Mapping[str, Opening]) -> frozenset[str]:
    """Return the closed queues."""
    return frozenset(queue for queue, one in found.items() if one.closed)


def excused_of(found: Mapping[str, Opening]) -> frozenset[str]:
    """Return the queues whose backlog should raise no alert."""
    return frozenset(queue for queue, one in found.items() if one.excused)


def next_change_s(found: Iterable[Opening]) -> float:
    """Return the seconds from the read until any of the queues opens or closes, or infinity."""
    return min(((one.until_ms - one.at_ms) / 1000 for one in found if one.until_ms is not None), default=math.inf)


def without_closed(survey: Survey, closed: Collection[str]) -> Survey:
    """Remove the ready jobs of closed queues from the leader's snapshot."""
    if not closed:
        return survey
    return survey._replace(
        ready={queue: jobs for queue, jobs in survey.ready.items() if queue not in closed},
        isolated=tuple(job for job in survey.isolated if job.queue not in closed),
    )


def waiting_since(first_ms: Mapping[str, int], found: Mapping[str, Opening]) -> dict[str, int]:
    """Return the time since which each open queue's next job has waited, counting from the opening at the earliest."""
    return {
        queue: max(at_ms, found[queue].since_ms) if queue in found else at_ms
        for queue, at_ms in first_ms.items()
        if queue not in found or not (found[queue].closed and found[queue].excused)
    }
