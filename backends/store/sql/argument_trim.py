"""Jobs that are over lose their arguments, the oldest first, where these take too much room.

How much they take is estimated from a few hundred jobs: no job costs anything for it, and no table has a column more.
What is over the bound weighs much, so even a few jobs in a hundred that carry it are met.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.batch_size import LEAST
from callboard.core.records import JobState

from .bodies import drop_bodies

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from .bodies import Hurry
    from .tx import Call, Tx

SAMPLE: Final = 500
"""Packs that are looked at, at most."""
FEWEST: Final = 30
"""From fewer jobs nothing is concluded, unless there are no more. Then most of what is stored waits."""

Place = tuple[int, int, int]
"""When a run ended in ms, its pack and its till: runs that are over stand in this order."""
START: Final[Place] = -1, 0, 0


class Trimmed(NamedTuple):
    """Jobs that were passed, most of which lost their arguments; and the place after them."""

    jobs: int
    until: Place


def sample(ends: tuple[int, int], limit: int, array: Callable[[Sequence[object]], object]) -> Call:
    """What looks at packs with numbers between these two.

    One stands at a random place of each part, so that no rhythm of the jobs is met.
    """
    first, last = sorted(ends)
    size = min(SAMPLE, max(limit, LEAST))  # few where the store was slow: MariaDB reads what it measures
    part = (last + 1 - first) / size
    if part <= 1:
        return "prune.sample", array(list(range(first, last + 1)))
    return "prune.sample", array([first + int((at + random.random()) * part) for at in range(size)])  # noqa: S311


def carried(finished: int, jobs: int, size: int) -> int:
    """Bytes of all jobs that are over, about, by what some of them have."""
    return finished * size // jobs if jobs >= min(finished, FEWEST) > 0 else 0


def bare(tx: Tx, excess: int, since: Place, limit: int, hurry: Hurry) -> Trimmed:
    """Take arguments from runs that are over, the oldest first, until `excess` bytes are gone.

    Args:
        tx: the pruning's.
        excess: bytes.
        since: where the last one ended.
        limit: runs that may be passed now.
        hurry: for `drop_bodies`.
    """
    if excess <= 0:
        return Trimmed(0, since)
    over = sorted(row for state in (JobState.COMPLETED, JobState.CANCELLED)
                  for row in tx.run("prune.carrying", int(state), *since, limit).fetchall())
    if not over:
        return Trimmed(0, START)  # some were passed while others had them locked, or ended by an earlier clock
    passed = 0
    runs: list[tuple[int, int, int, int]] = []
    for finished_ms, pack, till, first, jobs, size in over[:limit]:
        if excess <= 0:
            break
        if size:
            excess -= size * (till - first) // max(1, jobs)
            runs.append((pack, jobs, first, till))
        passed += till - first
        since = finished_ms, pack, till
    drop_bodies(tx, runs, hurry)
    return Trimmed(passed, since)
