"""The data that names a job and outlives it. The leader would remove most of it in time; an erasure needs none."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.celery_broker.revoked import REVOKED
from callboard.core.cluster.broadcasts import MESSAGE
from callboard.core.durable.events import waiter_of
from callboard.core.durable.primitives import PRIMITIVES
from callboard.core.durable.wakeups import WakeSnapshot, is_on_its_way, wake_up
from callboard.core.erasure.entries import PAGE, all_entries, rewrite_entries
from callboard.core.kv.compare_and_set import move_guard
from callboard.core.kv.kinds import (
    AWAITS,
    CAUSES,
    CELERY_CHORD,
    CELERY_MESSAGE,
    CELERY_RESULT,
    EVENT,
    FOLLOWER,
    HELD_KEY,
    PLAN,
    REPLACING,
    WAKES,
)
from callboard.core.kv.values import ByIds, Change, Drop, Sweep
from callboard.core.limits.serial import KEPT
from callboard.core.limits.stored_admission import ADMISSION_GUARD, HOLDS, RELOAD, TURN, holds_of
from callboard.core.limits.waiter_counts import WAITER_COUNTS
from callboard.core.records import JobState
from callboard.core.results import large_results
from callboard.core.results.large_results import LARGE, files_of, kept_in
from callboard.core.scheduling.debounce import REQUEST
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import MEMBER, flow_of, is_member
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.storage.key_lists import serial_of_list, unpack_joined
from callboard.core.workflows.stored_plans import RESULT

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.erasure.search import JobSearch
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobChange

_FEED_PAGE: Final = 10_000


def wake_parents(store: JobStore, found: JobSearch) -> set[str]:
    """Wake others' jobs that wait for a child of the customer. Return the children whose parent can't be woken yet."""
    parents, later = sorted(found.shared), set[str]()
    waits = [
        entry
        for entry in (all_entries(store, AWAITS) if parents else ())
        if entry.list_name in found.jobs and waiter_of(entry) in found.shared
    ]
    seen = WakeSnapshot(store.store_now_ms(), states_of(store, parents), holds_of(store, parents))
    for entry in waits:
        if is_on_its_way(waiter_of(entry), seen):
            later.add(entry.list_name)
        elif (change := wake_up(entry, seen)) is not None:
            store.apply_changes([change])
    return later


class Traces:
    """The traces of some of the jobs that a search has found."""

    def __init__(self, store: JobStore, found: JobSearch, job_ids: Collection[str]) -> None:
        self._store, self._found, self._ids = store, found, set(job_ids)
        # Their workflows stay, and hold their results.
        self._guests = sorted(job_id for job_id in job_ids if flow_of(job_id) not in self._ids)

    def large_results(self) -> dict[KvEntry, large_results.Kept]:
        """Return the entries that list the jobs' files and expiring results."""
        names = set(map(large_results.name_of, self._guests))
        return {
            entry: kept
            for entry in all_entries(self._store, LARGE)
            if (kept := kept_in(entry)) is not None and (kept.owner in self._ids or entry.id in names)
        }

    def feed(self) -> list[JobChange]:
        """Return their changes that the leader has not read, except those that another's workflow needs."""
        limit = _FEED_PAGE
        while len(feed := self._store.read_entries([], feed_max=limit).feed) == limit:
            limit *= 4
        return list(filter(self._is_own_change, feed))

    def _is_own_change(self, change: JobChange) -> bool:
        if change.job_id != LIMITED:
            return (flow_of(change.job_id) or change.job_id.removeprefix(LIMITED)) in self._ids
        # The leader counts all wait lists again, so it can do without another's item too.
        users, joined = self._found.users, unpack_joined(change.data) if change.state is JobState.WAITING else None
        return joined is not None and (
            users.customer.is_named_in(joined.wait_list) or serial_of_list(joined.wait_list) in users.own
        )

    def erase(self) -> None:
        """Delete the traces. The jobs must have ended."""
        store, ids = self._store, sorted(self._ids)
        for primitive in PRIMITIVES.values():
            primitive.erase(store, ids)
        self._erase_large_results()
        self._erase_waits()
        feed = self.feed()
        for part in in_parts(ids, PAGE):
            self._release_keys(part)
            store.apply_changes([Change([Drop(REPLACING, job_id) for job_id in part])])
        for items in in_parts(feed):
            store.apply_changes([*(Change(acks=[one.n]) for one in items), Change(feed_items=RELOAD)])
        for part in in_parts(ids, PAGE):  # after the feed, from which the leader would write a plan again
            plans = store.read_entries([ByIds(PLAN, part)]).entries[0]
            store.apply_changes(
                [
                    Change(
                        [
                            *(Drop(RESULT, job_id) for job_id in part if is_member(job_id)),
                            *(Drop(PLAN, entry.id) for entry in plans),
                            *(Sweep(RESULT, entry.id + MEMBER, prefix=True) for entry in plans),
                        ]
                    )
                ]
            )
        for part in in_parts(ids, PAGE):
            store.apply_changes([Change([Drop(kind, job_id) for job_id in part for kind in (CELERY_RESULT, REVOKED)])])
        for kind in (CELERY_CHORD, CELERY_MESSAGE):
            rewrite_entries(store, kind, lambda one: None if one.id.partition(" ")[2] in self._ids else one.data)
        rewrite_entries(store, FOLLOWER, lambda one: None if one.list_name in self._ids else one.data)
        rewrite_entries(store, REQUEST, lambda one: None if _text(one) in self._ids else one.data)

    def _erase_large_results(self) -> None:
        store, files = self._store, files_of(self._store)
        over = [large_results.Over(entry.id, entry.version, kept.files) for entry, kept in self.large_results().items()]
        for part in in_parts(over, PAGE):
            if files is None:
                store.apply_changes([Change([Drop(LARGE, one.entry_id) for one in part if not one.files])])
            else:
                large_results.remove_files(store, files, part)
        for job_id in self._guests:
            store.apply_changes([Change(large_results.drop_parts(large_results.name_of(job_id)))])

    def _release_keys(self, job_ids: Sequence[str]) -> None:
        asks = [
            ByIds(HOLDS, job_ids),
            ByIds(TURN, [*job_ids, *(job_id + KEPT for job_id in job_ids)]),
            ByIds(HELD_KEY, job_ids),
        ]
        found = zip(asks, self._store.read_entries(asks).entries, strict=True)
        if drops := [Drop(ask.kind, entry.id) for ask, entries in found for entry in entries]:
            self._store.apply_changes([Change([*drops, move_guard(ADMISSION_GUARD)], feed_items=RELOAD)])

    def _erase_waits(self) -> None:
        """Delete the jobs' events and their waits at others' mailboxes."""
        store = self._store
        for entry in [entry for entry in all_entries(store, WAKES) if waiter_of(entry) in self._ids]:
            store.apply_changes([Change([Drop(WAKES, entry.id), Sweep(EVENT, waiter_of(entry))])])
        rewrite_entries(store, AWAITS, lambda one: None if waiter_of(one) in self._ids else one.data)


def erase_caches(store: JobStore, found: JobSearch, keys: Collection[str]) -> None:
    """Delete the counts and broadcasts that name the customer. The leader counts again."""

    def unless_named(entry: KvEntry) -> bytes | None:
        text = _text(entry)
        return None if found.users.customer.is_named_in(text) or any(key in text for key in keys) else entry.data

    if not {JobState.FAILED, JobState.FORGOTTEN}.isdisjoint(found.jobs.values()):
        store.apply_changes([Change([Sweep(CAUSES)])])
    for kind in (WAITER_COUNTS, MESSAGE):
        rewrite_entries(store, kind, unless_named)


def _text(entry: KvEntry) -> str:
    return entry.data.decode(errors="replace")
