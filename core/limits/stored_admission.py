"""The stored state of limits and tenant fairness. `core/limits/admission.py` decides which jobs to admit.

A job pushed with `NewJob.gate` joins a wait list (`core/storage/key_lists.py`), which the change feed reports. Once
admitted, it has a `holds` entry and behaves like any other job. When it ends or waits for a retry, the change feed
reports that with LIMITED before its id.
"""

from __future__ import annotations

from functools import partial
from itertools import compress
from typing import TYPE_CHECKING, Any, Final, Protocol
from zlib import crc32

from callboard.core.codec import decode_or_none, encode
from callboard.core.kv.compare_and_set import GUARD, ask_guard, decide_and_write, hold_guard, move_guard
from callboard.core.kv.kinds import HELD_KEY, STEP
from callboard.core.kv.store import KvStore, entries_by_id, scan
from callboard.core.kv.values import (
    ABSENT,
    LIST_NAME_MAX,
    NUMBER_MAX,
    ByIds,
    Change,
    Drop,
    Expect,
    InList,
    Move,
    Put,
    Scan,
)
from callboard.core.lifecycle import LIVE, Event
from callboard.core.limits.held_keys import put_hold
from callboard.core.limits.key_capacity import RateWindow
from callboard.core.limits.serial import KEPT
from callboard.core.records import (
    ADMITTED,
    GONE,
    AdmissionReceipt,
    AdmissionView,
    JobState,
    KeyLimit,
    KeyRow,
    KeyStop,
    LimitedRow,
    ListHead,
    Ticket,
)
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import IDS_MAX, StateReader, in_parts, states_of
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.permits import FREE, PENDING, is_prefetched, is_promoted
from callboard.core.storage.wait_lists import ADMIT_LATER, FOR_ADMISSION

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.kv.values import Found, KvEntry, WriteResult
    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionStep, Epoch
    from callboard.core.storage.wait_list_reads import WaitListStore

HOLDS: Final = "holds"
"""An admitted job. The data is `LimitedRow.key_spec`, and the position holds the flags of `core/storage/permits.py`."""
PREFETCH_TOPIC: Final = "successors"
"""The topic that is notified when the leader or an operator changes a prefetched job's flags."""
STARTED: Final = JobState.ASSIGNED
"""The change feed's state for the start of a rate-limited job. RUNNING means that a job raised `Throttled`.

The item's data is a time by which the job had started. A stored item may have none.
"""
LIMIT: Final = "limit"
"""The limits of a key or key prefix."""
SPENT: Final = "spent"
"""The leader's record of a key's usage: `KeyRow.spent`. The position is when it ends, or 0 if not known."""
STOP: Final = "stop"
"""A stopped key or key prefix (`stops.py`). The position is the time when the stop ends, or 0."""
ADMISSION_GUARD: Final = "gates"
"""A guard that each advance checks. One that updates it has no effect if it is repeated, or arrives late."""
_STEPS_WITHOUT_GUARD: Final = 50
"""An advance of more steps updates the guard, which costs less than a further condition for each."""
STOPS: Final = "stops"
"""A guard that exists while any key is stopped. Meanwhile each write of limits or stops updates it."""
RELOAD: Final = ((LIMITED, JobState.RUNNING, None),)
"""The change feed item that makes the leader reload all keys."""
_PAGES_MAX: Final = 50
"""The number of history pages read in one request. It is small because they come with their data."""
PRELOAD_MAX: Final = 20
"""The most rate windows, and the most tickets, that a new leader loads. If there are more, it reads them by key."""
LIMITS_MAX: Final = 1_000
"""The same for limits."""
HOLDS_MAX: Final = 5_000
"""The size of a page of admitted jobs."""
_SHUT: Final = (0, None, 1.0)
"""The limits with which the entry of a stopped key begins. The real limits follow as a fourth field."""
TURN: Final = "turn"
"""The entry kind of a ticket. Its id is the job's, its data is the key, and its position is its number."""
_LISTS: Final = 256
"""A stored ticket is in the list of its key, or in one of this many, by a hash of the key. Those are only read."""


def read_admission(store: JobStore, epoch: Epoch) -> AdmissionView:
    """Read the admitted jobs, the wait lists' lengths, the stops, and other entries of keys if they are few."""
    found = store.read_entries(
        [
            ask_guard(ADMISSION_GUARD),
            InList(HOLDS, limit=HOLDS_MAX),
            InList(LIMIT, limit=LIMITS_MAX + 1),
            InList(SPENT, limit=PRELOAD_MAX + 1),
            InList(STOP),
            Scan(TURN, PRELOAD_MAX + 1),
        ],
        epoch,
    )
    guard, admitted, limits, windows, stops, tickets = found.entries
    if len(admitted) == HOLDS_MAX:
        admitted = _all_holds(store)
    (later,), lengths = store.read_wait_lists([ListHead(ADMIT_LATER, 1)], lengths_of=FOR_ADMISSION)
    lacks_limits = len(limits) > LIMITS_MAX
    lacks_windows = lacks_limits or len(windows) > PRELOAD_MAX
    lacks_tickets = found.cursor is not None or len(tickets) > PRELOAD_MAX
    return AdmissionView(
        _rows(admitted),
        dict(lengths),
        keys_in(limits, () if lacks_windows else windows, stops),
        hold_guard(ADMISSION_GUARD, guard).version,
        () if lacks_tickets else tuple(sorted(tickets_in(tickets))),
        later[0].position if later else 0,
        lacks_limits,
        lacks_windows,
        lacks_tickets,
    )


def first_waiters(store: WaitListStore, list_name: str, limit: int) -> tuple[LimitedRow, ...]:
    """Return the first jobs of a wait list."""
    return heads_of(store, [(list_name, limit)])[0]


def read_holders(store: KvStore, job_ids: Sequence[str]) -> tuple[LimitedRow, ...]:
    """Return those of up to 1,000 jobs that hold their keys, in any order."""
    return _rows(*store.read_entries([ByIds(HOLDS, job_ids)]).entries)


def report_throttle(store: KvStore, job_id: str, after_s: float, key: str | None = None) -> None:
    """Report through the change feed that a job was throttled, so nothing starts under its keys for `after_s`.

    With `key`, only that one is paused, and none if the job does not hold it. `throttled_keys` reads the report.
    """
    found = store.read_entries([] if key is None else [ByIds(HOLDS, [job_id])])
    report = str(found.now_ms + round(after_s * 1000))
    if key is not None:
        keys = [one for row in _rows(*found.entries) for one in spec_of(row.key_spec).keys]
        if key not in keys:
            return
        report = "0" * (keys.index(key) + 1) + report
    store.apply_changes([Change(feed_items=[(LIMITED + job_id, JobState.RUNNING, report.encode())])])


def throttled_keys(row: LimitedRow, report: bytes) -> tuple[str, ...]:
    """Return the keys that a job's report pauses.

    The report is a decimal time. N leading zeros name the job's Nth key, and none all keys. So a leader that knows
    only the time still reads it, and pauses them all.
    """
    keys = spec_of(row.key_spec).keys
    zeros = len(report) - len(report.lstrip(b"0"))
    return keys[zeros - 1 : zeros] if zeros else keys


def is_throttle(change: Change) -> bool:
    """Return True for the change that `report_throttle` makes."""
    return any(job_id.startswith(LIMITED) and job_id != LIMITED for job_id, _, _ in change.feed_items)


def read_key_limits(store: KvStore) -> tuple[KeyRow, ...]:
    """Return the limits and stops of all keys and key prefixes, and the usage of up to 1,000, sorted by name."""
    return keys_in(
        [entry for page in scan(store, LIMIT, IDS_MAX) for entry in page],
        *store.read_entries([InList(SPENT, limit=IDS_MAX), InList(STOP)]).entries,
    )


def set_key_limit(store: KvStore, key: str, limit: KeyLimit | None) -> None:
    """Set the limits of a key, or of a key prefix that ends with `*`. None removes them.

    The change feed informs the leader. A stopped key stays stopped.
    """
    write = write_limit(key, limit, shut=False)
    if not store.apply_changes([Change([write], [Expect(GUARD, STOPS, ABSENT)], feed_items=RELOAD)], durable=True).done[
        0
    ]:
        decide_and_write(
            store,
            [ask_guard(STOPS), InList(STOP)],
            partial(_set_beside_stops, key, limit),
            "the stops of keys",
            durable=True,
        )


def admission_changes(
    version: int, acks: Sequence[int], steps: Sequence[AdmissionStep], spent: Mapping[str, bytes]
) -> tuple[Change, ...]:
    """Return the changes that apply each step whose job is still where the leader expects it, and acknowledge `acks`.

    `spent` is stored for each key. `version` comes from the view or the previous advance.
    """
    guard = (Expect(GUARD, ADMISSION_GUARD, version),)
    is_once = _applies_once(version, acks, steps)
    windows = [put_spent(key, data) for key, data in spent.items()]
    own = Change(windows if is_once else [move_guard(ADMISSION_GUARD), *windows], guard)
    gone = [step for step in steps if step.list_name == GONE]
    drops = [*(Drop(HOLDS, step.row.id) for step in gone), *(Drop(TURN, step.row.id) for step in gone if step.ticket)]
    kept = [put_ticket(step.placeholder) for step in gone if step.placeholder]
    drops += [Drop(HELD_KEY, step.row.id.removesuffix(KEPT)) for step in gone if step.row.id.endswith(KEPT)]
    kept += [put_hold(step.row.id, step.held_key) for step in gone if step.held_key]
    changes = (
        Change([*drops, *kept], guard),
        *(_change(step, guard) for step in steps if step.list_name != GONE),
        Change(expects=guard, acks=acks),
        own,
    )
    return tuple(change._replace(acks=change.acks or acks[:1]) for change in changes) if is_once else changes


def _applies_once(version: int, acks: Sequence[int], steps: Sequence[AdmissionStep]) -> bool:
    """Return whether an advance can leave the guard as it is, so that a stream of jobs rewrites no shared row.

    Each of its changes then acknowledges the same item of the change feed, which a repetition does not find. A guard
    that does not exist yet is written, since a missing row can't be locked against a stop.
    """
    return bool(acks) and version != ABSENT and len(steps) <= _STEPS_WITHOUT_GUARD


def admission_receipt(
    version: int, acks: Sequence[int], steps: Sequence[AdmissionStep], written: WriteResult
) -> AdmissionReceipt:
    """Interpret the result of the `admission_changes` with these arguments."""
    gone = [step for step in steps if step.list_name == GONE]
    others = [step for step in steps if step.list_name != GONE]
    moved = [*(gone if written.done[0] else ()), *compress(others, written.done[1:])]
    next_version = version if _applies_once(version, acks, steps) else written.version
    return AdmissionReceipt(
        frozenset(step.row.id for step in moved), written.ready, next_version if written.done[-1] else None
    )


def _all_holds(store: KvStore) -> tuple[KvEntry, ...]:
    """Read the admitted jobs in pages. Only for the leader: none may be admitted meanwhile."""
    total = sum(store.read_entries([], lengths_of=HOLDS).lengths.values())
    found = {entry.id: entry for page in scan(store, HOLDS, HOLDS_MAX) for entry in page}
    if len(found) < total:  # new flags moved one behind the cursor, and without it a limit could be exceeded
        return store.read_entries([InList(HOLDS)]).entries[0]
    return tuple(sorted(found.values(), key=lambda entry: (entry.position, entry.id)))


def _set_beside_stops(key: str, limit: KeyLimit | None, found: Found) -> tuple[Change, None]:
    guard, stops = found.entries
    writes = [write_limit(key, limit, shut=is_shut(key, limit, [stop_in(entry) for entry in stops]))]
    return Change(
        [*writes, move_guard(STOPS)] if guard else writes, [hold_guard(STOPS, guard)], feed_items=RELOAD
    ), None


def heads_of(store: WaitListStore, wanted: Sequence[ListHead | tuple[str, int]]) -> list[tuple[LimitedRow, ...]]:
    """Read the heads of several wait lists, given as (list, count), in one request."""
    found = store.read_wait_lists([one if isinstance(one, ListHead) else ListHead(*one) for one in wanted]).heads
    return [
        tuple(LimitedRow(one.id, wait_list, one.position, one.key_spec or b"") for one in first)
        for (wait_list, *_), first in zip(wanted, found, strict=True)
    ]


def heads_in(found: Iterable[Sequence[KvEntry]]) -> dict[str, tuple[LimitedRow, ...]]:
    """Return the answers to `Waiters` by wait list. The leader's wake-ups may have reordered the delayed jobs since."""
    return {
        head[0].list_name: tuple(LimitedRow(one.id, one.list_name, one.position, one.data) for one in head)
        for head in found
        if head and head[0].list_name != ADMIT_LATER
    }


def begun_among(store: KvStore, job_ids: Sequence[str]) -> set[str]:
    """Return those of these jobs that have stored a step, a sleep or a wait. For no ids, the store is not asked."""
    return {
        entry.id
        for part in in_parts(job_ids, _PAGES_MAX)
        for entry in store.read_entries([ByIds(STEP, part)]).entries[0]
    }


def holders_now(store: KvStore, job_ids: Sequence[str]) -> tuple[tuple[LimitedRow, ...], int]:
    """Return `read_holders` and the store's time in one round trip, since a key idles meanwhile."""
    found = store.read_entries([ByIds(HOLDS, job_ids)])
    return _rows(*found.entries), found.now_ms


def holds_of(store: KvStore, job_ids: Sequence[str]) -> dict[str, KvEntry]:
    """Return the `holds` entries of these jobs, by id. Without ids, no request is made."""
    return entries_by_id(store, HOLDS, job_ids)


def put_holds(job_id: str, key_spec: bytes, flags: int = FREE) -> Put:
    """Return the write that records a job's admission."""
    return Put(HOLDS, job_id, key_spec, position=flags)


def put_flags(job_id: str, flags: int) -> Put:
    """Return the write that replaces a job's flags, if it is admitted."""
    return Put(HOLDS, job_id, None, position=flags)


def topics_for(flags: int) -> tuple[str, ...]:
    """Return the topics to notify when a job with these flags gets new ones."""
    return (PREFETCH_TOPIC,) if is_prefetched(flags) or is_promoted(flags) else ()


def put_limit(key: str, limit: KeyLimit) -> Put:
    """Return the write of a key's limits."""
    return Put(LIMIT, key, encode(list(limit), what="a key's limits"))


def is_shut(key: str, limit: KeyLimit | None, stops: Sequence[KeyStop]) -> bool:
    """Return True if a key's limits must be masked: it is stopped, or has its own limits under a stopped prefix."""
    return any(stop.key == key or (limit is not None and stop.covers(key)) for stop in stops)


def write_limit(key: str, limit: KeyLimit | None, *, shut: bool) -> Put | Drop:
    """Return the write or deletion of a key's limit entry."""
    if shut:
        return Put(LIMIT, key, encode([*_SHUT, {"stopped": limit and list(limit)}], what="a key's limits"))
    return Drop(LIMIT, key) if limit is None else put_limit(key, limit)


def put_spent(key: str, spent: bytes) -> Put:
    """Return the write of a key's usage."""
    return _put_window(key, spent, RateWindow.unpack(spent).ends_ms())


def _put_window(key: str, data: bytes | None, ends_ms: int) -> Put:
    return Put(SPENT, key, data, position=max(0, min(ends_ms, NUMBER_MAX >> 1)))


def read_capacity(store: KvStore, keys: Sequence[str], *, with_limits: bool) -> tuple[KeyRow, ...]:
    """Read the rate windows of up to 1,000 keys, and optionally the limits of those keys and all their prefixes."""
    names = sorted({*keys, *(f"{key[:end]}*" for key in keys for end in range(len(key) + 1))}) if with_limits else []
    windows, *limits = store.read_entries([ByIds(SPENT, keys), *(ByIds(LIMIT, one) for one in in_parts(names))]).entries
    return keys_in([entry for part in limits for entry in part], windows, ())


def due_windows(store: KvStore, limit: int, now_ms: int) -> Sequence[KvEntry]:
    """Return the first rate windows whose position has passed."""
    return store.read_entries([InList(SPENT, limit=limit, last=now_ms)]).entries[0]


def expire_windows(windows: Sequence[KvEntry], ends_ms: Mapping[str, int], version: int, now_ms: int) -> Change:
    """Return the change that deletes the windows which have ended, and moves the others to their ends.

    It requires each window as it was read. Most advances leave the guard as it is, so that would not keep a late or
    repeated deletion from removing a newer window.
    """
    return Change(
        [Drop(SPENT, key) if at_ms <= now_ms else _put_window(key, None, at_ms) for key, at_ms in ends_ms.items()],
        [Expect(GUARD, ADMISSION_GUARD, version), *(Expect(SPENT, window.id, window.version) for window in windows)],
    )


def _change(step: AdmissionStep, guard: Sequence[Expect]) -> Change:
    change = _move(step, guard)
    return change if step.ticket is None else change._replace(writes=[*change.writes, put_ticket(step.ticket)])


def _move(step: AdmissionStep, guard: Sequence[Expect]) -> Change:
    job_id, was, flags, key_spec = step.row
    if step.list_name == ADMITTED == was:
        has_started = flags & PENDING and not step.position & PENDING
        return Change([put_flags(job_id, step.position)], guard, notify=() if has_started else topics_for(flags))
    if step.list_name == ADMITTED:
        admit = Move(job_id, Event.ADMIT, needed=True, leaves=was, position=step.due_ms)
        return Change([put_holds(job_id, key_spec, step.position)], guard, moves=[admit])
    back = Move(job_id, Event.REQUEUE, needed=True, leaves=was, list_name=step.list_name, position=step.position)
    return Change([Drop(HOLDS, job_id)] if was == ADMITTED else [], guard, moves=[back])


def _rows(entries: Sequence[KvEntry]) -> tuple[LimitedRow, ...]:
    return tuple(LimitedRow(entry.id, ADMITTED, entry.position, entry.data) for entry in entries)


def keys_in(limits: Sequence[KvEntry], spent: Sequence[KvEntry], stops: Sequence[KvEntry]) -> tuple[KeyRow, ...]:
    """Combine entries of these three kinds into one row for each key, sorted by name."""
    numbers = {entry.id: limit_in(entry.data)[0] for entry in limits}
    used = {entry.id: entry.data for entry in spent}
    stopped = {entry.id: stop_in(entry) for entry in stops}
    return tuple(
        KeyRow(key, numbers.get(key), used.get(key, b""), stopped.get(key))
        for key in sorted({*numbers, *used, *stopped})
    )


def limit_in(data: bytes) -> tuple[KeyLimit | None, bool]:
    """Decode a key's limits, and whether a stop masks them.

    Malformed limits count as none: the key runs one job at a time, and is listed that way.
    """
    match decode_or_none(data):
        case [0, None, _, {"stopped": numbers}, *_]:
            return _limit(numbers), True
        case numbers:
            return _limit(numbers), False


def stop_in(entry: KvEntry) -> KeyStop:
    """Decode a stop. An unreadable entry still stops its key."""
    match decode_or_none(entry.data):
        case [str(reason), str(by), int(since_ms), *_]:
            return KeyStop(entry.id, entry.position or None, reason, by, since_ms)
        case _:
            return KeyStop(entry.id, entry.position or None, "its stored entry can't be read")


def _limit(found: Any) -> KeyLimit | None:
    match found:
        case [int() | None as running, int() | None as rate, float() | int() as per_s, *_]:
            return KeyLimit(running, rate, float(per_s))
        case _:
            return None


# The stored tickets of jobs with a serial key: see `core/limits/serial.py`.


class _Store(KvStore, StateReader, Protocol):
    """A store that reads key-value entries and job states."""


def put_ticket(ticket: Ticket) -> Put:
    """Return the write that stores a ticket."""
    return Put(TURN, ticket.job_id, ticket.key.encode(), _list_of(ticket.key), ticket.number)


def tickets_in(entries: Iterable[KvEntry]) -> list[Ticket]:
    """Decode tickets."""
    return [Ticket(entry.id, entry.data.decode(errors="replace"), entry.position) for entry in entries]


def tickets_of(store: KvStore, job_ids: Sequence[str]) -> list[Ticket]:
    """Return the tickets of up to 1,000 jobs."""
    return tickets_in(*store.read_entries([ByIds(TURN, job_ids)]).entries)


def load_tickets(store: KvStore, epoch: Epoch | None, keys: Sequence[str], hashed: Collection[str]) -> list[Ticket]:
    """Return the tickets of these keys, after moving all tickets of the `hashed` lists to the lists of their keys."""
    asks = [
        *(InList(TURN, _list_of(key)) for key in keys),
        *(InList(TURN, name, 5 * IDS_MAX // len(hashed)) for name in sorted(hashed)),
    ]
    while True:
        found = store.read_entries(asks).entries
        if not (old := [entry for entries in found[len(keys) :] for entry in entries]):
            return tickets_in(entry for entries in found for entry in entries)
        store.apply_changes(
            [
                Change([put_ticket(ticket)], [Expect(TURN, entry.id, entry.version)])
                for entry, ticket in zip(old, tickets_in(old), strict=True)
            ],
            epoch,
        )


def job_with_turn(store: _Store, key: str) -> str | None:
    """Return the id of the job that has a key's turn, or None between two jobs."""
    return next(iter(jobs_with_tickets(store, key)), None)


def jobs_with_tickets(store: _Store, key: str) -> list[str]:
    """Return the job that has a key's turn, and then its followers."""
    own, hashed = store.read_entries([InList(TURN, _list_of(key)), InList(TURN, hashed_list_of(key), IDS_MAX)]).entries
    ids = [
        one.job_id for one in tickets_in(sorted([*own, *hashed], key=lambda entry: entry.position)) if one.key == key
    ]
    states = states_of(store, ids)
    return [job_id.removesuffix(KEPT) for job_id in ids if job_id.endswith(KEPT) or states.get(job_id) in LIVE]


def _list_of(key: str) -> str:
    return f"key {key}"[:LIST_NAME_MAX]  # only a damaged ticket has a longer key


def hashed_list_of(key: str) -> str:
    """Return the shared list in which a key may have further tickets."""
    return str(crc32(key.encode()) % _LISTS)
