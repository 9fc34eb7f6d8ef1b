"""The check for admitted jobs that don't start, and so keep a key or a tenant's turn from jobs that could.

The leader is not told when a job gets a slot. So while others wait for what an admitted job holds, it reads that job's
state twice a second.
"""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING, Final

from callboard.core.lifecycle import Event, isolated
from callboard.core.records import JobState
from callboard.core.storage.wait_lists import UNROUTABLE

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import JobRecord

CHECK_MS: Final = 500
READY_MAX_MS: Final = 400
"""Time for which an admitted job may wait for a slot while others wait for what it holds."""
REROUTE_MAX_MS: Final = 3_000
"""The same for a job that waits for a node, if one that defines it has already asked for it."""
DEPLOY_MAX_MS: Final = 600_000
"""Time from its push for which a job keeps a lock while it waits for a node, so that a deploy swaps no jobs."""
JOBS_MAX: Final = 1_000
"""The most jobs that one check reads. The next check begins with the others."""
_HOOK_EVENTS: Final = frozenset({Event.FAIL_TO_HOOK.value, Event.LOSE_ONCE_TO_HOOK.value})


class HolderChecks:
    """The times from which admitted jobs are checked."""

    def __init__(self) -> None:
        self._from_ms: dict[str, int] = {}  # in order of admission, or of the last check
        self._unroutable: dict[str, None] = {}
        self._rerouted_ms: dict[str, int] = {}
        self.next_ms = 0
        """The time before which no routine check is made."""

    def admitted(self, job_id: str, now_ms: int) -> None:
        """Watch a job that has become ready."""
        self._from_ms[job_id] = now_ms + READY_MAX_MS
        if job_id in self._rerouted_ms:
            self._rerouted_ms[job_id] = now_ms + REROUTE_MAX_MS

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self._from_ms.pop(job_id, None)
        self._unroutable.pop(job_id, None)

    def set_aside(self, job_id: str) -> None:
        """Check a job in this round, because its node does not define it."""
        self._unroutable[job_id] = None

    def rerouted(self, job_id: str, now_ms: int) -> None:
        """Record that an unroutable job has reached a node that defines it, and asks for its keys again."""
        if len(self._rerouted_ms) >= JOBS_MAX:
            del self._rerouted_ms[next(iter(self._rerouted_ms))]
        self._rerouted_ms[job_id] = now_ms + REROUTE_MAX_MS

    def awaits_reroute(self, job_id: str, now_ms: int) -> bool:
        """Return whether an unroutable job keeps its keys for now, so that it can reach its node with them."""
        return now_ms < self._rerouted_ms.get(job_id, 0)

    def due(self, is_awaited: Callable[[str], bool], now_ms: int) -> list[str]:
        """Return the jobs to check now, of those that hold what others wait for."""
        found = dict.fromkeys(filter(is_awaited, self._unroutable))
        self._unroutable = {}
        if now_ms < self.next_ms:
            return list(found)
        self.next_ms = now_ms + CHECK_MS
        for job_id, from_ms in list(self._from_ms.items()):
            if len(found) >= JOBS_MAX:
                break
            if from_ms <= now_ms:
                self._from_ms[job_id] = self._from_ms.pop(job_id)
                if is_awaited(job_id):
                    found[job_id] = None
        return list(found)


def is_unroutable(job: JobRecord) -> bool:
    """Return whether a job waits for a node that can run it."""
    return job.state is JobState.DELAYED and job.list_name.startswith(UNROUTABLE)


def can_be_withdrawn(job: JobRecord) -> bool:
    """Return whether a job can return to a wait list: it is ready, neither to run alone nor for its `failed()`."""
    runs = takewhile(lambda run: run.end != Event.OPERATOR_RETRY.value, reversed(job.history))
    return job.state is JobState.READY and not isolated(job.losses) and not any(run.end in _HOOK_EVENTS for run in runs)
