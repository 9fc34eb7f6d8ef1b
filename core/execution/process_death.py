"""The outcomes of a dead worker process's jobs, derived from their states in shared memory."""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.runs import EndKind

if TYPE_CHECKING:
    from collections.abc import Mapping
    from collections.abc import Set as AbstractSet

_STOPS: Final = frozenset({-1, -2, -15})
"""Statuses of processes that SIGHUP, SIGINT or SIGTERM has ended."""


class SlotState(IntEnum):
    """A job's state in a worker process: one byte of shared memory. The node writes COLLECTED, the process the rest."""

    QUEUED = 0
    STARTED = 1
    COMPLETED = 2  # completed, with nothing else to report
    REPORTED = 3  # its end is sent as a frame
    COLLECTED = 4
    RETURNED = 5  # completed, with its result in shared memory
    PASSED = 6  # the node recalled it, and the worker process has skipped it


class DeathOutcomes(NamedTuple):
    """The jobs of a dead worker process, by index.

    Attributes:
        completed: Jobs that had completed.
        ended: Jobs that were running, and how each ended.
        waiting: Jobs that never started, in order, for another worker process to run.
    """

    completed: tuple[int, ...]
    ended: tuple[tuple[int, EndKind], ...]
    waiting: tuple[int, ...]


def may_be_a_stop(status: int | None) -> bool:
    """Return True if a process may have died because a service manager signalled all of its node's processes to stop.

    Args:
        status: The exit status, negative for a signal. None if it died with the fork server, which the signal ends too.
    """
    return status is None or status in _STOPS


def death_outcomes(
    states: Mapping[int, int],
    *,
    overran: AbstractSet[int] = frozenset(),
    cancelled: AbstractSet[int] = frozenset(),
    interrupted: bool = False,
    displaced: bool = False,
) -> DeathOutcomes:
    """Decide the outcomes of the jobs whose ends were not reported.

    Args:
        states: Each job's SlotState by index, in order, read after the worker process's death.
        overran: Jobs whose timeout caused the kill.
        cancelled: Jobs whose cancellation caused the kill.
        interrupted: The worker process was killed because its node stopped.
        displaced: The worker process was killed because of a job that has since ended.
    """
    completed = tuple(index for index, state in states.items() if state == SlotState.COMPLETED)
    # An invalid byte counts as started, so that each job ends whatever user code wrote there.
    running = [index for index, state in states.items() if state not in (SlotState.QUEUED, SlotState.COMPLETED)]
    own = EndKind.CHILD_DIED if len(running) == 1 else EndKind.NEIGHBOUR_DIED
    if interrupted:
        own = EndKind.INTERRUPTED
    elif overran or cancelled or displaced:
        own = EndKind.DISPLACED  # even if only one job was left
    ended = tuple(
        (index, EndKind.CANCELLED if index in cancelled else EndKind.TIMED_OUT if index in overran else own)
        for index in running
    )
    waiting = tuple(index for index, state in states.items() if state == SlotState.QUEUED)
    return DeathOutcomes(completed, ended, waiting)
