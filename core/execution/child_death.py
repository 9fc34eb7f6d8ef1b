"""What became of the jobs of a child that died, by the state that each had reached in the shared memory."""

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
    """How far a job in a child has come: one byte of shared memory. Written by the child; COLLECTED by the node."""

    QUEUED = 0
    STARTED = 1
    COMPLETED = 2  # it simply completed: nothing more is to be said of it
    REPORTED = 3  # its end is sent as a frame
    COLLECTED = 4
    RETURNED = 5  # it completed, and its result stands in the shared memory
    PASSED = 6  # it was to be taken back, and the child has passed over it


class DeathOutcomes(NamedTuple):
    """What became of them.

    Attributes:
        completed: indices that had completed.
        ended: indices that ran, and how that ended.
        waiting: indices that never started, in order: to be given to another child.
    """

    completed: tuple[int, ...]
    ended: tuple[tuple[int, EndKind], ...]
    waiting: tuple[int, ...]


def may_be_a_stop(status: int | None) -> bool:
    """Whether a child died as it does when a service manager stops its node by a signal to all processes.

    Args:
        status: how the child ended, negative for a signal; None: with the template process, which that signal ends too.
    """
    return status is None or status in _STOPS


def fates(
    states: Mapping[int, int],
    *,
    overran: AbstractSet[int] = frozenset(),
    cancelled: AbstractSet[int] = frozenset(),
    interrupted: bool = False,
    displaced: bool = False,
) -> DeathOutcomes:
    """Decide what became of the jobs whose ends have not been heard of.

    Args:
        states: index to SlotState, as read after the child's death; in order.
        overran: those for whose overrun the child was killed.
        cancelled: those for whose cancelling it was killed.
        interrupted: it was killed by a stop of its node.
        displaced: it was killed for a job that has ended.
    """
    completed = tuple(index for index, state in states.items() if state == SlotState.COMPLETED)
    # A byte that is no state at all counts as started too: whatever user code wrote there, each job ends.
    running = [index for index, state in states.items() if state not in (SlotState.QUEUED, SlotState.COMPLETED)]
    own = EndKind.CHILD_DIED if len(running) == 1 else EndKind.NEIGHBOUR_DIED
    if interrupted:
        own = EndKind.INTERRUPTED
    elif overran or cancelled or displaced:
        own = EndKind.DISPLACED  # however few of them were left
    ended = tuple(
        (index, EndKind.CANCELLED if index in cancelled else EndKind.TIMED_OUT if index in overran else own)
        for index in running
    )
    waiting = tuple(index for index, state in states.items() if state == SlotState.QUEUED)
    return DeathOutcomes(completed, ended, waiting)
