"""A pool's pending jobs, which wait outside its processes, and the jobs for which a process reserves a slot.

A suspect job, one that ran when a node died, may kill the next as soon as it starts. Its start mark then shows that it
ran, but another `careful` job that was marked and not yet started would be charged wrongly. So a pool tries suspects
one at a time: the next `careful` job is marked only after the previous one has ended or run for a while.
"""

from __future__ import annotations

from collections import deque
from itertools import dropwhile
from typing import TYPE_CHECKING, Final

from callboard.core.execution.placement import UNKNOWN, Need
from callboard.core.execution.prefetch import HELD_MAX
from callboard.core.lifecycle import isolated
from callboard.core.records import Token

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.core.records import AssignedRange, TakenJob

SUSPECT_S: Final = 0.2
"""Seconds after which a running job is no longer suspect. One that kills at once has done so by then."""
PASSING_S: Final = 1.0
"""The time for which jobs with keys may pass a job. It waits in this pool, while others may have slots."""

type Waiting = tuple[AssignedRange, float, float]
"""Jobs for a worker process, with what each is expected to take and its time limit, in seconds."""


class Kept(dict[Token, Waiting]):
    """The `careful` jobs for which one worker process reserves a slot until they are admitted.

    Attributes:
        running: The number of `careful` jobs already sent to the worker process.
        suspect: The reserved or running job that is still suspect, if any.
    """

    def __init__(self) -> None:
        super().__init__()
        self.running = 0
        self.suspect: Token | None = None

    def keep(self, waiting: Waiting) -> None:
        """Reserve a slot for a job."""
        job = waiting[0].job
        self[job.token] = waiting
        if job.suspect:
            self.suspect = job.token

    def admit(self, token: Token) -> Waiting:
        """Remove and return a job that is now sent to the worker process. Raises KeyError if it has no reservation."""
        self.running += 1
        return self.pop(token)

    def ended(self, job: TakenJob) -> None:
        """Record that one of the worker process's jobs has ended or was revoked."""
        if job.careful:
            self.running -= 1
            self.trust(job.token)

    def trust(self, token: Token) -> None:
        """Stop treating a job as suspect."""
        if self.suspect == token:
            self.suspect = None


class PendingJobs:
    """The pending assignments. Suspect jobs are queued separately, as they start one at a time."""

    def __init__(self) -> None:
        self._plain: deque[AssignedRange] = deque()
        self._suspects: deque[AssignedRange] = deque()
        self._passed = Token(0, 0)  # no job up to this one may be passed any more
        self._passings: deque[tuple[float, Token]] = deque()  # since when the later ones have been passed

    def __bool__(self) -> bool:
        """Return True if any job is pending."""
        return bool(self._plain or self._suspects)

    def add(self, assigned: AssignedRange, now_s: float, giver: Token | None = None) -> None:
        """Add an assignment. One that has waited on the node for its key goes before those assigned after it.

        If it has taken over the key of the run `giver`, it also takes that run's place in the order. And it passes
        the less urgent and the later jobs of its queue, since its key or rate is unused while it waits. Each of those
        can be passed for `PASSING_S`.
        """
        ranges = self._suspects if assigned.job.suspect else self._plain
        job, at = assigned.job, len(ranges)
        if ranges and job.limited:
            token = giver or job.token
            while at and token < ranges[at - 1].job.token:  # from the end: jobs that have passed others are not sorted
                at -= 1
            while self._passings and now_s - self._passings[0][0] >= PASSING_S:
                self._passed = self._passings.popleft()[1]
            while at and self._may_pass(job, other := ranges[at - 1].job):
                if not self._passings or other.token > self._passings[-1][1]:
                    self._passings.append((now_s, other.token))
                at -= 1
        ranges.insert(at, assigned)

    def ahead_of(self, job: TakenJob) -> int:
        """Count the jobs that would start before a job with keys that is added later. Those with keys all do."""
        ahead = dropwhile(lambda other: job.token < other.job.token and not other.job.limited, reversed(self._plain))
        ahead = dropwhile(lambda other: self._may_pass(job, other.job), ahead)
        return len(self._suspects) + sum(len(assigned.bodies) for assigned in ahead)

    def _may_pass(self, job: TakenJob, other: TakenJob) -> bool:
        return other.token > self._passed and _precedes(job, other)

    def add_first(self, ranges: Sequence[AssignedRange]) -> None:
        """Prepend assignments, keeping their order."""
        for assigned in reversed(ranges):
            (self._suspects if assigned.job.suspect else self._plain).appendleft(assigned)

    def sort_suspects(self, rank: Callable[[str], float]) -> None:
        """Order the suspects by the ranks of their ids."""
        self._suspects = deque(sorted(self._suspects, key=lambda assigned: rank(assigned.job.id)))

    def ready(self, *, suspect: bool) -> bool:
        """Return True if a job may be placed. While one suspect is being tried, no other may be."""
        return bool(self._plain or (self._suspects and not suspect))

    @property
    def next_suspect(self) -> TakenJob | None:
        """The suspect that starts next, if there is one."""
        return self._suspects[0].job if self._suspects else None

    def count_lost(self) -> int:
        """Count the lost jobs."""
        return len(self._suspects)

    def groups(
        self,
        expected: Callable[[str], float | None],
        *,
        suspect: bool,
        has_extra: bool,
    ) -> Iterator[tuple[float, Need, int]]:
        """Yield groups of placeable jobs in order. `placement.place` consumes only as many as it needs.

        With `has_extra`, the next suspect runs in an extra process, and needs only a slot of the pool's own.
        """
        if self._suspects and not suspect:
            job = self._suspects[0].job
            need = Need.PROCESS if isolated(job.losses) and not has_extra else Need.SLOT
            yield expected(job.name) or UNKNOWN, need, 1
        name, jobs, most = "", 0, 2  # group assignments of one name, doubling the group's size while they fit
        for job, bodies in self._plain:
            if jobs and (jobs >= most or job.name != name or job.careful):
                yield expected(name) or UNKNOWN, Need.ROOM, jobs
                jobs, most = 0, min(2 * most, HELD_MAX)
            if job.careful:
                yield expected(job.name) or UNKNOWN, Need.SLOT, 1
            else:
                name, jobs = job.name, jobs + len(bodies)
        if jobs:
            yield expected(name) or UNKNOWN, Need.ROOM, jobs

    def take(self, jobs: int, *, suspect: bool) -> list[AssignedRange]:
        """Remove and return the next `jobs` jobs, which must belong to one group from `groups`."""
        if self._suspects and not suspect:
            return [self._suspects.popleft()]
        plain = self._plain
        ranges: list[AssignedRange] = []
        while jobs > 0:
            ranges.append(assigned := plain.popleft())
            jobs -= len(assigned.bodies)
        if jobs:
            size = len(ranges[-1].bodies)
            plain.appendleft(ranges[-1].part(size + jobs, size))
            ranges[-1] = ranges[-1].part(0, size + jobs)
        return ranges

    def remove(self, token: Token) -> bool:
        """Remove a job, and return True if it was pending."""
        for ranges in (self._plain, self._suspects):
            for at, assigned in enumerate(ranges):
                offset, jobs = token.seq - assigned.job.token.seq, len(assigned.bodies)
                if token.epoch == assigned.job.token.epoch and 0 <= offset < jobs:
                    del ranges[at]
                    for start, stop in ((offset + 1, jobs), (0, offset)):
                        if start < stop:
                            ranges.insert(at, assigned.part(start, stop))
                    return True
        return False

    def recall(self) -> list[AssignedRange]:
        """Remove and return all jobs that are not suspect."""
        ranges = list(self._plain)
        self._plain.clear()
        return ranges

    def clear(self) -> list[AssignedRange]:
        """Remove and return all jobs."""
        ranges = [*self._suspects, *self.recall()]
        self._suspects.clear()
        return ranges


def _precedes(job: TakenJob, other: TakenJob) -> bool:
    """Return whether a job is more urgent or older than one without limits. A job that ran before may rank higher."""
    if job.priority is None or other.priority is None or other.limited or not other.first_run:
        return False
    return job.queue == other.queue and (-job.priority, job.due_ms) < (-other.priority, other.due_ms)
