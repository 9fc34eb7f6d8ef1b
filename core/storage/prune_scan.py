"""The choice of ended jobs to prune, for all stores.

Stores order ended jobs only by time. A queue's own retention or a `result_ttl` keeps some while newer ones go, so the
scan remembers each segment that it has passed, and reads it again only when one of its jobs is due. That is in the
leader's memory: a new leader reads the retained jobs once.
"""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.records import JobState
from callboard.core.storage.ids import id_at
from callboard.core.storage.retention import STORE, RetentionSettings, pinned_ms

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from callboard.core.storage.retention import Retention

Position = tuple[int, int, int]
"""The sort key of an ended range: its end time in ms, its batch and its `till`."""
START: Final[Position] = -(1 << 62), 0, 0
FINISHED_STATES: Final = (JobState.COMPLETED, JobState.CANCELLED)
_SEGMENT_ROWS: Final = 500
_EXTRA_ROWS: Final = 100
_LONG_CYCLE_MS: Final = 5_000
_RESCAN_MIN_S: Final = 600
"""Ranges that were locked or committed late are found by starting over, after this time plus a second per range."""


class Ended(NamedTuple):
    """A range of ended jobs.

    Attributes:
        result_ttl_ms: The jobs' `result_ttl` if they have completed, else 0.
        id: The id of its batch.
        row: The store's own reference to it.
    """

    position: Position
    jobs: int
    queue: str
    result_ttl_ms: int
    id: str
    is_workflow: bool
    row: Any


class EndedQuery(NamedTuple):
    """A query for the first `limit` ranges of each state after a position, which ended at or before `until_ms`."""

    states: Sequence[JobState]
    after: Position
    until_ms: int
    limit: int


class Spared(NamedTuple):
    """The failed jobs that stay: refused ones, and any that ended after those were read."""

    job_ids: Collection[str]
    read_ms: int

    def until_ms(self, row: Ended, now_ms: int) -> int:
        """Return when to look at a range again if it stays, else 0. A failed job has a range of its own."""
        ended_ms, _, till = row.position
        if self.job_ids and id_at(row.id, till - 1) in self.job_ids:
            return now_ms + _RESCAN_MIN_S * 1000
        return now_ms + 1 if ended_ms > self.read_ms else 0


class _Limits(NamedTuple):
    jobs: int
    age_ms: int
    min_age_ms: int


class _Segment(NamedTuple):
    """Retained ranges. `due` has, by rule, the first times at which one may go by age and by number."""

    after: Position
    last: Position
    rows: int
    due: Mapping[str, tuple[int, int]]


class _Cycle(NamedTuple):
    """One run through all that was due at `now_ms`. It ends however fast further jobs end."""

    now_ms: int
    excess: Mapping[str, int]
    segment: int = 0

    def is_due(self, segment: _Segment) -> bool:
        return any(
            by_age <= self.now_ms or (self.excess[rule] > 0 and by_number <= self.now_ms)
            for rule, (by_age, by_number) in segment.due.items()
        )


class Lane:
    """The scan of finished or of failed jobs. A store reads `query`, and removes the ranges that `choose` returns."""

    query: EndedQuery

    def __init__(self, *states: JobState) -> None:
        self._states = states
        self._limits: Mapping[str, _Limits] = {}
        self._segments: list[_Segment] = []
        self._frontier, self._rescanned_ms = START, 0
        self._cycle, self._in_cycle = _Cycle(0, {}), False
        self._excess: dict[str, int] = {}
        self._kept, self._is_cut = _Segment(START, START, 0, {}), False
        self.chosen: list[Ended] = []
        self.spared: Spared | None = None
        self.span_s = math.inf  # between the ends of the last batch's first and last job, if more follow

    def begin(self, limits: Mapping[str, _Limits], counts: Mapping[str, int], now_ms: int, limit: int) -> None:
        """Set `query` to the next segment that is due, or else to the ranges after all segments."""
        if limits != self._limits or (
            not self._in_cycle
            and abs(now_ms - self._rescanned_ms) / 1000 > _RESCAN_MIN_S + sum(one.rows for one in self._segments)
        ):
            self._limits, self._segments, self._in_cycle, self._rescanned_ms = limits, [], False, now_ms
        jobs = Counter[str]()
        for queue, count in counts.items():
            jobs[queue if queue in limits else STORE] += count
        excess = {rule: jobs[rule] - one.jobs for rule, one in limits.items()}
        cycle = self._cycle if self._in_cycle else _Cycle(now_ms, excess)
        self._excess = {rule: min(count, cycle.excess[rule]) for rule, count in excess.items()}
        cycle, segments = cycle._replace(excess=dict(self._excess)), self._segments
        at = next((at for at in range(cycle.segment, len(segments)) if cycle.is_due(segments[at])), len(segments))
        self._cycle = cycle._replace(segment=at)
        if at < len(segments):
            self.query = EndedQuery(self._states, segments[at].after, segments[at].last[0], limit)
            return
        if not segments and (over := sum(max(0, count) for count in self._excess.values())):
            limit = min(limit, over + _EXTRA_ROWS)
        self.query = EndedQuery(self._states, self._frontier if segments else START, self._until_ms(), limit)

    def _until_ms(self) -> int:
        return self._cycle.now_ms - min(
            one.min_age_ms if self._excess[rule] > 0 else one.age_ms + 1 for rule, one in self._limits.items()
        )

    def choose(self, found: Sequence[Ended]) -> list[Ended]:
        """Return the ranges to remove, oldest first. Of one with fewer `jobs` than it had, only the first ones go."""
        rows = sorted(found, key=lambda row: row.position)[: self.query.limit]
        now_ms, excess, until_ms = self._cycle.now_ms, self._excess, self.query.until_ms
        if revisits := self._cycle.segment < len(self._segments):
            rows = [row for row in rows if row.position <= self._segments[self._cycle.segment].last]
        self.chosen, self._is_cut = [], len(rows) == self.query.limit
        last, kept, due = self.query.after, 0, dict[str, tuple[int, int]]()
        for row in rows:
            if (ended_ms := row.position[0]) > until_ms:
                self._is_cut = False
                break
            last, rule = row.position, row.queue if row.queue in excess else STORE
            limits, pin_ms = self._limits[rule], pinned_ms(row.result_ttl_ms)
            if self.spared is not None:
                pin_ms = max(pin_ms, self.spared.until_ms(row, now_ms) - ended_ms)
            by_age, by_number = ended_ms + max(limits.age_ms + 1, pin_ms), ended_ms + max(limits.min_age_ms, pin_ms)
            jobs = row.jobs if by_age <= now_ms else min(row.jobs, excess[rule]) if by_number <= now_ms else 0
            if jobs > 0:
                self.chosen.append(row if jobs == row.jobs else row._replace(jobs=jobs))
                excess[rule] -= jobs
                if -jobs < excess[rule] <= 0 and not revisits:
                    until_ms = self._until_ms()
            if jobs < row.jobs:
                kept, due[rule] = kept + 1, _earliest(due.get(rule), (by_age, by_number))
        self._kept = _Segment(self.query.after, last, kept, due)
        self.span_s = (last[0] - rows[0].position[0]) / 1000 if rows and (self._is_cut or revisits) else math.inf
        return self.chosen

    def commit(self, now_ms: int) -> bool:
        """Move on, once the chosen ranges are gone. Return True if more may be due."""
        kept, segments, at = self._kept, self._segments, self._cycle.segment
        self._in_cycle = self._is_cut or at < len(segments)
        if at >= len(segments):
            self._frontier = kept.last
        elif self._is_cut:
            segments[at] = segments[at]._replace(after=kept.last)
        else:
            del segments[at]
        if kept.rows and at and (before := segments[at - 1]).rows + kept.rows <= _SEGMENT_ROWS:
            due = {**before.due, **{rule: _earliest(before.due.get(rule), one) for rule, one in kept.due.items()}}
            segments[at - 1] = _Segment(before.after, kept.last, before.rows + kept.rows, due)
        elif kept.rows:
            segments.insert(at, kept)
            at += 1
        self._cycle = _Cycle(self._cycle.now_ms, self._excess, at)
        return self._in_cycle or now_ms - self._cycle.now_ms > _LONG_CYCLE_MS


def _earliest(one: tuple[int, int] | None, other: tuple[int, int]) -> tuple[int, int]:
    return other if one is None else (min(one[0], other[0]), min(one[1], other[1]))


class PruneScan:
    """The state that a leader passes to each `prune`.

    Attributes:
        settings: The operator's settings, which the leader keeps current.
        more: After a call, True if another one may find more.
    """

    def __init__(self) -> None:
        self.settings = RetentionSettings()
        self.finished, self.failed = Lane(*FINISHED_STATES), Lane(JobState.FAILED)
        self.more = False
        self._now_ms = 0

    def begin(
        self, defaults: Retention, finished: Mapping[str, int], failed: Mapping[str, int], now_ms: int, limit: int
    ) -> tuple[Lane, Lane]:
        """Prepare a batch, given the stored jobs by queue, and return the lanes."""
        rules, self._now_ms = self.settings.by_queue(defaults), now_ms
        self.finished.begin(
            {
                name: _Limits(one.finished_max, round(one.finished_age_s * 1000), round(one.finished_least_s * 1000))
                for name, one in rules.items()
            },
            finished,
            now_ms,
            limit,
        )
        self.failed.begin(
            {name: _Limits(one.failed_max, round(one.failed_age_s * 1000), 0) for name, one in rules.items()},
            failed,
            now_ms,
            limit,
        )
        return self.finished, self.failed

    def commit(self) -> None:
        """Record that the store has removed the chosen ranges."""
        self.more = self.finished.commit(self._now_ms) | self.failed.commit(self._now_ms)
