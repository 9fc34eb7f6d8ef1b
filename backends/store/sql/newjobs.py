"""New jobs as rows. Most of a push have the same options: what follows from those is worked out and sent once."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.storing.lines import state_in
from callboard.core.storing.options import options_of, pack_options, shared_of
from callboard.core.storing.placing import pushed_due_ms, pushed_spot, waits_for_others

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import JobState, NewJob
    from callboard.core.storing.placing import Spot

OWN: Final = 3
"""Columns in which the rows of a group differ: the last of `producer.insert`."""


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
        own: of each its id, unique key and body.
    """

    spot: Spot
    common: Common
    own: Sequence[tuple[str, str | None, bytes]]

    @property
    def queue(self) -> str:
        """Theirs."""
        return self.common.queue

    @property
    def state(self) -> JobState:
        """Theirs."""
        return state_in(self.spot.line)


def rows_of(jobs: Sequence[NewJob], now_ms: int, aging_s: Mapping[str, float]) -> list[Alike]:
    """The jobs as rows, in their order; aging_s: by queue."""
    groups: list[Alike] = []
    for _, alike in groupby(jobs, shared_of):
        some = list(alike)
        # Where a job with a gate stands depends on its id, too.
        parts = [some] if some[0].gate is None else [list(part) for _, part in groupby(some, waits_for_others)]
        groups += [_group(part, now_ms, aging_s[part[0].queue]) for part in parts]
    return groups


def _group(jobs: Sequence[NewJob], now_ms: int, aging_s: float) -> Alike:
    first = jobs[0]
    expires_ms = None if first.expires_s is None else now_ms + round(first.expires_s * 1000)
    common = Common(first.queue, first.name, first.priority, pushed_due_ms(first, now_ms), now_ms, expires_ms,
                    first.gate, pack_options(options_of(first)))
    return Alike(pushed_spot(first, now_ms, aging_s), common, [(job.id, job.unique, job.body) for job in jobs])
