"""When a backlog ends, by the minutes that were: plain arithmetic, for the board, `status` and `why`."""

from __future__ import annotations

from statistics import median
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Sequence

LOOK_BACK_MINUTES: Final = 15
"""Medians of these: with means, one push of thousands of jobs would say for an hour that the queue falls back."""
_TURN_MINUTES: Final = 3
"""So many in a row that go against the medians are a turn."""
_NAMES_MAX: Final = 3
_FAR_MINUTES: Final = 14 * 1_440
"""What ends later than this is no forecast any more."""


class Pace(NamedTuple):
    """Jobs a minute: those that end while others wait, and those that come."""

    ended: float
    came: float


def pace(ended: Sequence[int], waiting: Sequence[int | None]) -> Pace | None:
    """How fast a queue is.

    Args:
        ended: runs that ended in each minute, however they did, oldest first.
        waiting: what waited at the end of each minute; None where nobody looked.

    Returns:
        None where no minute is known.
    """
    last = range(max(1, len(ended) - LOOK_BACK_MINUTES), len(ended))
    known = [(ended[at], before, after) for at in last
             if (before := waiting[at - 1]) is not None and (after := waiting[at]) is not None]
    if not known:
        return None
    usual, late = _pace(known), known[-_TURN_MINUTES:]
    rose, fell = all(after > before for _, before, after in late), all(after < before for _, before, after in late)
    turned = (rose and usual.came <= usual.ended) or (fell and usual.came >= usual.ended)
    return _pace(late) if turned else usual


def _pace(known: Sequence[tuple[int, int, int]]) -> Pace:
    busy = [done for done, before, after in known if before and after] or [done for done, _, _ in known]
    return Pace(median(busy), max(0.0, median(done + after - before for done, before, after in known)))


def minutes_left(waiting: int, fast: Pace | None, factor: float = 1.0) -> float | None:
    """How long a backlog lasts, if `factor` times as many slots work on it; None where it does not end, or unknown."""
    if fast is None or not waiting:
        return None
    gained = fast.ended * factor - fast.came
    left = waiting / gained if gained > 0 else _FAR_MINUTES
    return left if left < _FAR_MINUTES else None


def growth(fast: Pace | None) -> int:
    """By how many jobs a minute a backlog grows; 0 where it does not, or that is not known."""
    return 0 if fast is None else max(0, round(fast.came - fast.ended))


def ends_ms(started_ms: int, now_ms: int, fraction: float | None) -> int | None:
    """When a running job is done that says how far it is."""
    if fraction is None or not 0 < fraction <= 1 or now_ms <= started_ms:
        return None
    return round(started_ms + (now_ms - started_ms) / fraction)


class Backlog(NamedTuple):
    """A queue that is behind.

    Attributes:
        ends: when it is empty, as a person reads it; empty where that can't be known.
        grows: by so many jobs a minute.
    """

    queue: str
    waiting: int
    ends: str = ""
    grows: int = 0


def headline(behind: Sequence[Backlog], queues: int, held: Sequence[str] = (), *, long_waits: bool = False) -> str:
    """The board's first sentence about queues: which wait for a person, which keep up, until when others are behind.

    Args:
        behind: queues that are.
        queues: how many there are.
        held: those in which nothing goes on until a person does something.
        long_waits: jobs have waited long for other steps, which is no backlog; but "keep up" would read as a denial.
    """
    if not behind and long_waits:
        return f"{_for_a_person(held)}{'; no other queue is behind' * (queues > len(held))}." if held else (
            "No queue is behind.")
    if not behind:
        keeps = "All queues keep up." if queues else "There are no jobs yet."
        return f"{_for_a_person(held)}{'; all other queues keep up' * (queues > len(held))}." if held else keeps
    worst = max(behind, key=lambda one: one.waiting)
    until = f" until {worst.ends}" if worst.ends else f", and {worst.grows:,} more each minute" if worst.grows else ""
    told = f"{worst.waiting:,} job{'s' * (worst.waiting != 1)} behind{until}"
    if len(behind) > 1:
        said = f"{len(behind)} queues are behind; {worst.queue} most, {told}."
    elif held or queues == 1 or long_waits:
        said = f"{worst.queue} is {told}."
    else:
        said = f"All queues keep up but {worst.queue}, which is {told}."
    return f"{_for_a_person(held)}; {said}" if held else said


def _for_a_person(held: Sequence[str]) -> str:
    first, more = ", ".join(held[:_NAMES_MAX]), len(held) - _NAMES_MAX
    names = f"{first} and {more:,} more" if more > 0 else " and ".join(first.rsplit(", ", 1))
    return f"{names} wait{'s' * (len(held) == 1)} for a person"
