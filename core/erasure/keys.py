"""The data under a customer's keys: states, limits, stops, retention, statistics and the list of changes."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from callboard.core.durable import inbox, state
from callboard.core.durable.state_owners import OWNERS, SUFFIX, Owners, owners_in
from callboard.core.erasure.entries import all_entries, rewrite_entries
from callboard.core.errors import CodecError
from callboard.core.kv.compare_and_set import move_guard
from callboard.core.kv.kinds import DECLARED, STATE
from callboard.core.kv.values import Change, Drop
from callboard.core.leader.stored_retention import read_settings, set_rule
from callboard.core.limits.stored_admission import ADMISSION_GUARD, LIMIT, RELOAD, SPENT, STOP
from callboard.core.limits.stored_stops import order_stop, stopped
from callboard.core.limits.waiter_counts import Names, erased_keys_item
from callboard.core.messages import StopKey
from callboard.core.monitoring import changes, rollups
from callboard.core.monitoring.minutes import MINUTE, minute_entry
from callboard.core.monitoring.stored_periods import PERIOD
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.retention import RetentionRule
from callboard.core.storage.unique_keys import bare_key

if TYPE_CHECKING:
    from collections.abc import Iterator

    from callboard.core.erasure.search import JobSearch
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore


class KeySearch:
    """The keys that go with the jobs of a search.

    Attributes:
        states: The customer's serial keys that have a state.
        stored: Its other keys of which the store holds something.
        keys: All its keys, also those that only its jobs and the leader know.
        shared: Keys that may be the customer's, and may be others' too.
    """

    def __init__(self, store: JobStore, found: JobSearch) -> None:
        """Search the store. Store errors propagate."""
        self._store, self._users = store, found.users
        self.states, self.shared = set[str](), set[str]()
        self._find_states()
        users = found.users
        self._rules = read_settings(store).keys.keys()
        # A prefix's retention may be all that keeps others' states, whose jobs are long pruned.
        self.shared |= {
            key for key in self._rules - users.customer.keys if key.endswith("*") and users.customer.is_named_in(key)
        }
        names = {
            *_key_names(store),
            *self._rules,
            *(bare_key(one.unique_key) for one in found.tombstones if one.id not in found.jobs),
        }
        candidates = {*names, *users.own, *map(Names(()).of, users.own)} - self.shared
        self.keys = set(filter(users.owns_key, candidates)) | self.states
        self.stored = (self.keys & names) - self.states
        self.shared |= set(filter(users.may_own_key, names - self.keys))
        self.shared |= {
            key for key, stop in stopped(store).items() if users.customer.may_be_named_in(stop.reason)
        } - self.keys
        self._inboxes: dict[str, bool] = {}  # by inbox id: whether its reader is erased too
        for inbox_id, head in inbox.key_inboxes(store):
            key = spec_of(head.key_spec).serial
            if users.customer.has_key_spec(head.key_spec) or key in self.states or users.owns_key(key):
                self._inboxes[inbox_id] = head.reader in found.jobs
                self.stored.add(key)
            elif head.reader in found.jobs:
                self.shared.add(key)

    def erase_inboxes(self) -> None:
        """Delete the messages under the customer's keys, which would start new readers."""
        for inbox_id, with_reader in self._inboxes.items():
            (inbox.delete if with_reader else inbox.clear)(self._store, inbox_id)

    def _find_states(self) -> None:
        users, tenant = self._users, self._users.customer.tenant
        records: dict[str, Owners] = {}
        positions: dict[str, int] = {}
        for entry in all_entries(self._store, STATE):
            if entry.list_name == OWNERS:
                records[entry.id.removesuffix(SUFFIX)] = owners_in(entry.data)
            else:
                positions[entry.id] = entry.position
        for key in {*positions, *records}:  # a record may have outlasted its state
            owners = records.get(key)
            if owners is None and tenant and state.has_origin(positions[key], tenant):
                owners = Owners(is_complete=False, common=users.customer.labels, seen=frozenset())
            if users.owns_state(key, owners):
                self.states.add(key)
            elif users.may_share_state(key, owners):
                self.shared.add(key)

    def erase(self, schedules: set[str]) -> None:
        """Remove all that was found, and the changes of these cron entries. States go last: they lead to the rest."""
        store = self._store
        self.erase_inboxes()
        for key in sorted(self.keys & stopped(store).keys()):
            order_stop(store, StopKey(key, stopped=False))
        for key in sorted(self.keys & self._rules):
            set_rule(store, None, key, RetentionRule())
        for part in in_parts(sorted(self.keys)):
            drops = [Drop(kind, key) for key in part for kind in (LIMIT, DECLARED, SPENT, STOP)]
            store.apply_changes(
                [Change([*drops, move_guard(ADMISSION_GUARD)], feed_items=[erased_keys_item(part), *RELOAD])]
            )
        if self.stored:
            rewrite_entries(store, MINUTE, self._minute_without_keys)
            rewrite_entries(store, PERIOD, self._period_without_keys)
        rewrite_entries(
            store, changes.CHANGE, partial(changes.erased, self.keys | schedules, self._users.customer.is_named_in)
        )
        for key in sorted(self.states):
            state.forget(store, key)

    def _minute_without_keys(self, entry: KvEntry) -> bytes:
        uses = _minute_keys(entry)
        return entry.data if self.keys.isdisjoint(uses) else rollups.keys_report(self._without_keys(uses))

    def _period_without_keys(self, entry: KvEntry) -> bytes:
        if self.keys.isdisjoint(_period_keys(entry)):
            return entry.data
        rollup = rollups.unpack(entry.data)
        rollup.keys = self._without_keys(rollup.keys)
        return rollups.pack(rollup)

    def _without_keys(self, uses: dict[str, rollups.KeyUse]) -> dict[str, rollups.KeyUse]:
        return {key: use for key, use in uses.items() if key not in self.keys}


def _key_names(store: JobStore) -> Iterator[str]:
    yield from (entry.id for kind in (LIMIT, DECLARED, SPENT, STOP) for entry in all_entries(store, kind))
    yield from (key for entry in all_entries(store, MINUTE) for key in _minute_keys(entry))
    yield from (key for entry in all_entries(store, PERIOD) for key in _period_keys(entry))
    yield from (one.about for one in changes.read_changes(store).changes if "key" in one.fields)


def _minute_keys(entry: KvEntry) -> dict[str, rollups.KeyUse]:
    with suppress(CodecError):  # the charts skip it too
        if minute_entry(entry).part == rollups.KEYS_PART:
            return rollups.keys_in(entry.data)
    return {}


def _period_keys(entry: KvEntry) -> dict[str, rollups.KeyUse]:
    with suppress(CodecError):  # the watermark has no data
        return rollups.unpack(entry.data).keys
    return {}
