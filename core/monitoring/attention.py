"""Problems that need an operator, because the cluster can't resolve them itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.config import queue_flag
from callboard.core.monitoring.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.monitoring.problems import Kind, Status
    from callboard.core.monitoring.waiting import Stopped, Waits

BURST_JOBS: Final = 10
BURST_MINUTES: Final = 5
BURST_TIMES: Final = 4
"""A burst is BURST_JOBS failures in BURST_MINUTES, at this multiple of the hour's average. A trickle is not."""
DIED: Final = ("ChildDied", "NodeLost")
"""The error kinds of processes that died. They carry no exception from the job."""
REMEDIES: Final = {
    "unknown_job": "no node knows this job: start one whose app defines it",
    "no_key": "no node has the payload key that they are encrypted with",
    "not_sealed": "all nodes take only encrypted jobs, and these are not",
    "drained": "the nodes that serve it are drained: `callboard drain NODE --off` gives one jobs again",
    "no_slots": "it has 0 slots: `callboard scale` gives it some",
    "stopped": "it is stopped until somebody starts it",
    "limit": "its limit is 0, so none of them starts",
    "step": "one before them failed: retry it, or cancel the workflow",
}
_STATUSES: Final[Mapping[Kind, Status]] = {
    "unserved": "warning",
    "drained": "warning",
    "no_slots": "warning",
    "hours": "warning",
    "paused": "healthy",
    "stopped": "healthy",
    "limit": "healthy",
    "step": "healthy",
}
"""The health that each kind causes. Those that are missing here are jobs that no node can run."""
STUCK_KINDS: Final = (*_STATUSES, "unknown")
"""The kinds of problems whose jobs wait for an operator."""


class Stuck(NamedTuple):
    """Jobs that are blocked until an operator acts.

    Attributes:
        kind: paused, unserved, drained, no_slots, hours (unreadable), stopped or limit (their key), step (one failed);
            or what the nodes lack: unknown_job, no_key, not_sealed, or a description of the function that their
            arguments need.
        jobs: Their number, or 0 if unknown.
        name: The job name, if the problem concerns only that one; otherwise empty.
        about: The key, or the workflow whose step failed.
    """

    kind: str
    queue: str
    jobs: int
    name: str = ""
    about: str = ""

    @property
    def what(self) -> str:
        """A headline that names the affected jobs and the problem."""
        if self.kind == "paused":
            return f"{self.queue} is paused"
        if self.kind == "step":
            return f"steps wait in {self.queue}"
        wait = f"wait{'s' if self.jobs == 1 else ''}"
        if self.about:
            number = f"{self.jobs:,} " if self.jobs else ""
            return f"{number}job{'' if self.jobs == 1 else 's'} in {self.queue} {wait} for {self.about}"
        return f"{self.jobs:,} {self.name} {wait}" if self.name else f"{jobs_wait(self.jobs)} in {self.queue}"

    @property
    def text(self) -> str:
        """The problem's extent or remedy."""
        if self.kind == "paused":
            return jobs_wait(self.jobs)
        if self.kind == "hours":
            return f"its opening hours can't be read: set them again with `callboard limit {self.queue} --open HOURS`"
        if self.kind == "unserved":
            return f"no node serves this queue: start one with {queue_flag(self.queue)}"
        return REMEDIES.get(self.kind) or f"no node has {self.kind}: start one with such code, or cancel them"

    def as_problem(self) -> Problem:
        """Return it as an item of the list of problems."""
        kinds: dict[str, Kind] = {one: one for one in _STATUSES}
        kind = kinds.get(self.kind, "unknown")
        text = f"{self.what}: {self.text}"
        return Problem(kind, _STATUSES.get(kind, "warning"), text, (self.queue,), self.name, self.about, self.jobs)


def jobs_wait(jobs: int, *, at_least: bool = False) -> str:
    """Return a clause such as `1 job waits` or `5 or more jobs wait`."""
    return f"{jobs:,}{' or more' if at_least else ''} {'job waits' if jobs == 1 else 'jobs wait'}"


def stuck(paused: Mapping[str, int], unserved: Mapping[str, int], others: Iterable[Stuck]) -> list[Stuck]:
    """List paused and unserved queues, given with their waiting jobs, and other problems, largest first."""
    found = [Stuck("paused", queue, jobs) for queue, jobs in paused.items() if jobs]
    found += [Stuck("unserved", queue, jobs) for queue, jobs in unserved.items() if not paused.get(queue)]
    return sorted([*found, *others], key=lambda one: -one.jobs)


def held_up(queue: str, waits: Waits, stopped: Iterable[Stopped]) -> list[Stuck]:
    """List a queue's jobs that are blocked indefinitely by a key or a failed step."""
    jobs = waits.limit.jobs if len(waits.keys) == 1 and not waits.limit.at_least else 0
    found = [
        Stuck("limit" if one.by_limit else "stopped", queue, jobs, about=one.key)
        for one in stopped
        if one.until_ms is None
    ][:1]
    return [*found, Stuck("step", queue, 0, about=waits.failed_flow)] if waits.failed_flow else found


def most_telling(found: Sequence[Problem], most: int) -> list[Problem]:
    """Select up to `most` problems, in order. Those that an operator caused, and may have forgotten, come first."""
    kept = set(sorted(found, key=lambda one: one.kind not in {"paused", "stopped", "limit"})[:most])
    return [one for one in found if one in kept]


def burst(failures: Sequence[int]) -> bool:
    """Return True if an hour's per-minute failure counts contain a burst."""
    most = max((sum(failures[at : at + BURST_MINUTES]) for at in range(len(failures))), default=0)
    usual = sum(failures) * BURST_MINUTES / max(1, len(failures))
    return most >= BURST_JOBS and most >= BURST_TIMES * usual
