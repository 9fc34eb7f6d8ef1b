"""Prefetching under a key: jobs are admitted before their key has capacity, and wait on a node.

Passing a key from one job to the next through the leader takes nine store calls. A prefetched job avoids them by taking
the key over on its node (`handover.py`). That pays off, and the wait is short, only for short jobs. So a key gains one
prefetched job per short job, up to its concurrency limit, and loses half of them after a long job. Jobs so short that
the leader may not replace one while the next runs get up to four times as many.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.caches import transient_cache
from callboard.core.limits.handover import PATIENCE_S, PER_HOLDER_MAX
from callboard.core.limits.permits import ASKS, FREE, PREFETCHED, USED
from callboard.core.limits.prefetch_routing import (
    Admitted,
    Needs,
    Pool,
    PrefetchRouting,
    free_capacity,
    is_isolating,
    pool_views,
    with_more_held,
)
from callboard.core.limits.wait_lists import spec_of
from callboard.core.records import ADMITTED, AdmissionStep, JobState, LimitedRow

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from callboard.core.limits.key_capacity import KeyCapacity, Reservations
    from callboard.core.records import Plan, Survey, Waiter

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
            return decide(survey._replace(sessions=with_more_held(survey.sessions, reserved)) if reserved else survey)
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
        if not 0 < len(self._wanted) <= _RESERVING_KEYS_MAX or is_isolating(survey):
            return Counter()
        holders, prefetched = Counter[Pool](), Counter[Pool]()
        for key in self._wanted:
            holders += self._routing.by_pool(self._capacity.held.get(key, ()))
            prefetched += self._routing.by_pool(self.of(key))
        reserved = Counter[Pool]()
        for pool, view in pool_views(survey).items():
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
            free = free_capacity(self._full_pools)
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
