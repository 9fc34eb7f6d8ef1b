"""Exception groups, as asyncio.TaskGroup raises them, and the choice of the error that decides a job's outcome."""

from __future__ import annotations

import math
from datetime import timedelta
from typing import Final

from callboard.core.errors import Asleep, PermanentError, RetryLater, Snooze, TimeLimitExceeded
from callboard.core.execution.retry_advice import NEVER, advised_delay_s

PARTS_MAX: Final = 100
"""The maximum number of a group's errors that are examined."""


def parts_of(error: BaseException) -> list[BaseException]:
    """Flatten nested exception groups, in order. Any other error yields a list of itself."""
    found: list[BaseException] = []
    waiting = [error]
    while waiting and len(found) < PARTS_MAX:
        part = waiting.pop()
        if isinstance(part, BaseExceptionGroup):
            waiting.extend(reversed(part.exceptions))
        else:
            found.append(part)
    return found


def only_sleeps(error: BaseException) -> bool:
    """Return True if the error is `Asleep`, or a group of nothing else."""
    return all(isinstance(part, Asleep) for part in parts_of(error))


def decisive(error: BaseException, permanent: tuple[type[BaseException], ...]) -> BaseException:
    """Return the most serious error of a group; among equals, the one that asks for the longest delay.

    The order is: permanent errors, a timeout, RetryLater, any other error, Snooze. So a Snooze counts only if nothing
    failed. A provider's error with advice on a retry counts as a PermanentError or a RetryLater.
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

    parts = parts_of(error)
    if (delay_s := advised_delay_s(parts)) == NEVER:
        parts.append(PermanentError("the provider has refused the request"))
    elif delay_s:
        parts.append(RetryLater(delay_s))
    return max(parts, key=weight)


def _seconds(after: object) -> float:
    """Return a requested delay for comparison. It is validated where it is applied."""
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
