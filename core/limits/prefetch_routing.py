"""Where successors are sent: to the pools whose jobs hold their key, and have none behind them yet.

The usual plan would send them to the emptiest pools, which are just the others. A plan names no jobs, but the store
gives the first ready ones first. So the leader can tell where those go that it has just let in. That is a guess:
where it is wrong, a successor gets its key from the leader, as quickly as any other job.
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby, islice
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import Assignment, SessionId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from callboard.core.records import Plan, Survey

Pool = tuple[SessionId, str]

_LEVEL_MAX: Final = 2
"""Jobs for each slot, one running and its successor. More would keep a key on a node that has no slots for it."""


class Admitted(NamedTuple):
    """A job that has just become ready.

    Attributes:
        place: that it had in its line.
        follows: the key that it is a successor for; None: it is none.
        in_batch: it is one of several jobs of a serial key, which have to go to one pool.
    """

    id: str
    queue: str
    place: int
    follows: str | None
    in_batch: bool = False


class PrefetchRouting:
    """Of one leader, in memory only."""

    def __init__(self) -> None:
        """Nothing is known."""
        self._pools: dict[str, Pool] = {}

    def left(self, job_id: str) -> None:
        """A job that was let in is so no more."""
        self._pools.pop(job_id, None)

    def lacking(self, holders: Iterable[str], successors: Iterable[str]) -> Counter[Pool]:
        """By pool, how many of a key's holders have no successor there."""
        have, follow = (Counter(self._pools[one] for one in ids if one in self._pools) for ids in (holders, successors))
        return have - follow

    def plan(self, survey: Survey, let_in: Sequence[Admitted], lacking: Mapping[str, Counter[Pool]],
             decide: Callable[[Survey], Plan]) -> Plan:
        """What `decide` makes of a survey, but successors go where they are lacking, by key."""
        by_queue: dict[str, list[Admitted]] = {}
        for one in sorted(let_in, key=attrgetter("place")):
            by_queue.setdefault(one.queue, []).append(one)
        by_queue = {queue: jobs for queue, jobs in by_queue.items() if len(jobs) <= survey.ready.get(queue, 0)}
        wished = dict(_wishes(survey, [one for jobs in by_queue.values() for one in jobs], lacking))
        plan = decide(survey._replace(ready={
            queue: ready - sum(one.id in wished for one in by_queue.get(queue, ()))
            for queue, ready in survey.ready.items()}))
        assignments = [one for one in plan.assignments if one.queue not in by_queue]
        for queue, jobs in by_queue.items():
            usual = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
            pools = self._deal(usual, survey.ready[queue] - len(jobs), jobs, wished)
            assignments += [Assignment(*pool, queue, len(list(run))) for pool, run in groupby(pools)]
        return plan._replace(assignments=tuple(assignments))

    def _deal(self, usual: Sequence[Pool], older: int, jobs: Sequence[Admitted],
              wished: Mapping[str, Pool]) -> list[Pool]:
        """The pool of each ready job of a queue, as far as there is room; so many were ready before these."""
        pools, rest = list(usual[:older]), iter(usual[older:])
        for one in jobs if len(pools) == older else ():
            if (pool := wished.get(one.id) or next(rest, None)) is None:
                break
            pools.append(pool)
            self._pools[one.id] = pool
        return pools


def spare_room(survey: Survey, let_in: Iterable[Admitted]) -> dict[str, int]:
    """Return by queue the most jobs that one pool prefetches, less the backlog that was there before `let_in`."""
    backlog = Counter(survey.ready) - Counter(one.queue for one in let_in)
    spare: dict[str, int] = {}
    for report in (pool.report for view in survey.sessions if not view.draining for pool in view.pools):
        for queue, _ in report.queues:
            spare[queue] = max(spare.get(queue, 0), report.capacity - report.slots - backlog[queue])
    return spare


def _wishes(survey: Survey, jobs: Sequence[Admitted],
            lacking: Mapping[str, Counter[Pool]]) -> Iterator[tuple[str, Pool]]:
    """None while a job is to run alone: the usual plan knows which nodes are kept free for it."""
    if survey.isolated or any(view.isolating for view in survey.sessions):
        return
    views = {(view.session, pool.report.name): pool for view in survey.sessions if not view.draining
             for pool in view.pools}
    room = {pool: min(view.report.capacity, _LEVEL_MAX * view.report.slots) - view.held for pool, view in views.items()}
    # All batches of a queue go to one pool, for the store gives the jobs of several keys mixed.
    for queue, batches in groupby((one for one in jobs if one.in_batch), attrgetter("queue")):
        free = {pool: view.report.capacity - view.held for pool, view in views.items()
                if any(queue == name for name, _ in view.report.queues)}
        if free:
            roomiest = max(free, key=free.__getitem__)
            yield from ((one.id, roomiest) for one in islice(batches, max(0, free[roomiest])))
    for one in jobs:
        lacks = lacking.get(one.follows or "", Counter[Pool]())
        for pool, successors in lacks.items():
            if successors and room.get(pool, 0) > 0 and any(one.queue == name for name, _ in views[pool].report.queues):
                lacks[pool] -= 1
                room[pool] -= 1
                yield one.id, pool
                break
