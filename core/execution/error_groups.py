"""Several errors at once, as asyncio.TaskGroup raises them: which of them decides what becomes of the job."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import TYPE_CHECKING, Final

from callboard.core.errors import Asleep, RetryLater, Snooze, TimeLimitExceeded

if TYPE_CHECKING:
    from collections.abc import Iterator

PARTS_MAX: Final = 100
"""Errors of a group that are looked at."""


def parts_of(error: BaseException) -> list[BaseException]:
    """The errors in a group and in groups within it, in order; the error itself where it is no group."""
    found: list[BaseException] = []
    for part in _walk(error):
        found.append(part)
        if len(found) == PARTS_MAX:
            break
    return found


def _walk(error: BaseException) -> Iterator[BaseException]:
    waiting = [error]
    while waiting:
        part = waiting.pop()
        if isinstance(part, BaseExceptionGroup):
            waiting.extend(reversed(part.exceptions))
        else:
            yield part


def only_sleeps(error: BaseException) -> bool:
    """Whether this is a job's going to sleep, and nothing else; in a task group, too."""
    return all(isinstance(part, Asleep) for part in parts_of(error))


def decisive(error: BaseException, permanent: tuple[type[BaseException], ...]) -> BaseException:
    """The error that decides: the most serious one, and of wishes to wait the longest.

    What no further attempt can help goes first, then a time limit, a RetryLater, any other error, and a Snooze last: it
    counts only where nothing failed.
    """
    if isinstance(error, permanent):  # the class of the group itself may be named
        return error

    def weight(part: BaseException) -> tuple[int, float]:
        if isinstance(part, permanent):
            return 4, 0.0
        if isinstance(part, TimeLimitExceeded):
            return 3, 0.0
        if isinstance(part, RetryLater):
            return 2, _seconds(part.after)
        return (0, _seconds(part.after)) if isinstance(part, Snooze) else (1, 0.0)

    return max(parts_of(error), key=weight)


def _seconds(after: object) -> float:
    """To compare wishes; whether one is valid is judged where it is obeyed."""
    seconds = after.total_seconds() if isinstance(after, timedelta) else after
    return seconds if isinstance(seconds, int | float) and not math.isnan(seconds) else 0.0


def causes_of(error: BaseException, *, implicit: bool = False) -> dict[int, BaseException]:
    """Return by their ids an error, its parts, and what they were raised from, or with `implicit` while handling."""
    found: dict[int, BaseException] = {}
    waiting: list[BaseException | None] = [error]
    while waiting:
        if (one := waiting.pop()) is not None and id(one) not in found:
            found[id(one)] = one
            waiting += [one.__cause__, one.__context__ if implicit else None]
            if isinstance(one, BaseExceptionGroup):
                waiting += one.exceptions
    return found
