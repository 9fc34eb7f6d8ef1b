"""Runs of one kind, counted so that counts can be added up: how they ended, what they raised, how long they took."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeVar

from callboard.core.watching.minutes import OTHERS, QUEUES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

K = TypeVar("K")

SHORTEST_S: Final = 0.005
"""Runs up to this are not told apart: a pool looks no more often what runs."""
BUCKET_MAX: Final = 120
"""Some two months."""
KINDS_MAX: Final = 5
"""Kinds of errors that a note names of one job type in one queue: the most frequent. The rest is OTHERS."""
_PER_DOUBLING: Final = 4

JobKey = tuple[str, str]
"""A queue and a job's name; OTHERS for either stands for those that are not named."""


def bucket_of(took_s: float) -> int:
    """Each bucket ends a fifth later than the one before, so its middle is less than a tenth off."""
    if took_s <= SHORTEST_S:
        return 0
    return min(BUCKET_MAX, math.ceil(_PER_DOUBLING * math.log2(took_s / SHORTEST_S)))


@dataclass(slots=True)
class Runs:
    """What runs came to.

    Attributes:
        failed: for good.
        retried: failed, and are tried again.
        took_s: for so long they held slots; a long run counts in each minute that it goes on in.
        buckets: runs by `bucket_of` their whole time. Nodes of an older version tell no times.
        errors: runs that failed or are tried again, by the kind of their error; with a payload key all are OTHERS.
        failures: those of them that failed for good.
    """

    completed: int = 0
    failed: int = 0
    retried: int = 0
    lost: int = 0
    took_s: float = 0.0
    buckets: dict[int, int] = field(default_factory=dict[int, int])
    errors: dict[str, int] = field(default_factory=dict[str, int])
    failures: dict[str, int] = field(default_factory=dict[str, int])

    @property
    def ended(self) -> int:
        """Runs that came to an end of their own, however they did."""
        return self.completed + self.failed + self.retried

    @property
    def raised(self) -> int:
        """Those that failed, for good or not."""
        return self.failed + self.retried

    @property
    def failed_share(self) -> float:
        """Their part of all, from 0 to 1."""
        return self.raised / self.ended if self.ended else 0.0

    @property
    def timed(self) -> int:
        """Runs whose time is known."""
        return sum(self.buckets.values())

    @property
    def p95_s(self) -> float | None:
        """95 of 100 were as quick, or quicker; None: no time is known."""
        left = (95 * self.timed + 99) // 100
        for bucket in sorted(self.buckets):
            left -= self.buckets[bucket]
            if left <= 0:
                return SHORTEST_S * math.pow(2, max(0.0, bucket - 0.5) / _PER_DOUBLING)
        return None

    @property
    def chief_error(self) -> str:
        """The kind that was raised most often; empty if none is known."""
        return max((kind for kind in self.errors if kind != OTHERS), key=self.errors.__getitem__, default="")

    def join(self, other: Runs) -> None:
        """Those, too."""
        self.completed += other.completed
        self.failed += other.failed
        self.retried += other.retried
        self.lost += other.lost
        self.took_s += other.took_s
        add_up(self.buckets, other.buckets)
        add_up(self.errors, other.errors)
        add_up(self.failures, other.failures)


def add_up(counts: dict[K, int], more: Mapping[K, int]) -> None:
    """Add those to these."""
    for key, number in more.items():
        counts[key] = counts.get(key, 0) + number


def all_runs(many: Iterable[Runs]) -> Runs:
    """All as one."""
    whole = Runs()
    for one in many:
        whole.join(one)
    return whole


def grouped(rows: Iterable[tuple[K, Runs]]) -> dict[K, Runs]:
    """Those of one key as one; what is given stays as it is."""
    found: dict[K, Runs] = {}
    for key, runs in rows:
        if key not in found:
            found[key] = Runs()
        found[key].join(runs)
    return found


def weightiest(jobs: Mapping[JobKey, Runs], most: int) -> dict[JobKey, Runs]:
    """So many by name: those with the greatest part of all time, of all runs or of all that failed.

    The rest count as OTHERS of their queue, in as many queues; what is left then, as OTHERS of OTHERS.
    """
    named = set(_by_weight({key: runs for key, runs in jobs.items() if key[1] != OTHERS})[:most])
    rest = grouped(((key[0], OTHERS), runs) for key, runs in jobs.items() if key not in named)
    queues = set(_by_weight(rest)[: min(most, QUEUES_MAX)])
    return {key: runs for key, runs in jobs.items() if key in named} | grouped(
        (key if key in queues else (OTHERS, OTHERS), runs) for key, runs in rest.items())


def _by_weight(jobs: Mapping[JobKey, Runs]) -> list[JobKey]:
    took_s = sum(runs.took_s for runs in jobs.values()) or 1.0
    ended = sum(runs.ended for runs in jobs.values()) or 1
    raised = sum(runs.raised for runs in jobs.values()) or 1
    return sorted(jobs, key=lambda key: (
        -max(jobs[key].took_s / took_s, jobs[key].ended / ended, jobs[key].raised / raised), key))


def commonest(kinds: Mapping[str, int]) -> dict[str, int]:
    """KINDS_MAX kinds of errors, and the rest as OTHERS."""
    named = sorted((kind for kind in kinds if kind != OTHERS), key=lambda kind: (-kinds[kind], kind))[:KINDS_MAX]
    found = {kind: kinds[kind] for kind in named}
    rest = sum(kinds.values()) - sum(found.values())
    return found | {OTHERS: rest} if rest else found
