"""New jobs as rows. Most of a push have the same options: what follows from those is worked out and sent once."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.records import NewBatch
from callboard.core.storage.batches import join_pieces, options_of, pack_options, shared_of
from callboard.core.storage.ids import HEAD
from callboard.core.storage.placement import pushed_due_ms, pushed_expiry_ms, pushed_spot, waits_for_others
from callboard.core.storage.wait_lists import state_in

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.records import JobState, NewJob
    from callboard.core.storage.placement import Spot

OWN: Final = 4
"""Columns in which the rows of a group differ: the last of `producer.insert`."""
Own = tuple[str, str | None, bytes, int]


class Common(NamedTuple):
    """The columns of `producer.insert` that a group's packs have in common."""

    queue: str
    name: str
    priority: int
    due_ms: int
    pushed_ms: int
    expires_ms: int | None
    gate: bytes | None
    options: bytes


class Alike(NamedTuple):
    """Packs of jobs that follow each other and have the same options.

    Attributes:
        spot: where they will wait.
        own: of each its id, unique key, bodies, and how many jobs it has.
    """

    spot: Spot
    common: Common
    own: Sequence[Own]

    @property
    def queue(self) -> str:
        """Theirs."""
        return self.common.queue

    @property
    def state(self) -> JobState:
        """Theirs."""
        return state_in(self.spot.line)


def pack_id(pack: NewBatch) -> str:
    """As it is stored."""
    return pack.job.id[:-4] + HEAD


def rows_of(parts: Sequence[NewJob | NewBatch], now_ms: int, aging_s: Mapping[str, float]) -> list[Alike]:
    """The jobs as rows, in their order; aging_s: by queue."""
    groups: list[Alike] = []
    for kind, following in groupby(parts, type):
        some: list[Any] = list(following)
        if kind is NewBatch:
            groups += [_group(pack.job, [(pack_id(pack), None, join_pieces(pack.bodies), len(pack.bodies))], now_ms,
                              aging_s[pack.job.queue]) for pack in some]
        else:
            groups += [_group(jobs[0], [(job.id, job.unique, job.body, 1) for job in jobs], now_ms,
                              aging_s[jobs[0].queue]) for jobs in _alike(some)]
    return groups


def lone_row(job: NewJob, now_ms: int, aging_s: float) -> Alike:
    """The same of one job."""
    return _group(job, ((job.id, job.unique, job.body, 1),), now_ms, aging_s)


def _alike(jobs: Sequence[NewJob]) -> Iterator[list[NewJob]]:
    for _, alike in groupby(jobs, shared_of):
        some = list(alike)
        # Where a job with a gate stands depends on its id, too.
        yield from [some] if some[0].gate is None else [list(part) for _, part in groupby(some, waits_for_others)]


def _group(first: NewJob, own: Sequence[Own], now_ms: int, aging_s: float) -> Alike:
    expires_ms = pushed_expiry_ms(first, now_ms)
    common = Common(first.queue, first.name, first.priority, pushed_due_ms(first, now_ms), now_ms, expires_ms,
                    first.gate, pack_options(options_of(first)))
    return Alike(pushed_spot(first, now_ms, aging_s), common, own)
