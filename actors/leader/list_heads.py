"""The leader's reads of the first jobs of wait lists, which `core/limits/admitter.py` then decides on.

Store errors propagate.
"""

from __future__ import annotations

import math
from itertools import chain, groupby, takewhile
from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import Waiters
from callboard.core.limits.aging import aged_heads
from callboard.core.limits.free_slots import free_slots
from callboard.core.limits.stored_admission import begun_among, heads_of
from callboard.core.records import AdmissionStep, LimitedRow, ListHead
from callboard.core.storage.key_lists import TENANT, serial_of_list
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.actors.leader.key_loader import KeyLoader
    from callboard.core.limits.admission import Admission
    from callboard.core.ports import JobStore
    from callboard.core.records import Survey

READ_MAX: Final = 2_000
"""Approximate maximum of jobs read from wait lists per request."""
HEAD_JOBS: Final = 2
HEAD_LISTS_MAX: Final = 4
"""The first jobs of so few wait lists are read with the change feed, in case its items free their keys."""


def heads_to_read_with_feed(wait_lists: Collection[str]) -> list[Waiters]:
    """Return the reads of these wait lists that can share the request for the change feed."""
    return [
        Waiters(list_name, HEAD_JOBS)
        for list_name in ("", *(wait_lists if len(wait_lists) <= HEAD_LISTS_MAX else ()))
        if list_name != ADMIT_LATER
    ]


def find_free_slots(store: JobStore, admission: Admission, survey: Survey | None, slots: Mapping[str, int]) -> None:
    """Count the survey's free slots, and read the ready jobs that compete for them."""
    if survey is None:
        admission.free_slots.begin_round({}, {})
        return
    seen = admission.prefetch.without_prefetched(survey)
    free = {queue: 0 if slots.get(queue) == 0 else jobs for queue, jobs in free_slots(seen).items()}
    known = admission.queues
    # One more shows whether a ready job, and not a prefetched one, should get the slot of a key's holder.
    to_read = {queue: jobs + admission.prefetch.has_targets for queue, jobs in free.items()}
    asks = [ListHead(queue, to_read[queue]) for queue in survey.ready if to_read.get(queue) and queue in known]
    for queue in survey.ready.keys() & free.keys() - known:  # without their ranks, ready jobs go first
        free[queue] = max(0, free[queue] - survey.ready[queue])
    heads = store.read_wait_lists(asks).heads if asks else ()
    ready = {ask.list_name: head for ask, head in zip(asks, heads, strict=True)}
    contested = free.keys() & {*survey.ready, *admission.waiting.queues_awaited}
    admission.free_slots.begin_round(free, ready, contested)


def drop_emptied_lists(store: JobStore, admission: Admission) -> None:
    """Forget the wait lists that have become empty although no round reads them, such as a paused queue's."""
    for part in _requests((wait_list, 1) for wait_list in admission.waiting.maybe_empty()):
        for (wait_list, _), rows in zip(part, heads_of(store, part), strict=True):
            admission.waiting.seen(wait_list, 1, len(rows))


class ListHeads:
    """One round's pass over the wait lists whose turn it is.

    The round's steps are not stored yet. So a read still has the jobs that they move away, and lacks those that they
    add to a list.
    """

    def __init__(
        self,
        store: JobStore,
        keys: KeyLoader,
        admission: Admission,
        known: Mapping[str, tuple[LimitedRow, ...]],
        now_ms: int,
    ) -> None:
        """Keep the `known` heads, which were read with the change feed."""
        self._store = store
        self._keys = keys
        self._admission = admission
        self._known = known
        self._now_ms = now_ms
        self._moved: set[str] = set()
        self._joined: dict[str, int] = {}  # by wait list: the lowest position at which a job joins it

    def admit(self, wanted: Sequence[tuple[str, int]], decided: Sequence[AdmissionStep]) -> list[AdmissionStep]:
        """Read so many first jobs of these lists, and return the steps for them. `decided` has the earlier steps."""
        self._record_moves(decided)
        steps: list[AdmissionStep] = []
        for request in _requests(wanted):
            steps += self._decide(self._read(request))
        for wait_list, position in self._joined.items():  # the reads have missed these jobs
            self._admission.waiting.resume_if_first(wait_list, position)
        return steps

    def _record_moves(self, steps: Sequence[AdmissionStep]) -> Sequence[AdmissionStep]:
        """Record which jobs these steps move, and where to. Return the steps."""
        joined = self._joined
        for step in steps:
            self._moved.add(step.row.id)
            joined[step.list_name] = min(step.position, joined.get(step.list_name, step.position))
        return steps

    def _read(self, wanted: Sequence[tuple[str, int]]) -> dict[str, Sequence[LimitedRow]]:
        """Return the next jobs of these wait lists. Load their keys, and correct the lists' lengths."""
        admission = self._admission
        known = self._known
        now_ms = self._now_ms
        is_known = all(one in known and (jobs <= HEAD_JOBS or len(known[one]) < HEAD_JOBS) for one, jobs in wanted)
        found = [known[one][:jobs] for one, jobs in wanted] if is_known else heads_of(self._store, wanted)
        heads: dict[str, Sequence[LimitedRow]] = {one: rows for (one, _), rows in zip(wanted, found, strict=True)}
        if aging_s := admission.free_slots.aging_s:
            aging = {one: rows for one, rows in heads.items() if admission.may_age(one, len(rows))}
            heads.update(aged_heads(self._store, aging, aging_s, now_ms))
        due = (row for row in chain(*heads.values()) if row.list_name != ADMIT_LATER or row.position <= now_ms)
        self._keys.load_rows(admission, due, now_ms)
        for wait_list, jobs in wanted:
            if wait_list not in self._joined:  # otherwise this round adds jobs that the read missed
                admission.waiting.seen(wait_list, jobs, len(heads[wait_list]))
        return heads

    def _decide(self, heads: Mapping[str, Sequence[LimitedRow]]) -> list[AdmissionStep]:
        """Decide on the lists in the order in which they get the slots. Tenants' lists in a row go together."""
        steps: list[AdmissionStep] = []
        in_order = self._admission.key_turns.in_order(heads, self._now_ms)
        for of_tenants, wait_lists in groupby(in_order, lambda one: one.startswith(TENANT)):
            if of_tenants:
                left = [[row for row in heads[one] if row.id not in self._moved] for one in wait_lists]
                steps += self._record_moves(self._admission.admitter.admit_in_turns(left, self._now_ms))
            else:
                for wait_list in wait_lists:
                    steps += self._record_moves(self._decide_list(wait_list, heads[wait_list]))
        return steps

    def _decide_list(self, wait_list: str, rows: Sequence[LimitedRow]) -> list[AdmissionStep]:
        """Decide on the head of a wait list other than a tenant's."""
        admitter = self._admission.admitter
        now_ms = self._now_ms
        if (key := serial_of_list(wait_list)) is not None:
            steps = admitter.give_turn(key, self._unchanged(wait_list, rows), now_ms)
            if rows and (rows[0].id in self._moved or wait_list in self._joined):
                self._admission.serial.reopen(key)
            return steps
        if wait_list == ADMIT_LATER:  # skip none: the first job that is not due sets the next check
            begun = begun_among(self._store, [row.id for row in rows if row.position <= now_ms])
            return admitter.admit(self._unchanged(wait_list, rows), now_ms, begun)
        return admitter.admit([row for row in rows if row.id not in self._moved], now_ms)

    def _unchanged(self, wait_list: str, rows: Iterable[LimitedRow]) -> list[LimitedRow]:
        """Return a wait list's first jobs, up to where this round changes it."""
        joins_at = self._joined.get(wait_list, math.inf)
        return list(takewhile(lambda row: row.id not in self._moved and row.position < joins_at, rows))


def _requests(wanted: Iterable[tuple[str, int]]) -> Iterator[list[tuple[str, int]]]:
    """Split wait list reads into requests of about `READ_MAX` jobs."""
    part: list[tuple[str, int]] = []
    total = 0
    for wait_list, jobs in wanted:
        part.append((wait_list, jobs))
        total += jobs
        if total >= READ_MAX:
            yield part
            part = []
            total = 0
    if part:
        yield part
