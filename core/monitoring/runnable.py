"""Counts of runnable jobs: those that await admission, and whose keys have room, so that they lack only a slot.

A job's wait list does not say which of the two it lacks. So each key counts with the smaller of its waiting jobs and
its free capacity. Only the heads of up to `LISTS_MAX` lists are read, and each head stands for its whole list.
"""

from __future__ import annotations

from collections import Counter
from itertools import chain, zip_longest
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.kv.values import ByIds, InList
from callboard.core.limits.key_capacity import RateWindow, limit_of, needed
from callboard.core.limits.stored_admission import HOLDS, LIMIT, SPENT, STOP, keys_in, load_tickets
from callboard.core.limits.stored_stops import STOPS_MAX
from callboard.core.limits.wait_reason import Keys
from callboard.core.monitoring.waiting import Wait, asked_ms, earliest
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import ListHead
from callboard.core.storage.key_lists import (
    TENANT,
    key_of_list,
    queue_of_list,
    queue_of_slot_list,
    resting_queue,
    serial_of_list,
    spec_of,
)
from callboard.core.storage.permits import PENDING, is_prefetched, keys_in_use
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import Waiter
    from callboard.core.storage.key_spec import KeySpec

LISTS_MAX: Final = 1_000
_JOBS_MAX: Final = 1_000
"""The number of jobs read from all lists together."""


class _Group(NamedTuple):
    """A job that was read, and the number of jobs that it stands for."""

    spec: KeySpec
    jobs: int
    since_ms: int | None


class _Room(NamedTuple):
    """A key's concurrency limit or rate, and how much of it is free."""

    limit: int
    free: int


class Sample(NamedTuple):
    """Waiting jobs by queue, and the room under their keys.

    Attributes:
        is_cut: Some lists were not read.
    """

    groups: Mapping[str, Sequence[_Group]]
    rooms: Mapping[str, Sequence[_Room]]
    is_cut: bool

    def runnable(self, queues: Iterable[str]) -> Wait:
        """Return the jobs that could start at once if these queues had slots enough."""
        used: Counter[str] = Counter()
        total = 0
        since_ms = None
        for group in (group for queue in queues for group in self.groups.get(queue, ())):
            costs = {key: group.spec.cost(key) for key in group.spec.keys}
            fitting = [
                (room.free - used[key]) // needed(cost, room.limit)
                for key, cost in costs.items()
                for room in self.rooms[key]
            ]
            if (jobs := min([group.jobs, *fitting])) > 0:
                used.update({key: jobs * cost for key, cost in costs.items()})
                total += jobs
                since_ms = earliest((since_ms, group.since_ms))
        return Wait(total, since_ms, self.is_cut)

    def without_costs(self) -> Sample:
        """Leave out the jobs of keys that are partly in use and have costs. Their room may be kept for a costly job."""
        specs = [group.spec for some in self.groups.values() for group in some]
        costly = {key for spec in specs for key in spec.keys if spec.cost(key) > 1}
        kept = {key for key in costly if any(room.free < room.limit for room in self.rooms[key])}
        groups = {queue: [one for one in some if kept.isdisjoint(one.spec.keys)] for queue, some in self.groups.items()}
        return self._replace(groups=groups)

    def by_queue(self) -> dict[str, Wait]:
        """Return the runnable jobs of each queue that has some. Queues that share a key each count its room."""
        return {queue: wait for queue in self.groups if (wait := self.runnable([queue])).jobs}


def read_sample(store: JobStore, lengths: Mapping[str, int], ahead_s: float = 0.0) -> Sample:
    """Read the heads of the wait lists with these lengths, and the state of their keys. Raises StoreUnavailable.

    A rate counts with the room that it has within `ahead_s`.
    """
    names = [name for name, jobs in lengths.items() if jobs > 0 and name != ADMIT_LATER]
    if not names:
        return Sample({}, {}, is_cut=False)
    held: Counter[str] = Counter()
    unstarted: Counter[str] = Counter()  # they count against rates, and are in no window yet
    serials_held: set[str] = set()
    for entry in store.read_entries([InList(HOLDS, limit=WAITING_MAX)]).entries[0]:
        spec = spec_of(entry.data)
        held.update({key: spec.cost(key) for key in keys_in_use(entry.position, spec)})
        if entry.position & PENDING:
            unstarted.update({key: spec.cost(key) for key in spec.keys})
        serials_held.add(spec.serial)
    names = [name for name in names if serial_of_list(name) not in serials_held]
    chosen = _choose(names, held)
    asks = [ListHead(name, 1 if serial_of_list(name) else _JOBS_MAX // len(chosen)) for name in chosen]
    heads = dict(zip(chosen, store.read_wait_lists(asks).heads, strict=True)) if asks else {}
    serials = [key for name in chosen if (key := serial_of_list(name))]
    turns = {one.key: one.job_id for one in reversed(load_tickets(store, None, serials, ()))} if serials else {}
    groups = _groups(heads, lengths, turns)
    keys = sorted({key for some in groups.values() for group in some for key in group.spec.keys})
    return Sample(groups, _read_rooms(store, keys, held, unstarted, ahead_s), is_cut=len(chosen) < len(names))


def count_prefetched(store: JobStore) -> Counter[str]:
    """Count each queue's jobs that are sent to a node to wait there for their key. Raises StoreUnavailable."""
    holds = store.read_entries([InList(HOLDS, limit=WAITING_MAX)]).entries[0]
    return Counter(spec_of(entry.data).queue for entry in holds if is_prefetched(entry.position))


def _choose(names: Iterable[str], held: Collection[str]) -> list[str]:
    """Choose the lists to read. Queues take turns where a name shows one, and keys without holders come first."""
    by_queue: dict[str, list[str]] = {}
    for name in sorted(names, key=lambda name: key_of_list(name) in held):
        queue = queue_of_list(name) if name.startswith(TENANT) else resting_queue(name) or queue_of_slot_list(name)
        by_queue.setdefault(queue, []).append(name)
    turns = zip_longest(*(some[:LISTS_MAX] for some in by_queue.values()), fillvalue="")
    return list(filter(None, chain.from_iterable(turns)))[:LISTS_MAX]


def _groups(
    heads: Mapping[str, Sequence[Waiter]], lengths: Mapping[str, int], turns: Mapping[str, str]
) -> dict[str, list[_Group]]:
    """Divide each list's length among the jobs of its head. Of a serial key, only the job whose turn it is counts."""
    groups: dict[str, list[_Group]] = {}
    for name, head in heads.items():
        serial = serial_of_list(name)
        for at, job in enumerate(head):
            jobs = int(turns.get(serial, job.id) == job.id) if serial else len(range(at, lengths[name], len(head)))
            groups.setdefault(job.queue, []).append(_Group(spec_of(job.key_spec or b""), jobs, asked_ms(name, job)))
    return groups


def _read_rooms(
    store: JobStore, keys: Sequence[str], held: Counter[str], unstarted: Counter[str], ahead_s: float
) -> dict[str, list[_Room]]:
    rooms: dict[str, list[_Room]] = {}
    for first in range(0, len(keys), PAGE_MAX):
        page = keys[first : first + PAGE_MAX]
        found = store.read_entries(
            [InList(LIMIT, limit=PAGE_MAX), ByIds(LIMIT, page), ByIds(SPENT, page), InList(STOP, limit=STOPS_MAX)]
        )
        limits, own_limits, spent, stops = found.entries
        known = Keys(keys_in((*limits, *own_limits), spent, stops), found.now_ms)
        prefixes = {key: row for key, row in known.rows.items() if key.endswith("*")}  # spares a search of all rows
        for key in page:
            limit = (key in known.rows and known.rows[key].limit) or limit_of(prefixes, key)
            window = RateWindow.unpack(known.rows[key].spent if key in known.rows else b"")
            if known.stops.last(key) is not None or known.now_ms < window.until_ms:
                rooms[key] = [_Room(0, 0)]
                continue
            rooms[key] = [] if limit.running is None else [_Room(limit.running, limit.running - held[key])]
            if limit.rate is not None:
                free = (window.room(limit, known.now_ms, round(ahead_s * 1000)) or 0) - unstarted[key]
                rooms[key].append(_Room(limit.rate, limit.rate if limit.per_s <= ahead_s else free))
    return rooms
