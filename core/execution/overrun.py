"""Job timeouts: first TimeLimitExceeded is raised in the job (soft), then it is stopped by force (hard)."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping


@dataclass(frozen=True, slots=True)
class Run:
    """A job that is running in a worker process.

    Attributes:
        index: Its number within that process.
        started_s: Its start, in seconds of CLOCK_BOOTTIME.
        timeout_s: Its time limit.
    """

    index: int
    started_s: float
    timeout_s: float


class Overruns(NamedTuple):
    """The timeouts that are due.

    Attributes:
        soft: The indices of jobs in which to raise TimeLimitExceeded.
        hard: The indices of jobs whose grace period has also passed.
        next_s: The time of the next check, or None if none is needed.
    """

    soft: tuple[int, ...]
    hard: tuple[int, ...]
    next_s: float | None


def overruns(runs: Iterable[Run], warned: Mapping[int, float], now_s: float, grace_s: float) -> Overruns:
    """Return the timeouts that are due in one worker process.

    Args:
        runs: The running jobs.
        warned: The time of each soft timeout so far, by index.
        now_s: The current time.
        grace_s: The time between the soft and the hard timeout. With 0 there is no soft one.
    """
    soft: list[int] = []
    hard: list[int] = []
    next_s: float | None = None
    for run in runs:
        warned_s = warned.get(run.index)
        due_s = run.started_s + run.timeout_s if warned_s is None else warned_s + grace_s
        if due_s <= now_s:
            if warned_s is None and grace_s > 0:
                soft.append(run.index)
                due_s = now_s + grace_s
            else:
                hard.append(run.index)
                continue
        next_s = due_s if next_s is None else min(next_s, due_s)
    return Overruns(tuple(soft), tuple(hard), next_s)
