"""The write path of push_many: jobs are built, validated, grouped into rows, and written in batches.

One stored row may hold several jobs. A generator is read as the store takes its jobs, never all at once.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sized
from contextlib import contextmanager
from dataclasses import replace
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.body import body_packer
from callboard.core.definitions.definition import BoundJob
from callboard.core.errors import InvalidArgument, PushOutcomeUnknown, QueueFull, StoreUnavailable
from callboard.core.records import NewBatch, NewJobs
from callboard.core.snapshots import as_yielded
from callboard.core.storage.batches import cut_into_batches
from callboard.pushes.job_template import id_of, new_batch_ids, new_job_ids, refuse_debounced

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.records import NewJob
    from callboard.pushes.job_template import JobTemplate

    Push = Callable[[Iterable[Sequence[NewJob]]], Iterable[Sequence[str]]]
    """A function that performs atomic writes in order, and yields the ids of each once it is written."""

BATCH: Final = 500
"""Jobs of push_many per atomic write. Even as separate rows, that many block other writers only briefly.

A row of this size has room for each job's encryption overhead (`PIECES_MAX_BYTES`).
"""
JOINED_MAX: Final = 4
"""The maximum batches per write if each is a single row: the cost is then per write, not per job."""
AHEAD_MAX: Final = 10_000
"""Jobs of a generator that are validated before the first write.

An invalid job among them means that nothing is written.
"""
AHEAD_MAX_BYTES: Final = 16 << 20
"""The limit on the size of the arguments that are read ahead."""
_AHEAD_MIN: Final = 2  # one that is written, and one that the store prepares meanwhile


class Ids:
    """The ids that a program gives its jobs."""

    def __init__(self, given: Iterable[str] | None) -> None:
        """Wrap the given ids, or None if there are none."""
        self._given = None if given is None else iter(given)
        self._taken = 0

    def take(self, count: int, *, last: bool) -> list[str] | None:
        """Return the next validated ids. Raises InvalidArgument, also if ids are left over after the last job."""
        if self._given is None:
            return None
        found = [id_of(job_id) for job_id in islice(self._given, count)]
        self._taken += len(found)
        if len(found) < count:
            raise InvalidArgument(f"push_many got more jobs than the {self._taken:,} ids: give one for each")
        if last and any(True for _ in self._given):
            raise InvalidArgument(f"push_many got more ids than the {self._taken:,} jobs: give one for each")
        return found


def as_pushes(jobs: Iterable[object], ids: Iterable[str] | None) -> Iterator[tuple[list[object], list[str] | None]]:
    """Yield jobs and ids in the groups that `around_push` hooks see as one push, since hooks get the job count.

    A collection is one group. A generator is split every AHEAD_MAX jobs.
    """
    most = len(jobs) + 1 if isinstance(jobs, Sized) else AHEAD_MAX
    coming, each = as_yielded(jobs), Ids(ids)
    some = list(islice(coming, most))
    yield some, each.take(len(some), last=len(some) < most)
    while len(some) == most:
        some = list(islice(coming, most))
        numbers = each.take(len(some), last=len(some) < most)
        if some:
            yield some, numbers


@contextmanager
def reporting_written(
    written: Sequence[str],
    note: str = "push_many had written at least its first {:,} jobs, which stay; with ids=[...] it is safe to repeat",
) -> Generator[None]:
    """Enclose a push of many jobs, so that its error accounts for those written by then. `note` gets their number."""
    try:
        yield
    except BaseException as error:
        if not written:
            raise
        note = note.format(len(written))
        if not isinstance(error, StoreUnavailable):
            error.add_note(note)
            raise
        ids = tuple(written)
        # A hook or a check that fails after a write names jobs that are among the written ones.
        if isinstance(error, PushOutcomeUnknown) and not set(ids).issuperset(error.job_ids):
            ids += error.job_ids
        unknown = PushOutcomeUnknown(
            f"{error.message}; the first {len(ids):,} jobs may have been pushed, with the ids in this error's job_ids",
            ids,
            error,
        )
        unknown.add_note(note)
        raise unknown from error


class _Checked(NamedTuple):
    """A validated batch without job objects: half a million pending ones would slow the garbage collector."""

    ids: list[str] | None
    templates: list[JobTemplate]
    bodies: list[bytes]
    counts: list[int]
    """The number of jobs in each of its rows."""

    @property
    def is_one_batch(self) -> bool:
        """True if the batch is a single row, so that it may share a write with its neighbours."""
        return len(self.counts) == 1 < len(self.bodies)


class Batches:
    """An iterator over the writes of one push_many.

    Attributes:
        delays_s: The delays of the jobs read so far.
    """

    def __init__(
        self,
        jobs: Iterable[object],
        ids: Iterable[str] | None,
        bound: Callable[[object], BoundJob],
        template: Callable[[JobDefinition], JobTemplate],
        since: Callable[[], int] | None = None,
    ) -> None:
        """Start reading and validating the jobs.

        Args:
            jobs: The jobs. All are validated now, unless this is a generator.
            ids: One id per job, or None to generate them.
            bound: Converts a job to a BoundJob.
            template: Returns the template for a definition.
            since: The store's clock, if delays count from now. With None, they count from each write.
        """
        self._jobs = as_yielded(jobs)
        self._whole = isinstance(jobs, Sized)
        self._ids = Ids(ids)
        self._bound = bound
        self._template = template
        self._now_ms = since
        self._began_ms = 0 if since is None else since()
        self._passed_s = 0.0
        self._templates: dict[int, tuple[JobTemplate, JobDefinition]] = {}
        """Keyed by identity, as hashing a definition hashes all options. Holding it keeps its id from being reused."""
        self._packer = body_packer()
        self._ahead: deque[_Checked] = deque()
        self._ahead_bytes = 0
        self._more = True
        self._joined_max = 1
        self._unwritten: deque[list[_Checked]] = deque()
        """The writes passed to the store and not yet confirmed."""
        self.delays_s: set[float] = set()
        self._read_ahead()

    def write(self, push: Push, written: list[str], *, joined: bool) -> list[str]:
        """Write all jobs and return their ids. Raises as Queue.push, and whatever the generator raises.

        Args:
            push: The function that writes to the store.
            written: A list to which the ids of each write are added, so that the caller has them after an error.
            joined: Let batches share a write. Not for a caller's transaction, which a refused write may abort.
        """
        self._joined_max = JOINED_MAX if joined else 1
        start = len(written)
        for ids in self._pushed(push):
            written += ids
            self._unwritten.popleft()
            self._read_ahead()
        return written[start:]

    def _pushed(self, push: Push) -> Iterator[Sequence[str]]:
        """Yield each write's ids. If joined batches overflow the queue, go on with single batches, which may fit."""
        try:
            yield from push(self)
        except QueueFull:
            if not self._unwritten or len(self._unwritten[0]) == 1:
                raise
        else:
            return
        self._joined_max = 1
        while self._unwritten:
            for batch in reversed(self._unwritten.pop()):
                self._ahead.appendleft(batch)
                self._ahead_bytes += sum(map(len, batch.bodies))
        yield from push(self)

    def _read_ahead(self) -> None:
        """Read and validate jobs up to the read-ahead limits.

        Call it between two batches, since the program's generator may use the store too. Raises as Queue.push, and
        whatever the generator raises.
        """
        while self._more and (
            self._whole
            or len(self._ahead) < _AHEAD_MIN
            or (len(self._ahead) < AHEAD_MAX // BATCH and self._ahead_bytes < AHEAD_MAX_BYTES)
        ):
            jobs = list(islice(self._jobs, BATCH))
            self._more = len(jobs) == BATCH
            ids = self._ids.take(len(jobs), last=not self._more)
            if jobs:
                templates, bodies = self._check(jobs)
                sizes_bytes = list(map(len, bodies))
                counts = (
                    [1] * len(jobs)
                    if ids is not None
                    else cut_into_batches(
                        [template if template.batchable else None for template in templates], sizes_bytes
                    )
                )
                self._ahead.append(_Checked(ids, templates, bodies, counts))
                self._ahead_bytes += sum(sizes_bytes)
        if self._now_ms is not None:
            self._passed_s = (self._now_ms() - self._began_ms) / 1000

    def _check(self, jobs: list[object]) -> tuple[list[JobTemplate], list[bytes]]:
        bound = [job if isinstance(job, BoundJob) else self._bound(job) for job in jobs]
        first, packer = bound[0].definition, self._packer
        if not [job for job in bound if job.definition is not first]:
            template = self._template_of(first)
            template.check_keys(bound)
            return [template] * len(bound), template.bodies(bound, packer)
        templates = [self._template_of(job.definition) for job in bound]
        for template, job in zip(templates, bound, strict=True):
            template.check_keys((job,))
        return templates, [template.body(job, packer) for template, job in zip(templates, bound, strict=True)]

    def _template_of(self, definition: JobDefinition) -> JobTemplate:
        found = self._templates.get(id(definition))
        if found is None:
            if len(self._templates) >= AHEAD_MAX:  # each job of a generator may have its own options
                self._templates.clear()
            found = self._templates[id(definition)] = self._template(definition), definition
            if found[0].debounce_s is not None:
                raise refuse_debounced(definition.name, "in push_many", "push each by itself")
            if found[0].replaces:
                raise InvalidArgument(
                    f"job {definition.name!r} has Unique(replace=True), which does not work in "
                    "push_many: push each by itself",
                    job=definition.name,
                )
            self.delays_s.add(found[0].delay_s)
        return found[0]

    def __iter__(self) -> Iterator[Sequence[NewJob]]:
        return self

    def __next__(self) -> Sequence[NewJob]:
        """Return the jobs of the next write. A store may ask while the previous write is in flight."""
        if not self._ahead:
            self._read_ahead()  # a store took more than one before the last was written
        if not self._ahead:
            raise StopIteration
        batches = [self._ahead.popleft()]
        # Leave one for a store that reads ahead: the generator may only run while the store is idle.
        while (
            len(batches) < self._joined_max
            and len(self._ahead) > int(self._more)
            and batches[0].is_one_batch
            and self._ahead[0].is_one_batch
        ):
            batches.append(self._ahead.popleft())
        self._unwritten.append(batches)
        ids, templates, bodies, counts = batches[0]
        for batch in batches[1:]:
            templates, bodies, counts = templates + batch.templates, bodies + batch.bodies, counts + batch.counts
        self._ahead_bytes -= sum(map(len, bodies))
        if len(counts) < len(bodies):
            return self._packed(counts, templates, bodies)
        return list(map(self._job, templates, ids or new_job_ids(len(bodies)), bodies, strict=False))

    def _packed(self, counts: list[int], templates: list[JobTemplate], bodies: list[bytes]) -> NewJobs:
        alone = counts.count(1)
        own_ids, batch_ids = iter(new_job_ids(alone)), iter(new_batch_ids(len(counts) - alone))
        parts: list[NewJob | NewBatch] = []
        start = 0
        for jobs in counts:
            first = self._job(templates[start], next(own_ids if jobs == 1 else batch_ids), bodies[start])
            parts.append(first if jobs == 1 else NewBatch(first, bodies[start : start + jobs]))
            start += jobs
        return NewJobs(parts)

    def _job(self, template: JobTemplate, job_id: str, body: bytes) -> NewJob:
        job = template.job(job_id, body)
        return replace(job, delay_s=max(0.0, job.delay_s - self._passed_s)) if self._passed_s else job
