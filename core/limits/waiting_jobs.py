"""The leader's index of the jobs that await admission. `wait_lists.py` names their lists."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections import Counter
from heapq import heappop, heappush
from math import inf, nextafter
from typing import TYPE_CHECKING, Final

from callboard.core.limits.backlogs import Backlogs, Turn
from callboard.core.limits.deferred_lists import DeferredLists, FirstJob
from callboard.core.records import AdmissionStep, AdmissionView, LimitedRow
from callboard.core.storage.key_lists import (
    KEY,
    RESTS,
    TENANT,
    asked_ms_of,
    key_of_list,
    queue_of_list,
    serial_of_list,
    spec_of,
    wait_list_of,
)
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.limits.prefetch import KeyPrefetch
    from callboard.core.limits.serial import SerialKeys
    from callboard.core.storage.key_lists import Joined

FIRST_TURNS: Final = 20
"""Maximum turns at once for a wait list whose weight is still unknown, and may be small."""
TURNS_MAX: Final = 1_000
"""Maximum turns planned at once."""
EMPTY_MAX: Final = 1_000
"""Empty wait lists whose last turn is remembered. A forgotten one begins as a new one does, at most a turn early."""


# Weighted fair queuing among wait lists that share a queue's slots or a key's capacity.
class FairShares:
    """A scheduler that gives the next turn to the wait list served least for its weight."""

    def __init__(self) -> None:
        self._usage: dict[str, float] = {}
        self._weights: dict[str, float] = {}
        self._now = 0.0  # virtual time: the usage of the list served last
        self._order: list[tuple[float, str]] = []  # non-empty lists, sorted by usage
        self._empty: dict[str, None] = {}  # the others, oldest first
        self.costs: dict[str, int] = {}
        """The latest cost seen in each list, as an estimate of its next. Empty until a job costs more than 1."""
        self._horizon = 0.0  # the virtual time of the last planned turn

    def first_lists(self, count: int) -> list[str]:
        """Return up to `count` of the wait lists that have jobs."""
        return [wait_list for _, wait_list in self._order[:count]]

    @property
    def waiting(self) -> bool:
        """True if any wait list has jobs."""
        return bool(self._order)

    def begins(self, wait_list: str) -> None:
        """Activate a wait list that was empty. It earns no credit for its idle time."""
        self._unlist(wait_list)
        self._empty.pop(wait_list, None)
        self._usage[wait_list] = max(self._usage.get(wait_list, 0.0), self._now)
        insort(self._order, (self._usage[wait_list], wait_list))

    def ends(self, wait_list: str) -> None:
        """Deactivate a wait list."""
        self._unlist(wait_list)
        self._empty[wait_list] = None
        if len(self._empty) > EMPTY_MAX:
            oldest = next(iter(self._empty))
            del self._empty[oldest]
            self._usage.pop(oldest, None)
            self._weights.pop(oldest, None)
            self.costs.pop(oldest, None)

    def _unlist(self, wait_list: str) -> bool:
        """Take a wait list out of the order, and return whether it was active."""
        entry = self._usage.get(wait_list, 0.0), wait_list
        at = bisect_left(self._order, entry)
        found = self._order[at : at + 1] == [entry]
        if found:
            del self._order[at]
        return found

    def usage_of(self, wait_list: str) -> float:
        """Return how much a wait list was served for its weight."""
        return self._usage.get(wait_list, 0.0)

    def refund(self, wait_list: str) -> None:
        """Return an unused turn to a wait list. It stays behind any new list, however many turns it gets back."""
        waits = self._unlist(wait_list)
        refunded = self.usage_of(wait_list) - 1 / self._weights.get(wait_list, 1.0)
        self._usage[wait_list] = max(refunded, nextafter(self._now, inf))
        if waits:
            insort(self._order, (self._usage[wait_list], wait_list))

    def is_next(self, wait_list: str) -> bool:
        """Return whether no active wait list was served less."""
        return self._usage.get(wait_list, 0.0) <= self._order[0][0]

    def has_overspent(self, wait_list: str) -> bool:
        """Return whether a list's jobs cost more than `turns` expected, so that others come first now."""
        return bool(self.costs) and self._usage.get(wait_list, 0.0) > self._horizon and not self.is_next(wait_list)

    def record_cost(self, wait_list: str, cost: int) -> None:
        """Record the cost of one of a list's jobs."""
        if cost > 1 or self.costs:
            self.costs[wait_list] = cost

    def had_turn(self, wait_list: str, weight: float, cost: int = 1) -> None:
        """Charge a wait list for one turn."""
        self.record_cost(wait_list, cost)
        usage = self._usage.get(wait_list, 0.0)
        waits = self._unlist(wait_list)
        self._now = max(self._now, usage)
        self._usage[wait_list] = usage + cost / weight
        self._weights[wait_list] = weight
        if waits:
            insort(self._order, (self._usage[wait_list], wait_list))
        else:
            self.ends(wait_list)

    def turns(self, lengths: Mapping[str, int], room: int) -> Counter[str]:
        """Return how many turns each active wait list gets from the next `room` units of cost."""
        waiting = self._order[: max(0, min(room, TURNS_MAX))]  # sorted, and so a heap
        found: Counter[str] = Counter()
        for _ in range(TURNS_MAX):
            if room <= 0 or not waiting:
                break
            self._horizon, wait_list = heappop(waiting)
            cost = self.costs.get(wait_list, 1)
            found[wait_list] += 1
            room -= cost
            if found[wait_list] < lengths[wait_list] and (wait_list in self._weights or found[wait_list] < FIRST_TURNS):
                heappush(waiting, (self._horizon + cost / self._weights.get(wait_list, 1.0), wait_list))
        return found


class WaitingJobs:
    """The estimated length of each wait list, the lists of each key, and the tenants' turns among them."""

    def __init__(self, view: AdmissionView, serial: SerialKeys, prefetch: KeyPrefetch) -> None:
        """Load the stored lengths. `serial` and `prefetch` are informed when their keys' lists change."""
        self._serial = serial
        self._prefetch = prefetch
        self.lengths: Counter[str] = Counter()
        self.of_key: dict[str, list[str]] = {}  # wait lists by key
        self.open: dict[str, None] = {}  # those keys, except ones that are full until a holder leaves
        self.inactive: dict[str, None] = {}  # the wait lists of inactive queues
        self.queue_shares: dict[str, FairShares] = {}
        self.key_shares: dict[str, FairShares] = {}
        self.deferred = DeferredLists()
        self.backlogs = Backlogs()
        self.blockers: dict[str, LimitedRow] = {}
        """By key, the job whose turn it is, but whose cost does not fit yet. Cheaper jobs must not pass it."""
        self._blocked_keys: dict[str, str] = {}  # by job
        self.later_ms: int | None = None
        self.overcounts = True
        """True if wait lists may be shorter than `lengths` says: see `join` and `seen`."""
        self._ended = 0
        for wait_list, jobs in sorted(view.lines.items()):
            self.add(wait_list, view.later_ms, jobs)
            if jobs > 1:
                self.mark_backlog(wait_list)

    def mark_backlog(self, wait_list: str) -> None:
        """Count the jobs that are left in the list of a key or serial key as a backlog."""
        if wait_list in self.lengths and (key_of_list(wait_list) or serial_of_list(wait_list)):
            self.backlogs.add(wait_list)

    def any_due(self, now_ms: int) -> bool:
        """Return whether a delayed job is due."""
        return self.lengths[ADMIT_LATER] > 0 and self.later_ms is not None and self.later_ms <= now_ms

    def join(self, new: Joined) -> None:
        """Count new jobs into a wait list. `seen` corrects any double counting."""
        self.add(new.wait_list, new.position, new.jobs)

    def seen(self, wait_list: str, asked: int, found: int) -> None:
        """Correct a wait list's length after a read that asked for `asked` jobs and got `found`.

        A job that ends while waiting stays counted until then, because the change feed does not name its list.
        """
        if found == 0:
            self._drop(wait_list)
        elif found < asked and wait_list in self.lengths:
            self.lengths[wait_list] = found

    def block(self, key: str, row: LimitedRow) -> None:
        """Keep a key for the first job of one of its lists, if that costs more than 1 and it is the list's turn."""
        cost = spec_of(row.key_spec).cost(key)
        shares = self.key_shares.get(key)
        had_turn = self._unblock_list(row.list_name)
        if cost > 1 and shares is not None:
            shares.record_cost(row.list_name, cost)
            if had_turn or (key not in self.blockers and shares.is_next(row.list_name)):
                self.unblock(row.id)
                self.blockers[key] = row
                self._blocked_keys[row.id] = key

    def unblock(self, job_id: str) -> None:
        """Reopen the key that is kept for a job, if any."""
        if (key := self._blocked_keys.pop(job_id, None)) is not None:
            del self.blockers[key]
            self.reopen(key)

    def _unblock_list(self, wait_list: str, position: int = 0) -> bool:
        """Reopen a key that is kept for a job of this list at or behind `position`, and return whether one was."""
        blocker = self.blockers.get(key_of_list(wait_list) or "") if self.blockers else None
        if blocker is None or blocker.list_name != wait_list or blocker.position < position:
            return False
        self.unblock(blocker.id)
        return True

    def next_cost(self, key: str) -> int:
        """Return the cost that must fit before anything starts under a key."""
        return spec_of(self.blockers[key].key_spec).cost(key) if key in self.blockers else 1

    def has_costs(self, key: str, cost: int = 1) -> bool:
        """Return whether jobs wait for a key, and this cost or one seen there is above 1."""
        return key in self.key_shares and (cost > 1 or bool(self.key_shares[key].costs))

    def ended(self, job_id: str) -> None:
        """Record that a job of an unknown wait list has ended."""
        self.unblock(job_id)
        if (wait_list := self.deferred.by_first_job.get(job_id)) is not None:
            self.resume(wait_list)  # the next job may be of another queue
        self.overcounts = True
        self._ended += 1

    def maybe_empty(self) -> list[str]:
        """Return all wait lists once as many jobs have ended in them, so that checking them costs one read per job."""
        if self._ended < len(self.lengths):
            return []
        self._ended = 0
        return list(self.lengths)

    def recount(self, lengths: Mapping[str, int]) -> None:
        """Lower the wait list lengths to the store's. Jobs beyond ours are still to come in the change feed."""
        self.overcounts = False
        for wait_list, jobs in list(self.lengths.items()):
            self.seen(wait_list, jobs, lengths.get(wait_list, 0))

    def move(self, row: LimitedRow, wait_list: str, position: int) -> AdmissionStep:
        """Return the step that moves a job to a wait list, and count it there."""
        self.remove(row)
        self.add(wait_list, position, 1)
        if (key := key_of_list(wait_list)) is not None:
            self.key_shares[key].record_cost(wait_list, spec_of(row.key_spec).cost(key))
        return AdmissionStep(row, wait_list, position)

    def add(self, wait_list: str, position: int, jobs: int) -> None:
        """Count `jobs` jobs into a wait list, the first at position `position`."""
        if jobs <= 0:
            return
        if wait_list == ADMIT_LATER:
            self.later_ms = position if self.later_ms is None else min(position, self.later_ms)
        elif (key := serial_of_list(wait_list)) is not None:
            self._serial.joined(key)
        elif wait_list not in self.lengths:
            self._begin(wait_list)
        elif wait_list in self.deferred:
            self.resume_if_first(wait_list, position)
        else:
            self._unblock_list(wait_list, position + 1)
        self.lengths[wait_list] += jobs

    def defer(self, row: LimitedRow, rank: int, now_ms: int) -> None:
        """Stop reading the list of a tenant, key or serial key, until the queue has a slot for its first job."""
        wait_list = row.list_name
        if wait_list not in self.lengths:
            return
        spec = spec_of(row.key_spec)
        turn = Turn(now_ms)
        if not wait_list.startswith(TENANT):  # tenants take turns by their weights
            turn = self.backlogs.await_slot(wait_list, turn)
        turn_rank = rank - asked_ms_of(row.position) + turn.since_ms
        first = FirstJob(row.id, spec.queue, spec.priority, rank, row.position, turn_rank, turn.is_first)
        self.deferred.add(wait_list, first)
        if serial_of_list(wait_list) is None:
            self._unblock_list(wait_list)
            self._shares_of(wait_list).ends(wait_list)
            self._close_if_deferred(key_of_list(wait_list))

    def resume(self, wait_list: str) -> None:
        """Let a deferred list take turns again."""
        self.deferred.remove(wait_list)
        if (serial := serial_of_list(wait_list)) is not None:
            self._serial.reopen(serial)
            return
        self._shares_of(wait_list).begins(wait_list)
        if (key := key_of_list(wait_list)) is not None:
            self.open[key] = None

    def resume_if_first(self, wait_list: str, position: int) -> None:
        """Resume a deferred list if a job has joined it before its first one."""
        if wait_list in self.deferred and position < self.deferred.first_jobs[wait_list].position:
            self.resume(wait_list)

    def least_served(self, wait_list: str, rank_limit: float) -> str:
        """Return the deferred list with the next turn, of those with this list's key and queue that rank in time."""
        first_jobs = self.deferred.first_jobs
        shares = self._shares_of(wait_list)
        queue = first_jobs[wait_list].queue
        siblings = [
            one
            for one in self.of_key[key_of_list(wait_list) or ""]
            if one in first_jobs and first_jobs[one].queue == queue and first_jobs[one].rank < rank_limit
        ]
        return min(siblings, key=shares.usage_of)

    def _shares_of(self, wait_list: str) -> FairShares:
        key = key_of_list(wait_list)
        return self.queue_shares[queue_of_list(wait_list)] if key is None else self.key_shares[key]

    def reopen(self, key: str) -> None:
        """Have a key's lists read again, if any of them takes turns."""
        if self.is_awaited(key):
            self.open[key] = None

    def _close_if_deferred(self, key: str | None) -> None:
        if key is not None and not self.is_awaited(key):
            self.open.pop(key, None)

    def is_awaited(self, key: str) -> bool:
        """Return whether jobs wait for a key, other than those that are known to have no slot."""
        return key in self.key_shares and self.key_shares[key].waiting

    @property
    def queues_awaited(self) -> list[str]:
        """The queues for whose slots jobs wait in a tenant's list, or in a deferred one."""
        with_tenants = [queue for queue, shares in self.queue_shares.items() if shares.waiting]
        return list(dict.fromkeys((*with_tenants, *self.deferred.queues)))

    def _begin(self, wait_list: str) -> None:
        """Register a wait list that is no longer empty."""
        if wait_list.startswith(TENANT):
            self.queue_shares.setdefault(queue_of_list(wait_list), FairShares()).begins(wait_list)
        elif wait_list.startswith(RESTS):
            self.inactive[wait_list] = None
        elif (key := key_of_list(wait_list)) is not None:
            self.of_key.setdefault(key, []).append(wait_list)
            self.open[key] = None
            self.key_shares.setdefault(key, FairShares()).begins(wait_list)

    def _drop(self, wait_list: str) -> None:
        """Forget an empty wait list."""
        if self.lengths.pop(wait_list, None) is None:
            return
        self.inactive.pop(wait_list, None)
        self.deferred.remove(wait_list)
        self.backlogs.drop(wait_list)
        if wait_list.startswith(TENANT):
            self.queue_shares[queue_of_list(wait_list)].ends(wait_list)
        elif (key := serial_of_list(wait_list)) is not None:
            self._serial.emptied(key)
        elif (key := key_of_list(wait_list)) is not None:
            self._unblock_list(wait_list)
            self.of_key[key].remove(wait_list)
            self.key_shares[key].ends(wait_list)
            if not self.of_key[key]:
                del self.of_key[key], self.key_shares[key]
                self._prefetch.want(key, 0)
            self._close_if_deferred(key)

    def remove(self, row: LimitedRow, *, admitted: bool = False) -> None:
        """Count a job out of its wait list, and charge its tenant: a turn in the queue or, if admitted, its costs."""
        wait_list = row.list_name
        spec = spec_of(row.key_spec)
        weight = 1.0 if spec.tenant is None or wait_list.startswith(KEY) else spec.tenant.weight
        if wait_list.startswith(TENANT):
            self.queue_shares[queue_of_list(wait_list)].had_turn(wait_list, weight)
        for key in spec.keys if admitted else ():
            if key in self.key_shares and key == key_of_list(wait_list):
                self.key_shares[key].had_turn(wait_list, weight, spec.cost(key))
            elif self.has_costs(key):
                self.key_shares[key].had_turn(wait_list_of(spec, key), weight, spec.cost(key))
        self._unblock_list(wait_list)
        if self.lengths[wait_list] <= 1:
            self._drop(wait_list)
        else:
            self.lengths[wait_list] -= 1
