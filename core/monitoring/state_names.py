"""The names of job states and their counts, as the dashboard, `status` and `top` show them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.storage.wait_lists import shown_state

if TYPE_CHECKING:
    from callboard.core.records import JobRecord

STATE_NAMES: Final = ("delayed", "waiting", "ready", "assigned", "running", "failed", "completed", "cancelled")
"""The states in the order of a job's life. A filter on a name lists the jobs that are counted under it."""
BACKLOG: Final = "backlog"
"""The name of the sum over several states: the jobs that wait for anything but their due time."""


class StateCounts(Protocol):
    """A queue's counts as a store keeps them, with an attribute for each state. `delayed` includes the others."""

    @property
    def delayed(self) -> int:
        """All jobs that are not ready yet."""
        ...

    @property
    def waiting(self) -> int:
        """The jobs that wait for other jobs."""
        ...

    @property
    def in_line(self) -> int:
        """The jobs that wait for a limit or their tenant's turn."""
        ...

    @property
    def in_line_later(self) -> int:
        """Those of `in_line` that first wait for a time."""
        ...


def state_name(job: JobRecord) -> str:
    """Return the one of `STATE_NAMES` under which a job is shown."""
    return shown_state(job).name.lower()


def jobs_in_state(queue: StateCounts, state: str) -> int:
    """Count a queue's jobs in one of `STATE_NAMES`."""
    waiting = queue.waiting + queue.in_line - queue.in_line_later
    if state == "waiting":
        return waiting
    jobs: int = max(0, queue.delayed - waiting) if state == "delayed" else getattr(queue, state)
    return jobs
