"""New jobs as rows. Most of a push have the same options: what follows from those is worked out and sent once."""

from __future__ import annotations

from itertools import groupby
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.lifecycle import landing
from callboard.core.records import JobState
from callboard.core.storing.rank import rank

from .columns import pack_backoff

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import NewJob

OWN: Final = 3
"""Columns in which the rows of a group differ: the last of `producer.insert`."""
_OPTIONS: Final = attrgetter(
    "queue", "delay_s", "priority", "name", "has_failed_hook", "max_attempts", "timeout_s", "backoff", "unique_until",
    "at_most_once", "expires_s", "result_ttl_s", "gate")


class Alike(NamedTuple):
    """Rows of jobs that follow each other and have the same options.

    Attributes:
        common: the columns of `producer.insert` that all have in common.
        own: of each its id, unique key and body.
    """

    queue: str
    state: JobState
    common: tuple[object, ...]
    own: Sequence[tuple[str, str | None, bytes]]


def rows_of(jobs: Sequence[NewJob], now_ms: int, aging_s: Mapping[str, float]) -> list[Alike]:
    """The jobs as rows, in their order; aging_s: by queue."""
    groups: list[Alike] = []
    for _, alike in groupby(jobs, _OPTIONS):
        some = list(alike)
        first = some[0]
        state = landing(JobState.DELAYED, pushed_delay_s(first))
        common = _common(first, state, now_ms, aging_s[first.queue])
        groups.append(Alike(first.queue, state, common, [(job.id, job.unique, job.body) for job in some]))
    return groups


def _common(job: NewJob, state: JobState, now_ms: int, aging_s: float) -> tuple[object, ...]:
    delay_s = pushed_delay_s(job)
    due_ms = now_ms + round(delay_s * 1000) if delay_s > 0 else now_ms
    return (
        job.queue, stored_state(state), int(job.has_failed_hook), job.priority, rank(job.priority, due_ms, aging_s),
        due_ms, now_ms, job.name, job.max_attempts, job.timeout_s, pack_backoff(job.backoff), int(job.unique_until),
        int(job.at_most_once), None if job.expires_s is None else now_ms + round(job.expires_s * 1000),
        round(job.result_ttl_s * 1000),
    )
