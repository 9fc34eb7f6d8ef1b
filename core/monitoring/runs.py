"""Additive statistics of job executions ("runs"): outcomes, error types, durations and waits."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.minutes import OTHERS, QUEUES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping


SHORTEST_S: Final = 0.005
"""The resolution of durations. A pool samples its running jobs no more often than this."""
BUCKET_MAX: Final = 120
"""The last bucket, at about two months."""
KINDS_MAX: Final = 5
"""The number of error types, the most frequent, stored per job type and queue. The rest count as OTHERS."""
_PER_DOUBLING: Final = 4

JobKey = tuple[str, str]
"""A queue and a job name. Either may be OTHERS, which groups those not tracked individually."""


def bucket_of(took_s: float) -> int:
    """Return a duration's histogram bucket. Bounds grow by a fifth, so a bucket's middle is within 10 %."""
    if took_s <= SHORTEST_S:
        return 0
    return min(BUCKET_MAX, math.ceil(_PER_DOUBLING * math.log2(took_s / SHORTEST_S)))


def _percentile_s(buckets: Mapping[int, int], percent: int) -> float | None:
    """Return a percentile of a histogram by `bucket_of`, or None if it is empty."""
    left = (percent * sum(buckets.values()) + 99) // 100
    for bucket in sorted(buckets):
        left -= buckets[bucket]
        if left <= 0:
            return SHORTEST_S * math.pow(2, max(0.0, bucket - 0.5) / _PER_DOUBLING)
    return None


@dataclass(slots=True)
class Runs:
    """Statistics of a set of executions.

    Attributes:
        failed: Executions that failed permanently.
        retried: Executions that failed and will be retried.
        took_s: The total time for which they held slots. A long one counts in each minute that it spans.
        buckets: A histogram by `bucket_of` their whole duration. A stored report may have none.
        errors: Failed and retried executions by error type. With a payload key, all count as OTHERS.
        failures: The same for permanent failures only.
        waits: A histogram by `bucket_of` the time from due to start. An execution counts in the minute of its start.
        longest_wait_s: The longest of those times.
    """

    completed: int = 0
    failed: int = 0
    retried: int = 0
    lost: int = 0
    took_s: float = 0.0
    buckets: dict[int, int] = field(default_factory=dict[int, int])
    errors: dict[str, int] = field(default_factory=dict[str, int])
    failures: dict[str, int] = field(default_factory=dict[str, int])
    waits: dict[int, int] = field(default_factory=dict[int, int])
    longest_wait_s: float = 0.0

    @property
    def ended(self) -> int:
        """The number of executions that completed or failed, without lost ones."""
        return self.completed + self.failed + self.retried

    @property
    def raised(self) -> int:
        """The number of executions that failed, permanently or not."""
        return self.failed + self.retried

    @property
    def failed_share(self) -> float:
        """The failure rate, from 0 to 1."""
        return self.raised / self.ended if self.ended else 0.0

    @property
    def timed(self) -> int:
        """The number of executions with a known duration."""
        return sum(self.buckets.values())

    @property
    def p95_s(self) -> float | None:
        """The 95th percentile of the durations, or None if none is known."""
        return self.duration_s(95)

    def duration_s(self, percent: int) -> float | None:
        """Return a percentile of the durations, or None if none is known."""
        return _percentile_s(self.buckets, percent)

    def wait_s(self, percent: int) -> float | None:
        """Return a percentile of the waits, or None if none is known."""
        found_s = _percentile_s(self.waits, percent)
        return None if found_s is None else min(found_s, self.longest_wait_s)

    @property
    def chief_error(self) -> str:
        """The most frequent error kind; empty if none is known."""
        return max((kind for kind in self.errors if kind != OTHERS), key=self.errors.__getitem__, default="")

    def join(self, other: Runs) -> None:
        """Add another set's statistics in place."""
        self.completed += other.completed
        self.failed += other.failed
        self.retried += other.retried
        self.lost += other.lost
        self.took_s += other.took_s
        add_up(self.buckets, other.buckets)
        add_up(self.errors, other.errors)
        add_up(self.failures, other.failures)
        add_up(self.waits, other.waits)
        self.longest_wait_s = max(self.longest_wait_s, other.longest_wait_s)


def add_up[K](counts: dict[K, int], more: Mapping[K, int]) -> None:
    """Add `more` to `counts` in place."""
    for key, number in more.items():
        counts[key] = counts.get(key, 0) + number


def all_runs(many: Iterable[Runs]) -> Runs:
    """Return the sum of several statistics."""
    whole = Runs()
    for one in many:
        whole.join(one)
    return whole


def grouped[K](rows: Iterable[tuple[K, Runs]]) -> dict[K, Runs]:
    """Sum statistics by key, without changing the inputs."""
    found: dict[K, Runs] = {}
    for key, runs in rows:
        if key not in found:
            found[key] = Runs()
        found[key].join(runs)
    return found


def weightiest(jobs: Mapping[JobKey, Runs], most: int) -> dict[JobKey, Runs]:
    """Keep the `most` job types with the greatest share of time, executions or failures, or the longest waits.

    The rest are merged into OTHERS of their queue, for up to `most` queues, and beyond that into (OTHERS, OTHERS).
    """
    named = set(_by_weight({key: runs for key, runs in jobs.items() if key[1] != OTHERS})[:most])
    rest = grouped(((key[0], OTHERS), runs) for key, runs in jobs.items() if key not in named)
    queues = set(_by_weight(rest)[: min(most, QUEUES_MAX)])
    return {key: runs for key, runs in jobs.items() if key in named} | grouped(
        (key if key in queues else (OTHERS, OTHERS), runs) for key, runs in rest.items()
    )


def _by_weight(jobs: Mapping[JobKey, Runs]) -> list[JobKey]:
    took_s = sum(runs.took_s for runs in jobs.values()) or 1.0
    ended = sum(runs.ended for runs in jobs.values()) or 1
    raised = sum(runs.raised for runs in jobs.values()) or 1
    waited_s = sum(runs.longest_wait_s for runs in jobs.values()) or 1.0

    def weight(runs: Runs) -> float:
        return max(runs.took_s / took_s, runs.ended / ended, runs.raised / raised, runs.longest_wait_s / waited_s)

    return sorted(jobs, key=lambda key: (-weight(jobs[key]), key))


def commonest(kinds: Mapping[str, int]) -> dict[str, int]:
    """Keep the KINDS_MAX most frequent error types, and merge the rest into OTHERS."""
    named = sorted((kind for kind in kinds if kind != OTHERS), key=lambda kind: (-kinds[kind], kind))[:KINDS_MAX]
    found = {kind: kinds[kind] for kind in named}
    rest = sum(kinds.values()) - sum(found.values())
    return found | {OTHERS: rest} if rest else found
