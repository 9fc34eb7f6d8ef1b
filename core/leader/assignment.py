"""Job assignment: the number of ready jobs of each queue that go to each session's pool.

Pools that serve the same queues with the same weights form a group. Each group gets a number of jobs (balanced by
level, which is held / slots), draws them from its queues by weight, and spreads them evenly over its pools. Only counts
are used, so the cost grows with pools and queues, and hardly with jobs.

Invariants, tested by tests/unit/core/leader/test_assignment.py:
- A plan never exceeds a pool's free capacity, a queue's ready jobs or `max_batch`. Draining and isolating sessions get
  nothing.
- While a free slot serves a queue with ready jobs, something is assigned, unless `max_batch` is used up or the session
  is being emptied for an isolated job (core/leader/isolation.py).
- A group's idle slots are filled before any of its pools prefetches. Between groups, `_STEPS` applies.
- Over time, a group's queues get shares by weight, whatever the size of a round. An empty queue forfeits its share.
- Queues of weight 0 get what the others leave, in their order.

The store handles priority within a queue: it takes the first jobs by rank.
"""

from __future__ import annotations

from collections import Counter
from math import ceil
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.isolation import Turns, isolate
from callboard.core.leader.waterfill import fill
from callboard.core.records import Assignment, Plan, QueueShare

if TYPE_CHECKING:
    from collections.abc import Collection, Container, Iterable, Mapping

    from callboard.core.records import PoolView, SessionId, Survey

Shares = tuple[QueueShare, ...]

_STEPS: Final = (0.25, 0.5, 0.75, 1.0, 2.0, 4.0, float("inf"))
"""Fill levels. Competing groups all reach one level before any moves on to the next."""


class Credits(NamedTuple):
    """Assignment state kept between rounds. A new leader starts with an empty one.

    Attributes:
        round: The number of rounds so far; rotates the winner of ties.
        ahead: By a group's queues, each queue's lead over its share, in jobs per weight; 0 or more.
        turns: The state of job isolation.
    """

    round: int = 0
    ahead: Mapping[Shares, tuple[float, ...]] = MappingProxyType({})
    turns: Turns = Turns()


class _Group:
    """Pools that serve the same queues with the same weights, and their jobs in this round."""

    __slots__ = ("fallbacks", "free", "given", "levels", "pools", "queues", "rates", "sessions", "total")

    def __init__(self, shares: Shares, ahead: tuple[float, ...] | None) -> None:
        weights = {share.queue: max(1, share.weight) for share in shares}
        self.queues = list(weights)
        unweighted = {share.queue for share in shares if not share.weight}
        self.fallbacks = [index for index, queue in enumerate(weights) if queue in unweighted]
        self.rates = list(weights.values())
        self.levels = list(ahead) if ahead is not None else [0.0] * len(weights)
        self.given = [0] * len(weights)
        self.sessions: list[SessionId] = []  # parallel to `pools`: a list of pairs would double the scan's cost
        self.pools: list[PoolView] = []
        self.free = 0
        self.total = 0

    def demand(self, level: float, budget: int) -> int:
        """Return the jobs needed to raise every pool to this level, capped by free capacity and the budget."""
        wanted = -self.total
        if level == float("inf"):
            return min(budget, wanted + self.free)
        for pool in self.pools:
            report = pool.report
            missing = min(report.capacity, ceil(level * report.slots)) - pool.held
            if missing > 0:
                wanted += missing
                if wanted >= budget:
                    return budget
        return wanted

    def draw(self, amount: int, ready: dict[str, int]) -> int:
        """Take up to `amount` jobs from the queues by weight, and return the number taken."""
        limits = [ready.get(queue, 0) for queue in self.queues]
        for index in self.fallbacks:
            limits[index] = 0
        counts = fill(amount, self.rates, self.levels, limits)
        left = amount - sum(counts)
        for index in self.fallbacks:
            counts[index] = min(left, ready.get(self.queues[index], 0))
            left -= counts[index]
        for index, count in enumerate(counts):
            if count:
                self.given[index] += count
                self.levels[index] += count / self.rates[index]
                ready[self.queues[index]] -= count
        drawn = sum(counts)
        self.total += drawn
        return drawn

    def ahead(self, waiting: Container[str]) -> tuple[float, ...]:
        """Return each queue's lead over the one furthest behind. An empty queue accrues no credit."""
        fallbacks = set(self.fallbacks)
        floor = min(
            (
                level
                for index, level in enumerate(self.levels)
                if self.queues[index] in waiting and index not in fallbacks
            ),
            default=float("inf"),
        )
        return tuple(max(0.0, level - floor) for level in self.levels)

    def deal(self, turn: int) -> Iterable[Assignment]:
        """Spread the drawn jobs evenly over the pools, giving each pool a mix of the queues.

        The first jobs go to free slots in any pool; only the rest are prefetched.
        """
        start = turn % len(self.pools)
        pools = self.pools[start:] + self.pools[:start]
        sessions = self.sessions[start:] + self.sessions[:start]
        slots = [max(1, pool.report.slots) for pool in pools]
        levels = [pool.held / rate for pool, rate in zip(pools, slots, strict=True)]
        counts = fill(self.total, slots, levels, [pool.report.capacity - pool.held for pool in pools])
        drawn = [(index, count) for index, count in enumerate(self.given) if count]
        mixed: list[int] = []
        if len(drawn) > 1:
            last = set(self.fallbacks)
            spread = sorted(
                (1.0 if index in last else (job + 0.5) / count, index) for index, count in drawn for job in range(count)
            )
            mixed = [index for _, index in spread]
        free = [max(0, rate - pool.held) for rate, pool in zip(slots, pools, strict=True)]
        at_once = (
            list(map(min, counts, free, strict=False)) if sum(map(bool, counts)) > 1 else counts
        )  # one pool needs no split
        ahead = [count - begun for count, begun in zip(counts, at_once, strict=True)]
        done = 0
        for session, pool, count in (
            *zip(sessions, pools, at_once, strict=True),
            *zip(sessions, pools, ahead, strict=True),
        ):
            if not count:
                continue
            if not mixed:
                yield Assignment(session, pool.report.name, self.queues[drawn[0][0]], count)
                continue
            for index, part in Counter(mixed[done : done + count]).items():
                yield Assignment(session, pool.report.name, self.queues[index], part)
            done += count


def plan(
    survey: Survey,
    credits: Credits,  # noqa: A002 - the round-robin term
    *,
    max_batch: int,
    now_s: float = 0.0,
    awaited: Collection[str] = (),
) -> tuple[Plan, Credits]:
    """Plan one round of assignments.

    Args:
        survey: The sessions, the jobs they hold, and the ready counts.
        credits: The previous round's credits; `Credits()` in a new term.
        max_batch: The maximum number of jobs to assign, 1 or more.
        now_s: A monotonic time, for the isolation time limit (`core.leader.isolation.ALONE_S`).
        awaited: The queues whose next jobs are admitted only for free slots. They keep their share while none is ready.

    Returns:
        The plan for the store, and the credits for the next round. The result is deterministic.
    """
    isolation = isolate(survey, credits.turns, max_batch=max_batch, now_s=now_s)
    ready = {queue: count for queue, count in survey.ready.items() if count > 0}
    groups = _groups(survey, isolation.turns.closed, credits.ahead)
    active = [group for group in groups.values() if group.pools and any(queue in ready for queue in group.queues)]
    start = credits.round % len(active) if active else 0
    order = active[start:] + active[:start]
    _share_out(order, ready, max_batch - len(isolation.assignments))
    assignments = tuple(part for group in order if group.total for part in group.deal(credits.round))
    waiting = {queue for queue, count in ready.items() if count > 0}.union(awaited)
    ahead = {shares: group.ahead(waiting) for shares, group in groups.items()}
    return Plan(assignments, isolation.assignments), Credits(credits.round + 1, ahead, isolation.turns)


def _groups(
    survey: Survey, closed: frozenset[SessionId], ahead: Mapping[Shares, tuple[float, ...]]
) -> dict[Shares, _Group]:
    """Group all pools by their queues. Only pools that may receive jobs count as free."""
    groups: dict[Shares, _Group] = {}
    known: dict[int, _Group] = {}  # by identity of the tuple, which is cheaper to look up than a long tuple's hash
    for view in survey.sessions:
        is_open = view.session not in closed
        for pool in view.pools:
            report = pool.report
            group = known.get(id(report.queues))
            if group is None:
                group = groups.get(report.queues)
                if group is None:
                    group = groups[report.queues] = _Group(report.queues, ahead.get(report.queues))
                known[id(report.queues)] = group
            free = report.capacity - pool.held
            if is_open and free > 0:
                group.sessions.append(view.session)
                group.pools.append(pool)
                group.free += free
    return groups


def _share_out(order: list[_Group], ready: dict[str, int], budget: int) -> None:
    """Allot each group its number of jobs, and subtract them from `ready`."""
    steps = _STEPS if _compete(order, ready, budget) else _STEPS[-1:]
    for level in steps:
        for group in order:
            amount = group.demand(level, budget)
            if amount > 0:
                budget -= group.draw(amount, ready)
            if not budget:
                return


def _compete(order: list[_Group], ready: Mapping[str, int], budget: int) -> bool:
    """Return whether groups compete for jobs: they share a queue, or the budget can't fill them all."""
    if len(order) < 2:  # noqa: PLR2004 - competition needs two groups
        return False
    served = Counter(queue for group in order for queue in group.queues if queue in ready)
    return sum(group.free for group in order) > budget or max(served.values()) > 1
