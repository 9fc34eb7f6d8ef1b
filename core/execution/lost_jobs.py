"""Extra worker processes for lost jobs, in a pool whose other jobs share one process.

A job that was lost with a process or a node may have killed it. It runs again in an extra process, so that it can't
take the pool's other jobs with it, and its own death shows the cause. It still takes one of the pool's slots.

Each is a copy of the app, so a setting bounds their number. Jobs that were lost with a process of this pool take turns,
as one of them has killed it. So does a job whose next loss is its last. Others share: a node seldom dies of a job, and
an extra process would not protect them from one that kills a node.
"""

from __future__ import annotations

import math
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.lifecycle import isolated

if TYPE_CHECKING:
    from collections.abc import Sequence

EXTRA_PROCESSES: Final = 1
"""The default for the most extra processes of a pool."""
TURNS_MAX_S: Final = 60.0
"""The time after a crash for which its jobs take turns. Without it, one long job would hold up the rest."""
CULPRIT_TURN_MAX_S: Final = 600.0
"""The same for a job that has crashed alone. It outlasts the default backoff and a neighbour's default timeout."""


class Turn(NamedTuple):
    """A lost job's wait for an empty extra process. The lowest rank goes first."""

    until_s: float
    rank: float


def turn_after_crash(now_s: float, duration_s: float, *, was_alone: bool) -> Turn:
    """Return the turn of a job whose process has died after it had run for `duration_s`.

    The job that started last goes first. An older one is likelier to be long, or to wait for the younger.
    """
    return Turn(now_s + CULPRIT_TURN_MAX_S, math.inf) if was_alone else Turn(now_s + TURNS_MAX_S, duration_s)


class Extra(NamedTuple):
    """An extra process that is starting, or accepts jobs.

    Attributes:
        is_alone: Its job must not share it.
    """

    is_ready: bool
    jobs: int = 0
    is_alone: bool = False


class NoExtra(Enum):
    """The reason that a lost job gets no extra process now."""

    NOT_YET = auto()  # one is starting, is about to be forked, or has to become empty
    UNAVAILABLE = auto()  # the job runs in the pool's own process


def extras_allowed(slots: int, extra_processes: int) -> int:
    """Return the most extra processes for a pool with these slots. With one slot, its own process is as good."""
    return min(slots, extra_processes) if slots > 1 else 0


def extra_for(losses: int, extras: Sequence[Extra], allowed: int, *, takes_turns: bool = False) -> int | NoExtra:
    """Return the index of the extra process for a job with these losses. `allowed` is 0 if none can be forked."""
    needs_own = isolated(losses)
    empty = [index for index, extra in enumerate(extras) if extra.is_ready and not extra.jobs]
    if empty:
        return empty[0]
    if not all(extra.is_ready for extra in extras) or (allowed and (needs_own or takes_turns or len(extras) < allowed)):
        return NoExtra.NOT_YET
    shared = [(extra.jobs, index) for index, extra in enumerate(extras) if extra.jobs and not extra.is_alone]
    return min(shared)[1] if shared and not needs_own else NoExtra.UNAVAILABLE


def extras_missing(waiting: int, extras: Sequence[Extra], allowed: int) -> int:
    """Return how many extra processes to fork, or if negative, how many of those without jobs to end.

    Args:
        waiting: The number of lost jobs that wait.
        extras: The extra processes.
        allowed: The result of `extras_allowed`, or 0 if none can be forked.
    """
    busy = sum(extra.jobs > 0 for extra in extras)
    unused = len(extras) - busy
    room = max(allowed - busy, 0) if allowed else unused
    return min(waiting, room) - unused
