"""Conversion of new jobs to rows. Most jobs of a push share their options, so these are encoded and sent once."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.caches import transient_cache
from callboard.core.records import NewBatch, NewJob, UniqueUntil
from callboard.core.records.batches import batch_id
from callboard.core.storage.batches import SHARED, join_pieces, options_of, pack_options, shared_of
from callboard.core.storage.placement import pushed_due_ms, pushed_expiry_ms, pushed_spot, waits_for_others
from callboard.core.storage.wait_lists import state_in

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.records import JobState
    from callboard.core.storage.placement import Spot

OWN: Final = 4
"""The number of trailing columns of `producer.insert` that differ within a group."""
Own = tuple[str, str | None, bytes, int]


class Common(NamedTuple):
    """The columns of `producer.insert` that a group's batches share."""

    queue: str
    name: str
    priority: int
    due_ms: int
    pushed_ms: int
    expires_ms: int | None
    key_spec: bytes | None
    options: bytes


class BatchGroup(NamedTuple):
    """A group of consecutive batches with the same options.

    Attributes:
        spot: Their wait list and position.
        own: The id, unique key, bodies and size of each batch.
    """

    spot: Spot
    common: Common
    own: Sequence[Own]

    @property
    def queue(self) -> str:
        return self.common.queue

    @property
    def state(self) -> JobState:
        return state_in(self.spot.list_name)


def rows_of(parts: Sequence[NewJob | NewBatch], now_ms: int, aging_s: Mapping[str, float]) -> list[BatchGroup]:
    """Convert jobs to rows, keeping their order. `aging_s` is keyed by queue."""
    groups: list[BatchGroup] = []
    for kind, following in groupby(parts, type):
        some: list[Any] = list(following)
        if kind is NewBatch:
            groups += [
                _group(
                    batch.job,
                    [(batch_id(batch), None, join_pieces(batch.bodies), len(batch.bodies))],
                    now_ms,
                    aging_s[batch.job.queue],
                )
                for batch in some
            ]
        else:
            groups += [
                _group(jobs[0], [(job.id, job.unique, job.body, 1) for job in jobs], now_ms, aging_s[jobs[0].queue])
                for jobs in _alike(some)
            ]
    return groups


class SingleRow(NamedTuple):
    """The stored values that single jobs with the same options share. Times are offsets from the push.

    Attributes:
        due_ms: None for a job that awaits admission.
    """

    list_name: str
    position: int
    due_ms: int | None
    state: JobState
    options: bytes


@transient_cache
def single_row(shared: tuple[Any, ...], aging_s: float) -> SingleRow | None:
    """Return the row for `shared_of` a job outside workflows, or None if it needs more than offsets and a wait list."""
    job = NewJob(id="", body=b"", **dict(zip(SHARED, shared, strict=True)))
    if job.expires_s is not None or job.eta_ms is not None or waits_for_others(job):
        return None
    wait_list, position = pushed_spot(job, 0, aging_s)
    return SingleRow(
        wait_list,
        position,
        None if job.key_spec is not None else pushed_due_ms(job, 0),
        state_in(wait_list),
        pack_options(options_of(job)),
    )


def _alike(jobs: Sequence[NewJob]) -> Iterator[list[NewJob]]:
    for _, alike in groupby(jobs, shared_of):
        some = list(alike)
        # The wait list of a job with limits also depends on its id.
        yield from [some] if some[0].key_spec is None else [list(part) for _, part in groupby(some, waits_for_others)]


def _group(first: NewJob, own: Sequence[Own], now_ms: int, aging_s: float) -> BatchGroup:
    expires_ms = pushed_expiry_ms(first, now_ms)
    common = Common(
        first.queue,
        first.name,
        first.priority,
        pushed_due_ms(first, now_ms),
        now_ms,
        expires_ms,
        first.key_spec,
        pack_options(options_of(first)),
    )
    return BatchGroup(pushed_spot(first, now_ms, aging_s), common, own)


def unique_period_ms(job: NewJob) -> int | None:
    """Return for how long the job holds its unique key, or None if that depends on its state."""
    return round((job.unique_period_s or 0.0) * 1000) if job.unique_until is UniqueUntil.PERIOD else None
