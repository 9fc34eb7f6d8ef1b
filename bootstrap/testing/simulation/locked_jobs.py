"""Simulated jobs that use their keys as locks, some with unique keys, and plain jobs that compete for their slots."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.core.records import NewJob, UniqueUntil
from callboard.core.storage.key_spec import KeySpec, Tenant, merge_costs, pack_key_spec

from .limited_jobs import BRIEF
from .outliers import has_outlier

if TYPE_CHECKING:
    import random
    from collections.abc import Iterator

UPDATE: Final = "update"
"""The name of most such jobs."""
ADDED: Final = "added"
"""The name of jobs that only the new code defines. A node has that from its second start on."""
REFUSED: Final = "refused"
"""The name of jobs that sometimes raise `Throttled`."""
DURATIONS_S: Final = (0.06, 0.1, 0.2, 0.3) * 8 + (2.5,)
"""An update's durations. The longest outlasts a node's grace period."""
LIMITS: Final = {"account": (1,), "page": (1, 1, 2), "shop": (3, 1, 1, 2), "gpu": (5, 3, 4)}
"""The concurrency limits among which the operator chooses. A key begins with the first."""
_SPECS: Final = (
    KeySpec("a", ("account",)),
    KeySpec("a", ("account",)),
    KeySpec("b", ("account",)),
    KeySpec("a", ("page",)),
    KeySpec("a", ("page",), Tenant("big")),
    KeySpec("a", ("shop",)),
    KeySpec("a", ("page", "shop")),
    KeySpec("a", ("gpu",)),
    KeySpec("b", ("gpu", "page")),
    KeySpec("a", serial="busy"),
)
_KINDS: Final = (UPDATE,) * 20 + (BRIEF, BRIEF, REFUSED, "flaky", "once", "bad")
_BURSTS: Final = 14


def has_locks(seed: int) -> bool:
    """Return True if this seed has these jobs, and the operator of `random_operator.py`."""
    return seed % 29 in {15, 20, 22, 25, 27} and not has_outlier(seed)


class Workload:
    """One seed's jobs. They have few of the keys, so that each key has a backlog."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self._specs = rng.sample(_SPECS, rng.randint(2, 4))
        self.keys = sorted({key for spec in self._specs for key in spec.keys})
        self._added = rng.choice(self._specs) if rng.random() < 0.3 else None
        self._count = 0

    @property
    def needs_deploy(self) -> bool:
        """True if some jobs need the new code."""
        return self._added is not None

    def pushes(self) -> Iterator[list[NewJob]]:
        """Yield the jobs of each push."""
        rng = self._rng
        for _ in range(_BURSTS):
            if rng.random() < 0.25:
                priority = rng.choice((0, 5))
                yield [NewJob(self._next_id(), "ok", "a", b"", priority) for _ in range(12)]
            spec = rng.choice(self._specs)
            yield [self._job(spec) for _ in range(rng.choice((2, 4, 8)))]
            for _ in range(4):
                yield [self._unique_job()]

    def _next_id(self) -> str:
        self._count += 1
        return f"k{self._count}"

    def _job(self, spec: KeySpec) -> NewJob:
        kind = ADDED if spec == self._added else self._rng.choice(_KINDS)
        costs = merge_costs([("gpu", self._rng.randint(1, 4))]) if "gpu" in spec.keys else ()
        key_spec = pack_key_spec(spec._replace(may_wait=kind != "once", costs=costs))
        return NewJob(self._next_id(), kind, spec.queue, b"", at_most_once=kind == "once", gate=key_spec)

    def _unique_job(self) -> NewJob:
        until = self._rng.choice(list(UniqueUntil))
        job = self._job(next(spec for spec in self._specs if spec.keys))
        period_s = 4.0 if until is UniqueUntil.PERIOD else None
        return replace(job, unique=until.name, unique_until=until, unique_period_s=period_s)
