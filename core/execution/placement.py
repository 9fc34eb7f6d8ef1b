"""Placement of waiting jobs on worker processes.

Jobs are placed in order. Each goes to a free slot, or else to the process that is expected to have one first, if that
is within about 20 ms. So a batch never starves behind a long job. A `careful` job needs a free slot, and nothing queues
behind it in that process. A job with two losses gets an empty process to itself; see also `lost_jobs.py`.

If the first job can't be placed, the others wait too. Either no process has capacity for them, or they would starve a
job that needs an empty worker process.

Similar jobs are divided by count, and each process gets a contiguous share, so their completions arrive as ranges.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.prefetch import AHEAD_MAX_S, HELD_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

UNKNOWN: Final = float("inf")
"""The expected duration of a job type that has never run here."""

_FREE: Final = -1.0


class Need(IntEnum):
    """A job's requirement on its worker process."""

    ROOM = 0  # it may wait behind others
    SLOT = 1  # it starts at once, and nothing waits behind it
    PROCESS = 2  # it runs alone in its worker process


class ProcessLoad(NamedTuple):
    """The load of a worker process that accepts jobs.

    Attributes:
        slots: The number of jobs that it runs concurrently.
        held: The number of its jobs, running or waiting.
        work_s: Their total expected duration.
    """

    slots: int
    held: int
    work_s: float


def place(
    pending: Iterable[tuple[float, Need, int]],
    processes: Sequence[ProcessLoad],
    ahead_max_s: float = AHEAD_MAX_S,
) -> list[tuple[int, int]]:
    """Place the first waiting jobs, and return (process index, job count) pairs in job order. The rest keep waiting.

    Args:
        pending: Groups of jobs, as (expected seconds per job or UNKNOWN, requirement, count). A group of several jobs
            always has `Need.ROOM`.
        processes: The worker processes that accept jobs now, excluding those reserved for one job.
        ahead_max_s: The longest expected wait allowed in a worker process without a free slot.
    """
    loads = _Loads(processes, ahead_max_s)
    placed: list[tuple[int, int]] = []
    for expected_s, need, jobs in pending:
        if jobs == 1:
            given = loads.give_process() if need is Need.PROCESS else loads.give(expected_s, need, 1)
            if given is None:
                break
            placed.append(given)
            continue
        shares: dict[int, int] = {}
        left, step = jobs, -(-jobs // max(len(processes), 1))
        while left and (given := loads.give(expected_s, need, min(step, left))) is not None:
            shares[given[0]] = shares.get(given[0], 0) + given[1]
            left -= given[1]
        placed += shares.items()
        if left:
            break
    return placed


def leave_slots(
    pending: Iterable[tuple[float, Need, int]], processes: Sequence[ProcessLoad], slots: int, *, exempt: int
) -> Iterator[tuple[float, Need, int]]:
    """Shorten the groups for `place`, so that it leaves so many slots free. The first `exempt` jobs may take them."""
    most = max(exempt, sum(max(0, load.slots - load.held) for load in processes) - slots)
    for expected_s, need, jobs in pending:
        if most <= 0:
            return
        yield expected_s, need, min(jobs, most)
        most -= jobs


class _Loads:
    """A heap of worker processes, with the one that gets the next job on top."""

    def __init__(self, processes: Sequence[ProcessLoad], ahead_max_s: float) -> None:
        self._processes = processes
        self._ahead_max_s = ahead_max_s
        self._work_s = [load.work_s for load in processes]
        self._heap = [(_key(*load), load.held, position) for position, load in enumerate(processes) if load.slots > 0]
        heapq.heapify(self._heap)

    def give_process(self) -> tuple[int, int] | None:
        """Reserve an empty worker process for one job, or return None if there is none."""
        empty = next((entry for entry in self._heap if entry[1] == 0), None)
        if empty is None:
            return None
        self._heap.remove(empty)
        heapq.heapify(self._heap)
        return empty[2], 1

    def give(self, expected_s: float, need: Need, most: int) -> tuple[int, int] | None:
        """Give up to `most` jobs to the next process. Return its index and the count, or None if all are full."""
        heap = self._heap
        while heap and heap[0][1] >= HELD_MAX:
            heapq.heappop(heap)
        if not heap or heap[0][0] > (_FREE if need else self._ahead_max_s):
            return None
        _, held, position = heap[0]
        slots, work_s, jobs = self._processes[position].slots, self._work_s[position], 1
        if most > 1:
            most = min(most, HELD_MAX - held)
            jobs = min(most, slots - held) if held < slots else self._fit(slots, held, work_s, expected_s, most)
        work_s = self._work_s[position] = UNKNOWN if need else work_s + jobs * expected_s
        heapq.heapreplace(heap, (_key(slots, held + jobs, work_s), held + jobs, position))
        return position, jobs

    def _fit(self, slots: int, held: int, work_s: float, expected_s: float, most: int) -> int:
        """Return the number of jobs that may queue in a worker process that has capacity for at least one."""
        return bisect_right(
            range(most),
            self._ahead_max_s,
            1,
            key=lambda before: _key(slots, held + before, work_s + before * expected_s),
        )


def _key(slots: int, held: int, work_s: float) -> float:
    """Return a process's sort key: lowest with a free slot, else the expected seconds until a new job could start.

    With several slots, the first one becomes free after only a fraction of a job's duration.
    """
    return _FREE if held < slots else work_s / held * (held - slots + 1) / slots
