"""Invariants of a key that is used as a lock, judged by what jobs and clients observe.

They know each job's options, its state and token, the starts and ends of its runs, and the limits that were set. They
know nothing of wait lists, permits or prefetching.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from callboard.core.execution.runs import EndKind
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.storage.ids import is_member
from callboard.core.storage.key_spec import unpack_key_spec

from . import limited_jobs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from callboard.core.records import NewJob, Token
    from callboard.core.storage.key_spec import KeySpec

    from .snapshots import RowSnapshot

_UNLIMITED: Final = 1_000


@dataclass
class _Job:
    """A job with keys.

    Attributes:
        limits: By key, the highest limit since the job last waited: a lower one takes no key from its holder.
        has_place: Later jobs must not pass it. A delay or retry ends that, but not the loss of its node.
    """

    id: str
    spec: KeySpec
    limits: dict[str, int]
    has_place: bool
    is_undefined: bool = False

    def yield_shared_keys(self) -> None:
        """Give up the place if a node lacked the job, and none of its keys is a lock."""
        if self.is_undefined and all(2 * self.spec.cost(key) <= limit for key, limit in self.limits.items()):
            self.has_place = False

    def excludes(self, other: _Job, key: str) -> bool:
        """Return whether this job can't run beside another job of the key."""
        return other is not self and self.spec.cost(key) + other.spec.cost(key) > self.limits[key]

    def ranks_behind(self, earlier: _Job) -> bool:
        """Return whether nothing allows this job to pass one that was pushed earlier."""
        own = self.spec
        other = earlier.spec
        is_alike = (own.queue, own.tenant) == (other.queue, other.tenant)
        return is_alike and self.has_place and earlier.has_place and own.priority <= other.priority


class LockChecks:
    """The checker of concurrency limits, and of jobs that can't run together."""

    def __init__(self, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._rows = rows
        self._need = need
        self._limits = {**limited_jobs.MOST, "rate": _UNLIMITED}
        self._jobs: dict[str, _Job] = {}
        self._of_key: dict[str, list[_Job]] = defaultdict(list)  # in the order of their pushes
        self._tokens: dict[str, Token] = {}  # of each job's latest run
        self._ended: set[Token] = set()

    def limit_of(self, key: str) -> int:
        """Return a key's concurrency limit."""
        return self._limits.get(key, 1)

    def set_limit(self, key: str, running: int) -> None:
        """Record that a limit is in effect."""
        self._limits[key] = running
        for job in self._of_key[key]:
            is_waiting = self._rows[job.id].state is JobState.WAITING
            job.limits[key] = running if is_waiting else max(running, job.limits[key])
            job.yield_shared_keys()

    def changed(self, pushed: NewJob, state: JobState) -> None:
        """Record a job's new state."""
        if pushed.key_spec is None:
            return
        job = self._jobs.get(pushed.id) or self._add(pushed, unpack_key_spec(pushed.key_spec))
        if state is JobState.WAITING:
            job.limits = {key: self.limit_of(key) for key in job.limits}
        elif state not in LIVE:
            job.has_place = False

    def _add(self, pushed: NewJob, spec: KeySpec) -> _Job:
        keys = (*spec.keys, f"the serial key {spec.serial}") if spec.serial else spec.keys
        # Several keys promise no order, and `EntityChecks` has the stricter one of serial keys.
        has_place = len(keys) == 1 and not (pushed.delay_s or spec.serial or is_member(pushed.id))
        job = _Job(pushed.id, spec, {key: self.limit_of(key) for key in keys}, has_place)
        self._jobs[job.id] = job
        for key in keys:
            self._of_key[key].append(job)
        return job

    def started(self, job_id: str, token: Token) -> None:
        """Check the start of a run."""
        if (job := self._jobs.get(job_id)) is None:
            return
        self._tokens[job_id] = token
        for key, limit in job.limits.items():
            costs = {one.id: one.spec.cost(key) for one in self._of_key[key] if self._runs(one)}
            self._need(len(costs) <= 1 or sum(costs.values()) <= limit, "{} exceed the limit of {}", costs, key)
        for other in self._excluded_by(job):
            self._need(not self._is_shown_running(other), "{} starts before the end of {} is stored", job_id, other.id)
            self._need(self._tokens.get(other.id, token) <= token, "{} has a smaller token than {}", job_id, other.id)
        for key in job.limits:
            self._check_order(job, key)

    def _check_order(self, job: _Job, key: str) -> None:
        for earlier in self._of_key[key]:
            if earlier is job:
                return
            is_passed = job.ranks_behind(earlier) and job.excludes(earlier, key) and not self._is_shown_running(earlier)
            self._need(not is_passed, "{} overtakes {} under {}", job.id, earlier.id, key)

    def ended(self, job_id: str, token: Token, kind: EndKind) -> None:
        """Record the end of a run."""
        self._ended.add(token)
        if kind is not EndKind.COMPLETED and job_id in self._jobs:
            self._jobs[job_id].has_place = False

    def gives_up_place(self, job_id: str) -> None:
        """Record that a job is rescheduled or held, so that others may pass it."""
        if job_id in self._jobs:
            self._jobs[job_id].has_place = False

    def not_defined(self, job_id: str) -> None:
        """Record that a job waits for a node with newer code. Others may pass it if it could run beside its like."""
        job = self._jobs[job_id]
        job.is_undefined = True
        job.yield_shared_keys()

    def is_locked_out(self, job_id: str) -> bool:
        """Return whether a job is running that this one can't run beside."""
        return job_id in self._jobs and any(map(self._runs, self._excluded_by(self._jobs[job_id])))

    def _excluded_by(self, job: _Job) -> Iterator[_Job]:
        return (other for key in job.limits for other in self._of_key[key] if job.excludes(other, key))

    def _is_shown_running(self, job: _Job) -> bool:
        """Return whether clients see the job's latest run as running. They don't once its node was given up."""
        row = self._rows[job.id]
        return row.state is JobState.RUNNING and row.token == self._tokens.get(job.id)

    def _runs(self, job: _Job) -> bool:
        return self._is_shown_running(job) and self._tokens[job.id] not in self._ended
