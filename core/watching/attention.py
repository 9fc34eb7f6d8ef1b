"""What waits for a person: nothing in the cluster mends it by itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.watching.waiting import Stopped, Waits

BURST_JOBS: Final = 10
BURST_MINUTES: Final = 5
BURST_TIMES: Final = 4
"""So many failures within so many minutes are a burst, if the hour has a quarter of that on average: a trickle calls
nobody."""
DIED: Final = ("ChildDied", "NodeLost")
"""Errors of processes that died: whoever looks at them finds no exception of the job's own."""
REMEDIES: Final = {
    "unknown_job": "no node knows this job: start one whose app defines it",
    "no_key": "no node has the payload key that they are sealed with",
    "not_sealed": "all nodes take only sealed jobs, and these are not",
    "unserved": "no node serves this queue: start one that does",
    "stopped": "it is stopped until somebody starts it",
    "limit": "its limit is 0, so none of them starts",
    "step": "one before them failed: retry it, or cancel the workflow",
    "hours": "it is closed, as its opening hours can't be read: set them anew with `callboard limit`",
}


class Stuck(NamedTuple):
    """Jobs that wait until a person does something.

    Attributes:
        kind: paused, unserved, hours (they can't be read); stopped or limit (of their key); step (one failed); or what
            is missing on the nodes: unknown_job, no_key, not_sealed, or in words the function that their arguments
            would fit.
        jobs: 0: that is not known.
        name: of the jobs, where it is theirs alone; else empty.
        about: the key, or the workflow whose step failed.
    """

    kind: str
    queue: str
    jobs: int
    name: str = ""
    about: str = ""

    @property
    def what(self) -> str:
        """Who is meant, and what is wrong."""
        if self.kind == "paused":
            return f"{self.queue} is paused"
        if self.kind == "step":
            return f"steps wait in {self.queue}"
        wait = f"wait{'s' * (self.jobs == 1)}"
        if self.about:
            number = f"{self.jobs:,} " if self.jobs else ""
            return f"{number}job{'s' * (self.jobs != 1)} in {self.queue} {wait} for {self.about}"
        return f"{self.jobs:,} {self.name} {wait}" if self.name else (
            f"{self.jobs:,} job{'s' * (self.jobs != 1)} {wait} in {self.queue}")

    @property
    def text(self) -> str:
        """How bad it is, or what to do."""
        if self.kind == "paused":
            return f"{self.jobs:,} job{'s' * (self.jobs != 1)} wait{'s' * (self.jobs == 1)}"
        return REMEDIES.get(self.kind) or f"no node has {self.kind}: start one with such code, or cancel them"


class Counted(Protocol):
    """What is counted of a queue, by a store or in a Status."""

    @property
    def queue(self) -> str:
        """Its name."""
        ...

    @property
    def ready(self) -> int:
        """Jobs that could start."""
        ...

    @property
    def delayed(self) -> int:
        """Jobs whose time has not come."""
        ...

    @property
    def paused(self) -> bool:
        """Nothing of it is started."""
        ...


def stuck(counts: Iterable[Counted], unserved: Mapping[str, int], unknown: Iterable[Stuck]) -> list[Stuck]:
    """Paused queues in which jobs wait, queues without a node, and jobs that no node can run: the most jobs first."""
    paused = [Stuck("paused", one.queue, one.ready + one.delayed) for one in counts
              if one.paused and one.ready + one.delayed]
    names = {one.queue for one in paused}
    alone = [Stuck("unserved", queue, jobs) for queue, jobs in unserved.items() if queue not in names]
    return sorted([*paused, *alone, *unknown], key=lambda one: -one.jobs)


def held_up(queue: str, waits: Waits, stopped: Iterable[Stopped]) -> list[Stuck]:
    """What waits in a queue for a key that never lets it in, or for a step that failed."""
    jobs = waits.limit.jobs if len(waits.keys) == 1 and not waits.limit.at_least else 0
    found = [Stuck("limit" if one.by_limit else "stopped", queue, jobs, about=one.key)
             for one in stopped if one.until_ms is None][:1]
    return [*found, Stuck("step", queue, 0, about=waits.failed_flow)] if waits.failed_flow else found


def most_telling(found: Sequence[Stuck], most: int) -> list[Stuck]:
    """So many at most, in their order. What somebody has ordered is left out last: he may have forgotten it."""
    kept = set(sorted(found, key=lambda one: one.kind not in {"paused", "stopped", "limit"})[:most])
    return [one for one in found if one in kept]


def burst(failures: Sequence[int]) -> bool:
    """Whether an hour's failures, by minutes, have a burst."""
    most = max((sum(failures[at : at + BURST_MINUTES]) for at in range(len(failures))), default=0)
    usual = sum(failures) * BURST_MINUTES / max(1, len(failures))
    return most >= BURST_JOBS and most >= BURST_TIMES * usual
