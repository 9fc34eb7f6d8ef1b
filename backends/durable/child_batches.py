"""Children that begin together: one write stores their ids in their parent's history, and pushes them.

A parent that gathers a thousand children would otherwise wait for the store a thousand times. So each child is first
*staged* (`Wait.stage`): it gets its id and builds its jobs, but writes nothing. A `ChildBatch` collects these, and
writes them at once.

The shared write is only a shortcut. A child that can't take part *begins alone*, by the usual push with its own write.
So do all children of a write that the store has refused, since only that tells which of them was the cause.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError, StaleToken, StoreUnavailable, TimeLimitExceeded

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from contextlib import ExitStack

    from callboard.backends.durable.step_history import PageWrite, StepHistory
    from callboard.backends.durable.waits import Wait
    from callboard.core.records import NewJob

JOBS_MAX: Final = 1_000
BATCH_MAX_BYTES: Final = 512 << 10
"""A write that has reached one of these takes no further child."""


def is_full(jobs: int, size_bytes: int) -> bool:
    """Return True if a write with so many jobs, and bodies of this size, takes no further child."""
    return jobs >= JOBS_MAX or size_bytes >= BATCH_MAX_BYTES


class ChildBatch:
    """The staged children of one run.

    Attributes:
        jobs: Their jobs, in the order of the calls.
        size_bytes: The size of those jobs' bodies.
    """

    def __init__(self, history: StepHistory, begin_alone: Callable[[Wait], None]) -> None:
        """`begin_alone` pushes a child that shares no write."""
        self.history = history
        self._begin_alone = begin_alone
        self._children: list[Wait] = []
        self.jobs: list[NewJob] = []
        self.size_bytes = 0

    @property
    def is_full(self) -> bool:
        """True if a further child needs another write."""
        return is_full(len(self.jobs), self.size_bytes)

    def add(self, wait: Wait, jobs: Sequence[NewJob]) -> None:
        """Add a child to the shared write.

        `jobs` is what `wait.stage` has returned. It is empty if the child can't share a write, as with a delay or a
        push hook. The batch is then written first, so that children are pushed in the order of their calls.
        """
        if not jobs or self.is_full:
            self.flush()
        if jobs:
            self._children.append(wait)
            self.jobs += jobs
            self.size_bytes += sum(len(job.body) for job in jobs)
        else:
            self._begin_alone(wait)

    def flush(self) -> None:
        """Push the staged children. Raises store errors."""
        if not self._children:
            return
        try:
            is_written = self.history.write_with_jobs(self._entries(), self.jobs)
        except StoreUnavailable, StaleToken, TimeLimitExceeded:
            raise  # these concern the parent's run, not one child
        except QueueError:  # such as a full queue, which must fail only the children that go there
            is_written = False
        for child in self._children:
            if is_written:
                child.is_new = False
            else:
                self._begin_alone(child)
        self._children = []
        self.jobs = []
        self.size_bytes = 0

    def begin_write(self, locks: ExitStack) -> PageWrite | None:
        """Prepare their push for a store call that other runs share; see `StepHistory.begin_push`."""
        if not self._children:
            return None
        return self.history.begin_push(locks, self._entries(), self.jobs)

    def _entries(self) -> dict[str, bytes]:
        """Return the history's entries by which a replay finds these children, instead of pushing them again."""
        return {self.history.pushed.key(child.name): child.begun.pack() for child in self._children}
