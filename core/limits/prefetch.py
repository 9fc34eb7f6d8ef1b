"""Prefetching under a key: jobs are admitted before their key has capacity, and wait on a node.

Passing a key from one job to the next through the leader takes nine store calls. A prefetched job avoids them by taking
the key over on its node (`handover.py`). That pays off, and the wait is short, only for short jobs. So a key gains one
prefetched job per short job, up to its concurrency limit, and loses half of them after a long job. Jobs so short that
the leader may not replace one while the next runs get up to four times as many.
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby, islice
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.caches import transient_cache
from callboard.core.limits.handover import PATIENCE_S, PER_HOLDER_MAX
from callboard.core.limits.permits import ASKS, FREE, PREFETCHED, USED
from callboard.core.limits.wait_lists import spec_of
from callboard.core.records import ADMITTED, AdmissionStep, Assignment, JobState, LimitedRow, SessionId

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.records import Plan, PoolView, SessionView, Survey, Waiter

BRIEF_MS: Final = 1_000
"""Bound of a short job, from admission until its end is processed, including its wait as a prefetched job."""
_VERY_BRIEF_MS: Final = 800
"""The same bound for several prefetched jobs for each holder. Each adds one job's duration to the wait."""
_BRIEF_IN_LINE_MS: Final = 1_600
"""The bound while there are several: a pool that is late once delays them all, and each would halve the target."""
PREFETCHED_MAX: Final = 1_000
"""Maximum prefetched jobs across all keys. The leader reads their entries in every round."""
_SINGLE_MIN_MS: Final = 60
_SINGLE_KEYS_MAX: Final = 32
"""A limit of 1 has one prefetched job, which gains nothing unless the leader can replace it while its giver runs. So
jobs must take that long, and the leader's rounds must be small: at most so many keys have waiting jobs."""
_RESERVING_KEYS_MAX: Final = 32
"""With more keys that prefetch, no room is kept for them: counting it would slow each round."""
_PROMOTE_MAX_MS: Final = round(PATIENCE_S * 1000) - 500
"""Under a limit of 1, the age up to which a prefetched job gets its key. An older one may be leaving its node."""
Pool = tuple[SessionId, str]

_LEVEL_MAX: Final = 1 + PER_HOLDER_MAX
"""Maximum jobs per slot: one running and its prefetched jobs. More would tie a key to a node without slots for it."""


@transient_cache
def key_to_hand_over(key_spec: bytes) -> str | None:
    """Return the key that a job may take over and pass on; None unless it has exactly one and may be deferred."""
    spec = spec_of(key_spec)
    return spec.keys[0] if spec.may_wait and len(spec.keys) == 1 else None


class KeyPrefetch:
    """One leader's prefetched jobs. The store has them too; a new leader relearns each key's target number."""

    def __init__(self, capacity: KeyCapacity, reservations: Reservations, *, enabled: bool) -> None:
        """Start without prefetched jobs. Unless `enabled`, no key gets any."""
        self._capacity = capacity
        self._reservations = reservations
        self._enabled = enabled
        self._routing = PrefetchRouting()
        self.unplanned: list[Admitted] = []  # admitted in this round
        self._keys: dict[str, str] = {}  # by job
        self._of_key: dict[str, dict[str, None]] = {}  # in order of admission
        self._wanted: dict[str, int] = {}
        self._since_ms: dict[str, int] = {}
        self._full_pools: Survey | None = None  # this round's survey, if it shows a backlog
        self._routable: dict[str, int] = {}  # by key: the prefetched jobs for which its holders' pools have room
        self._returning: dict[str, str] = {}  # the keys of prefetched jobs on their way back to the wait list, by job

    @property
    def ids(self) -> Collection[str]:
        """The prefetched jobs of all keys."""
        return self._keys.keys()

    @property
    def keys(self) -> Collection[str]:
        """The keys that have prefetched jobs."""
        return self._of_key.keys()

    def of(self, key: str) -> Collection[str]:
        """Return a key's prefetched jobs, oldest first."""
        return self._of_key.get(key, {}).keys()

    def add(self, job_id: str, key: str) -> None:
        """Add a prefetched job."""
        self._keys[job_id] = key
        self._of_key.setdefault(key, {})[job_id] = None

    def remove(self, job_id: str) -> str | None:
        """Remove a prefetched job and return its key; None if the job was not prefetched."""
        key = self._keys.pop(job_id, None)
        if key is not None:
            del self._of_key[key][job_id]
            if not self._of_key[key]:
                del self._of_key[key]
        return key

    def wanted(self, key: str) -> int:
        """Return a key's target number of prefetched jobs."""
        return self._wanted.get(key, 0)

    def ended(self, job_id: str, key: str, most: int, now_ms: int) -> None:
        """Move the key's target by one towards `most` (a multiple after a very short run). A long run halves it."""
        if job_id not in self._since_ms:
            return
        wanted, age_ms = self.wanted(key), now_ms - self._since_ms[job_id]
        is_long = age_ms >= (_BRIEF_IN_LINE_MS if wanted > most > 1 else BRIEF_MS)
        if most > 1 and age_ms < _VERY_BRIEF_MS:
            most *= PER_HOLDER_MAX
        if is_long:
            self.want(key, wanted // 2)
        elif wanted != most:
            self.want(key, wanted + (1 if wanted < most else -1))

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self.remove(job_id)
        self._since_ms.pop(job_id, None)
        self._returning.pop(job_id, None)
        self._routing.left(job_id)

    def want(self, key: str, jobs: int) -> None:
        """Set a key's target number of prefetched jobs."""
        if jobs:
            self._wanted[key] = jobs
        else:
            self._wanted.pop(key, None)

    def begin_round(self, survey: Survey | None) -> None:
        """Record the survey that a round under a backlog begins with."""
        self._full_pools = survey if survey is not None and survey.ready else None
        self._routable = {}

    def admitted(self, row: LimitedRow, flags: int, rank: int, now_ms: int) -> None:
        """Record any admitted job for the next plan, and the time if its key is transferable."""
        if (key := key_to_hand_over(row.key_spec)) is not None:
            self._since_ms[row.id] = now_ms
            if flags == PREFETCHED and key in self._routable:
                self._routable[key] -= 1
        self.unplanned.append(Admitted(row.id, spec_of(row.key_spec).queue, rank, key if flags == PREFETCHED else None))

    def keep_together(self, jobs: int) -> None:
        """Route the last `jobs` admitted jobs to one pool."""
        self.unplanned[-jobs:] = [one._replace(in_batch=True) for one in self.unplanned[-jobs:]]

    def plan(self, survey: Survey, decide: Callable[[Survey], Plan], ready: Mapping[str, Sequence[Waiter]]) -> Plan:
        """Plan with `decide`, but route newly admitted prefetched jobs to the pools that hold their keys.

        `ready` has the first jobs that were ready before, of the queues where they were read.
        """
        admitted, self.unplanned = [*self._routing.take_left_ready(), *self.unplanned], []
        has_backlog = sum(survey.ready.values()) > len(admitted)
        reserved = self._reserved(survey) if has_backlog else Counter[Pool]()
        if not admitted or not (self.keys or self._wanted or any(one.in_batch for one in admitted)):
            return decide(survey._replace(sessions=_holding(survey.sessions, reserved)) if reserved else survey)
        lacking = {key: self._lacking(key) for key in {one.follows for one in admitted} if key is not None}
        return self._routing.plan(survey, admitted, Needs(lacking, reserved), decide, ready)

    @property
    def has_left_ready(self) -> bool:
        """True if prefetched jobs are still to be routed."""
        return self._routing.has_left_ready

    def _reserved(self, survey: Survey) -> Counter[Pool]:
        """Return the room that pools may have made for prefetched jobs, and that those have not filled.

        A backlog's jobs in that room would soon take the slots of the key's holders. Each other slot keeps two.
        """
        if not 0 < len(self._wanted) <= _RESERVING_KEYS_MAX or _is_isolating(survey):
            return Counter()
        holders, prefetched = Counter[Pool](), Counter[Pool]()
        for key in self._wanted:
            holders += self._routing.by_pool(self._capacity.held.get(key, ()))
            prefetched += self._routing.by_pool(self.of(key))
        reserved = Counter[Pool]()
        for pool, view in _views(survey).items():
            capacity, other_slots = view.report.capacity, max(0, view.report.slots - holders[pool])
            beyond_others = capacity - holders[pool] - prefetched[pool] - 2 * other_slots
            unfilled = PER_HOLDER_MAX * holders[pool] - prefetched[pool]
            reserved[pool] = min(unfilled, beyond_others, capacity - view.held)
        return +reserved

    def _lacking(self, key: str) -> Counter[Pool]:
        limit, holders = self._capacity.limit(key).running or 0, sorted(self._capacity.held.get(key, ()))
        per_holder = PER_HOLDER_MAX if self.wanted(key) > limit else 1
        return self._routing.lacking(holders, self.of(key), per_holder, ended=max(0, len(holders) - limit))

    def taken_over(self, rows: Iterable[LimitedRow]) -> None:
        """Record as key holders the jobs that the store no longer shows as prefetched."""
        for row in rows:
            if row.position != PREFETCHED and (key := self.remove(row.id)) is not None:
                self._capacity.hold(key, row.id, FREE)
                if row.position & ASKS:
                    self._returning[row.id] = key

    def promote(self, rows: Mapping[str, LimitedRow], awaited: Collection[str], now_ms: int) -> list[AdmissionStep]:
        """Give prefetched jobs any free key capacity that no node has handed over. Jobs wait for `awaited` keys."""
        steps = [
            AdmissionStep(rows[job_id], ADMITTED, self._flags_for_promotion(job_id, key, now_ms))
            for key in self.keys
            if not self._capacity.has_rate(key)
            for job_id in self._to_promote(key, self._capacity.room(key, now_ms), is_awaited=key in awaited)
            if job_id in rows
        ]
        self.taken_over(step.row._replace(position=step.position) for step in steps)
        return steps

    def _to_promote(self, key: str, room: int, *, is_awaited: bool) -> list[str]:
        """Choose up to `room` prefetched jobs. If others wait for the key, they get what no slot is left for."""
        if room <= 0:
            return []
        holders = self._capacity.held.get(key, ())
        jobs = self._routing.promotion_order(holders, self.of(key))
        return (self._routing.with_slots(holders, jobs) if is_awaited else jobs)[:room]

    def _flags_for_promotion(self, job_id: str, key: str, now_ms: int) -> int:
        """Give a job its key, or send it back if it might lose its place to a later job by leaving with the key."""
        is_late = now_ms - self._since_ms.get(job_id, 0) >= _PROMOTE_MAX_MS
        return USED | ASKS if is_late and self._keeps_order(key) else FREE

    def _keeps_order(self, key: str) -> bool:
        return self._capacity.limit(key).running == 1

    def would_overtake(self, key: str, job_id: str) -> bool:
        """Return whether a prefetched job would pass this holder if that gave up a key whose jobs run in order."""
        return bool(self.of(key)) and job_id not in self._keys and self._keeps_order(key)

    def maximum(self, key: str, now_ms: int) -> int:
        """Return a key's concurrency limit if it may prefetch: 0 under a rate, or while it is over its limit."""
        running = self._capacity.limit(key).running or 0
        fits = not self._capacity.has_rate(key) and self._capacity.rate_room(key, now_ms) > 0
        return running if self._enabled and fits and self._capacity.room(key, now_ms) >= 0 else 0

    def room(self, key: str, now_ms: int) -> int:
        """Return how many more prefetched jobs a key may get: 0 while it is reserved, or it would never become free."""
        if not self.wanted(key) or self._reservations.any_of(key) or self._capacity.rate_room(key, now_ms) <= 0:
            return 0
        if key in self._returning.values():  # a later job must not pass it
            return 0
        room = max(0, min(self.wanted(key) - len(self.of(key)), PREFETCHED_MAX - len(self._keys)))
        if not room or self._full_pools is None:
            return room
        # Under a backlog, a job on another pool than its key's holders would get the key and then wait for a slot.
        if key not in self._routable:
            free = _free_capacity(self._full_pools)
            routable = sum(min(jobs, free.get(pool, 0)) for pool, jobs in self._lacking(key).items())
            self._routable[key] = max(0, routable - self._routing.unrouted(self.of(key)))
        return min(room, self._routable[key])

    def released(self, row: LimitedRow, state: JobState, awaited: Collection[str], now_ms: int) -> None:
        """Adjust a key's target number of prefetched jobs when a job releases it, if the key is `awaited` by others."""
        key = key_to_hand_over(row.key_spec)
        if key is None or key not in awaited:
            return
        if row.position & ASKS:  # it waited on a node without getting the key
            self.want(key, 0)
            return
        is_too_brief = now_ms - self._since_ms.get(row.id, 0) < _SINGLE_MIN_MS
        if self._keeps_order(key) and (is_too_brief or len(awaited) > _SINGLE_KEYS_MAX):
            self.want(key, 0)
            return
        most = self._capacity.limit(key).running if self.wanted(key) else self.maximum(key, now_ms)
        self.ended(row.id, key, most or 0 if state is JobState.COMPLETED else 0, now_ms)


# Routing of prefetched jobs to the pools where a holder of their key has no prefetched job yet. The usual plan would
# choose the least loaded pools, which are the wrong ones. A plan names no jobs, but the store assigns ready jobs in
# order, so the leader can predict where newly admitted ones go. If the prediction is wrong, the prefetched job gets its
# key from the leader, as fast as any other job.


class Admitted(NamedTuple):
    """A job that has just become ready.

    Attributes:
        rank: Its rank in its queue.
        follows: The key for which it is prefetched, if any.
        in_batch: It is one of several jobs of a serial key, which must go to one pool.
    """

    id: str
    queue: str
    rank: int
    follows: str | None
    in_batch: bool = False


class Needs(NamedTuple):
    """The prefetched jobs that pools lack: by key, and as room that a backlog's other jobs must leave free."""

    lacking: Mapping[str, Counter[Pool]]
    reserved: Counter[Pool]


class PrefetchRouting:
    """One leader's in-memory record of the pool that each admitted job probably went to."""

    def __init__(self) -> None:
        self._pools: dict[str, Pool] = {}
        self._slots: dict[Pool, int] = {}  # as of the last plan
        self._left_ready: dict[str, Admitted] = {}

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self._pools.pop(job_id, None)
        self._left_ready.pop(job_id, None)

    @property
    def has_left_ready(self) -> bool:
        """True if the last plan had no room for some jobs that are routed."""
        return bool(self._left_ready)

    def take_left_ready(self) -> list[Admitted]:
        """Return and forget the jobs for which the last plan had no room. The next one must route them."""
        jobs, self._left_ready = list(self._left_ready.values()), {}
        return jobs

    def unrouted(self, job_ids: Iterable[str]) -> int:
        """Count the jobs that were left ready. They take the next room in any pool, before later ones."""
        return sum(job_id not in self._pools for job_id in job_ids)

    def lacking(
        self, holders: Iterable[str], prefetched: Iterable[str], per_holder: int = 1, *, ended: int = 0
    ) -> Counter[Pool]:
        """Return by pool how many more prefetched jobs a key's holders need there.

        A pool with more holders than slots needs none, so that the key moves on to pools that can run its jobs.
        `ended` of the holders have handed their keys over, and count only until their ends are reported.
        """
        wanted = {
            pool: min(jobs, self._slots_of(pool)) * per_holder
            for pool, jobs in self.by_pool(holders).items()
            if jobs - ended <= self._slots_of(pool)
        }
        return Counter(wanted) - self.by_pool(prefetched)

    def with_slots(self, holders: Iterable[str], prefetched: Iterable[str]) -> list[str]:
        """Return the prefetched jobs that could hold their key, in this order, without more holders than slots."""
        taken = self.by_pool(holders)
        jobs: list[str] = []
        for job_id in prefetched:
            if (pool := self._pools.get(job_id)) is not None:
                taken[pool] += 1
            if pool is None or taken[pool] <= self._slots_of(pool):
                jobs.append(job_id)
        return jobs

    def by_pool(self, job_ids: Iterable[str]) -> Counter[Pool]:
        """Count jobs by their pools, as far as those are known."""
        return Counter(self._pools[one] for one in job_ids if one in self._pools)

    def _slots_of(self, pool: Pool) -> int:
        """Return at least 1: under a limit of 1, no later job may pass a prefetched one."""
        return max(1, self._slots.get(pool, 0))

    def promotion_order(self, holders: Iterable[str], prefetched: Collection[str]) -> list[str]:
        """Order a key's prefetched jobs, given oldest first, so that those about to get a handover come last.

        A pool hands keys over to its oldest jobs. If it does so before it hears that one was promoted, the promotion is
        wasted. In a busy pool that would happen to the next oldest job again, and the capacity would stay unused. Half
        of a pool's holders are expected to end that soon. A pool with several holders, and several jobs for each, also
        reports its handovers late, so only the last job for each is safe.
        """
        in_line = self.by_pool(prefetched)
        handovers = Counter[Pool]()
        for holders_pool, jobs in self.by_pool(holders).items():
            reports_late = jobs > 1 and in_line[holders_pool] >= 2 * jobs
            handovers[holders_pool] = in_line[holders_pool] - jobs if reports_late else jobs // 2
        others: list[str] = []
        next_in_pool: list[str] = []
        for job_id in prefetched:
            pool = self._pools.get(job_id)
            if pool is not None and handovers[pool]:
                handovers[pool] -= 1
                next_in_pool.append(job_id)
            else:
                others.append(job_id)
        return [*others, *reversed(next_in_pool)]

    def plan(
        self,
        survey: Survey,
        admitted: Sequence[Admitted],
        needs: Needs,
        decide: Callable[[Survey], Plan],
        ready: Mapping[str, Sequence[Waiter]],
    ) -> Plan:
        """Plan with `decide`, but send each key's prefetched jobs to the pools that lack them."""
        self._slots = {
            (view.session, pool.report.name): pool.report.slots for view in survey.sessions for pool in view.pools
        }
        by_queue: dict[str, list[Admitted]] = {}
        for one in sorted(admitted, key=attrgetter("rank")):
            by_queue.setdefault(one.queue, []).append(one)
        by_queue = {queue: jobs for queue, jobs in by_queue.items() if len(jobs) <= survey.ready.get(queue, 0)}
        preferred = dict(
            _preferred_pools(
                survey, [one for jobs in by_queue.values() for one in jobs], needs.lacking, has_backlog=bool(ready)
            )
        )
        routed = Counter(preferred.values())
        reserved = needs.reserved - routed
        plan = decide(
            survey._replace(
                sessions=_holding(survey.sessions, routed + reserved),
                ready={
                    queue: count - sum(one.id in preferred for one in by_queue.get(queue, ()))
                    for queue, count in survey.ready.items()
                },
            )
        )
        assignments = [one for one in plan.assignments if one.queue not in by_queue]
        for queue, jobs in by_queue.items():
            usual = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
            older = survey.ready[queue] - len(jobs)
            if queue in ready:
                ids = {one.id for one in jobs}
                older = min(older, sum(one.position <= jobs[0].rank and one.id not in ids for one in ready[queue]))
                # The store assigns these first. If they had no room, neither would the prefetched jobs behind them.
                ahead = older + sum(not one.follows and one.id not in preferred for one in jobs)
                usual += _take_room(reserved, survey, queue, ahead - len(usual))
                usual += _take_preferred(preferred, jobs, ahead - len(usual))
            pools = self._deal(usual, older, jobs, preferred)
            self._left_ready |= {one.id: one for one in jobs if (one.follows or routed) and one.id not in self._pools}
            assignments += [Assignment(*pool, queue, len(list(run))) for pool, run in groupby(pools)]
        return plan._replace(assignments=tuple(assignments))

    def _deal(
        self, usual: Sequence[Pool], older: int, jobs: Sequence[Admitted], preferred: Mapping[str, Pool]
    ) -> list[Pool]:
        """Return a pool for each ready job of a queue, while capacity lasts; `older` jobs precede these."""
        pools, rest = list(usual[:older]), iter(usual[older:])
        for one in jobs if len(pools) == older else ():
            if (pool := preferred.get(one.id) or next(rest, None)) is None:
                break
            pools.append(pool)
            self._pools[one.id] = pool
        return [*pools, *rest]


def _take_room(room: Counter[Pool], survey: Survey, queue: str, jobs: int) -> list[Pool]:
    """Return a pool of the queue for up to `jobs` jobs, and subtract these from `room`."""
    views = _views(survey) if jobs > 0 else {}
    pools = [pool for pool in room.elements() if pool in views and _serves(views[pool], queue)][:jobs]
    room.subtract(pools)
    return pools


def _take_preferred(preferred: dict[str, Pool], jobs: Sequence[Admitted], count: int) -> list[Pool]:
    """Remove and return the preferred pools of up to `count` of the last jobs."""
    last = [one.id for one in reversed(jobs) if one.id in preferred][: max(0, count)]
    return [preferred.pop(job_id) for job_id in last]


def spare_room(survey: Survey, admitted: Iterable[Admitted]) -> dict[str, int]:
    """Return by queue the most jobs that one pool prefetches, less the backlog that was there before `admitted`."""
    backlog = Counter(survey.ready) - Counter(one.queue for one in admitted)
    spare: dict[str, int] = {}
    for report in (pool.report for view in survey.sessions if not view.draining for pool in view.pools):
        for queue, _ in report.queues:
            spare[queue] = max(spare.get(queue, 0), report.capacity - report.slots - backlog[queue])
    return spare


def _holding(sessions: Sequence[SessionView], more: Mapping[Pool, int]) -> tuple[SessionView, ...]:
    """Return the sessions as they will be with so many more jobs in these pools."""
    changed = {session for session, _ in more}
    return tuple(
        view
        if view.session not in changed
        else view._replace(
            pools=tuple(
                pool._replace(held=pool.held + more.get((view.session, pool.report.name), 0)) for pool in view.pools
            )
        )
        for view in sessions
    )


def _views(survey: Survey) -> dict[Pool, PoolView]:
    """Return the pools that take jobs."""
    return {
        (view.session, pool.report.name): pool for view in survey.sessions if not view.draining for pool in view.pools
    }


def _serves(view: PoolView, queue: str) -> bool:
    return any(share.queue == queue for share in view.report.queues)


def _is_isolating(survey: Survey) -> bool:
    return bool(survey.isolated) or any(view.isolating for view in survey.sessions)


def _free_capacity(survey: Survey) -> dict[Pool, int]:
    return {pool: max(0, view.report.capacity - view.held) for pool, view in _views(survey).items()}


def _preferred_pools(
    survey: Survey, jobs: Sequence[Admitted], lacking: Mapping[str, Counter[Pool]], *, has_backlog: bool
) -> Iterator[tuple[str, Pool]]:
    """Yield jobs' preferred pools; none during isolation, as only the usual plan knows the reserved nodes."""
    if _is_isolating(survey):
        return
    views = _views(survey)
    room = {pool: min(view.report.capacity, _LEVEL_MAX * view.report.slots) - view.held for pool, view in views.items()}
    if has_backlog:  # other jobs keep every pool above that level
        room = _free_capacity(survey)
    # All batches of a queue go to one pool, because the store interleaves the jobs of different keys.
    for queue, batches in groupby((one for one in jobs if one.in_batch), attrgetter("queue")):
        free = {pool: view.report.capacity - view.held for pool, view in views.items() if _serves(view, queue)}
        if free:
            roomiest = max(free, key=free.__getitem__)
            yield from ((one.id, roomiest) for one in islice(batches, max(0, free[roomiest])))
    for one in jobs:
        lacks = lacking.get(one.follows or "", Counter[Pool]())
        for pool, prefetched in lacks.items():
            if prefetched and room.get(pool, 0) > 0 and _serves(views[pool], one.queue):
                lacks[pool] -= 1
                room[pool] -= 1
                yield one.id, pool
                break
