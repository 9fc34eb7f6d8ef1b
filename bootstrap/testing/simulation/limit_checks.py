"""Invariants of concurrency limits, rate limits and tenant fairness, checked after each store operation."""

# pyright: reportPrivateUsage=false
# The checks inspect the memory store's rows.
from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from typing import TYPE_CHECKING

from callboard.core.limits.stored_admission import HOLDS
from callboard.core.records import JobState
from callboard.core.storage.ids import is_member
from callboard.core.storage.key_lists import unpack_joined
from callboard.core.storage.key_spec import unpack_key_spec
from callboard.core.storage.permits import Start, start_of

from . import limited_jobs

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from callboard.backends.store.memory import MemoryStore
    from callboard.core.storage.key_spec import KeySpec

    from .snapshots import RowSnapshot

S = JobState
HELD = frozenset({S.ASSIGNED, S.RUNNING})
OVER = frozenset({S.COMPLETED, S.FAILED, S.CANCELLED})
TURNS = 25
"""The maximum of other tenants' jobs admitted while a tenant waits: a new leader's first batch, plus a few."""


class LimitChecks:
    """The checker of one store's limit keys and tenants."""

    def __init__(self, store: MemoryStore, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        """Take the same arguments as `FlowChecks`."""
        self._store, self._rows, self._need = store, rows, need
        self.relieved = False
        self.specs: dict[str, KeySpec] = {}
        self._held: dict[str, set[str]] = defaultdict(set)
        self._starts: dict[str, deque[tuple[int, str]]] = defaultdict(deque)  # by key: those of the latest period
        self._turn: Counter[str] = Counter()  # by tenant: jobs admitted by this operation
        self._turns: dict[str, int] = {}  # by waiting tenant: other jobs admitted since its last one

    def changed(self, job_id: str, old: RowSnapshot | None, new: RowSnapshot) -> None:
        """Check a job that an operation has changed."""
        if not new.limited:
            return
        if old is None:
            self.specs[job_id] = unpack_key_spec(self._store._table.by_id[job_id].job.key_spec or b"")
        spec = self.specs[job_id]
        for key in spec.keys:
            self._held[key].discard(job_id)
            if new.state in HELD and not self._may_be_prefetched(job_id):  # `LockChecks` has the others
                self._held[key].add(job_id)
                self._need(self._fit(self._held[key], key), "{} run at once under {}", self._held[key], key)
        is_admitted = old is not None and old.state is S.WAITING and new.state in {S.READY, *HELD}
        if is_admitted and not spec.keys and spec.queue == "b" and spec.tenant is not None:
            self._turn[spec.tenant.name] += 1

    def _may_be_prefetched(self, job_id: str) -> bool:
        entry = self._store._table.entries.of_kind(HOLDS).get(job_id)
        return self.specs[job_id].may_wait or (entry is not None and bool(unpack_key_spec(entry.data).awaited_keys))

    def _fit(self, job_ids: Collection[str], key: str, rate: int | None = None) -> bool:
        """Return whether these jobs' costs are within a rate, or else the key's concurrency. One job always fits."""
        limit = rate or limited_jobs.MOST.get(key, 1_000)
        return len(job_ids) <= 1 or sum(self.specs[job_id].cost(key) for job_id in job_ids) <= limit

    def after_operation(self) -> None:
        """Check start permits and tenant fairness after an operation."""
        self._check_permits()
        if not self._turn:
            return
        waiting = self._tenants_due_a_turn()
        began, self._turn = self._turn, Counter()
        self._turns = {one: self._turns.get(one, 0) + began.total() for one in waiting - began.keys()}
        self._need(max(self._turns.values(), default=0) <= TURNS, "{} begin, and others wait: {}", began, self._turns)

    def _tenants_due_a_turn(self) -> set[str]:
        """Return the waiting tenants, less those behind an older plain job, or that the leader has yet to read of."""
        table = self._store._table
        plain = [row for row in table.rows.values() if row.job.queue == "b" and row.job.key_spec is None]
        oldest_ms = min((row.due_ms for row in plain if row.state is S.READY), default=math.inf)
        unread = {new.wait_list for item in table.feed.values() if (new := unpack_joined(item.data))}
        return {
            spec.tenant.name
            for job_id, spec in self.specs.items()
            if not spec.keys
            and spec.tenant is not None
            and self._rows[job_id].state is S.WAITING
            and table.by_id[job_id].pushed_ms < oldest_ms
            and table.by_id[job_id].list_name not in unread
        }

    def started(self, job_id: str) -> None:
        """Check the rates at a job's start. Every start counts towards a rate, despite faults and with no slack."""
        if job_id not in self.specs:
            return
        for key in self.specs[job_id].keys:
            self._check_rate(job_id, key)

    def _check_rate(self, job_id: str, key: str) -> None:
        limit = limited_jobs.ORDERED.get(key)
        if limit is None or limit.rate is None:
            return
        starts, now_ms = self._starts[key], self._store.store_now_ms()
        starts.append((now_ms, job_id))
        while now_ms - starts[0][0] >= limit.per_s * 1000:
            starts.popleft()
        self._need(self._fit([one for _, one in starts], key, limit.rate), "{} start in one period", starts)

    def _check_permits(self) -> None:
        """Check that no key has more start permits than its limit, whichever nodes die now."""
        entries = self._store._table.entries.of_kind(HOLDS)
        permitted: dict[str, list[str]] = defaultdict(list)
        for job_id, entry in entries.items():
            may_start = start_of(entry.position, once=False) in {Start.NOW, Start.TAKE}
            for key in self.specs[job_id].keys if may_start and self._rows[job_id].state not in OVER else ():
                permitted[key].append(job_id)
        over = {key: job_ids for key, job_ids in permitted.items() if not self._fit(job_ids, key)}
        self._need(not over, "too many have leave to start: {}", over)

    # At the end

    def besieged(self) -> list[str]:
        """Return the unreleased `SIEGE` jobs, running or waiting. Only these may remain when all others have ended."""
        return [] if self.relieved else [job_id for job_id, spec in self.specs.items() if "besieged" in spec.keys]

    def unsettled(self) -> Iterator[str]:
        """Yield descriptions of jobs that still wait, and of finished jobs that still hold keys."""
        besieged = self.besieged()
        for job_id in self.specs:
            if self._rows[job_id].state is S.WAITING and not is_member(job_id) and job_id not in besieged:
                yield f"{job_id} waits in {self._store._table.by_id[job_id].list_name!r}"
        for job_id in self._store._table.entries.of_kind(HOLDS):
            if (state := self._rows[job_id].state) in OVER:
                yield f"{job_id} is {state.name}, and holds its keys"
