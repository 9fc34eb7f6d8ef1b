"""Keys that an operator has stopped. Each has an entry beside that of its limits.

A stop also masks each limit entry that it covers: the entry begins with a concurrency of 0, and the real limits follow
in a further field.
"""

from __future__ import annotations

from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import encode
from callboard.core.errors import InvalidArgument
from callboard.core.kv.compare_and_set import GUARD, ask_guard, decide_and_write, hold_guard, move_guard
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put
from callboard.core.limits.key_capacity import RateWindow
from callboard.core.limits.stops import describe_stop, ends_ms
from callboard.core.limits.stored_admission import (
    ADMISSION_GUARD,
    HOLDS,
    LIMIT,
    RELOAD,
    SPENT,
    STOP,
    STOPS,
    is_shut,
    limit_in,
    put_flags,
    put_spent,
    stop_in,
    topics_for,
    write_limit,
)
from callboard.core.messages import Done, StopKey
from callboard.core.records import KeyStop
from callboard.core.storage.job_states import IDS_MAX, in_parts
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.permits import UNTOUCHED, USED, without_permit
from callboard.core.text.printable import printable, span

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.storage.key_spec import KeySpec

STOPS_MAX: Final = 1_000
"""The maximum number of keys and key prefixes that are stopped at once."""


def stopped(store: KvStore) -> dict[str, KeyStop]:
    """Return the active stops by key."""
    found = store.read_entries([InList(STOP, limit=STOPS_MAX)])
    return _active(found.entries[0], found.now_ms)


def stop_in_force(store: KvStore, key: str) -> StopKey:
    """Return the command that would restore a key's current state."""
    found = store.read_entries([ByIds(STOP, [key])])
    stop = _active(found.entries[0], found.now_ms).get(key)
    if stop is None:
        return StopKey(key, stopped=False)
    return StopKey(key, until_ms=stop.until_ms, reason=stop.reason, by=stop.by)


def order_stop(store: KvStore, command: StopKey) -> Done:
    """Apply a validated command. Its count is 0 if there was no stop or throttle to end, or a longer one remains.

    Raises:
        InvalidArgument: The stop's end is in the past or too far ahead, or too many keys are stopped.
    """
    if not command.stopped:
        started = _rewrite(store, partial(_start, command.key), command.key)
        had_throttle = _end_throttles(store, command.key)
        return Done(started.count or int(had_throttle), started.text)
    done = _rewrite(store, partial(_stop, command), command.key)
    revoke_permits(store, KeyStop(command.key))
    return done


def tidy_stops(store: KvStore) -> None:
    """Delete expired stops, and mask the limits of exactly those keys that stay stopped."""
    _rewrite(store, lambda found: (_change(found, _active(found.entries[1], found.now_ms)), Done()))


def _rewrite(store: KvStore, decide: Callable[[Found], tuple[Change | None, Done]], *keys: str) -> Done:
    """Decide on the guard, the stops, and the limits that those stops or `keys` cover."""

    def with_limits(found: Found) -> tuple[Change | None, Done]:
        names = sorted({*keys, *(entry.id for entry in found.entries[1])})
        covered = (
            entry
            for name in names
            if name.endswith("*")
            for page in scan(store, LIMIT, IDS_MAX, name[:-1])
            for entry in page
        )
        limits = (*store.read_entries([ByIds(LIMIT, names)]).entries[0], *covered)
        return decide(found._replace(entries=(*found.entries, limits)))

    return decide_and_write(store, [ask_guard(STOPS), InList(STOP)], with_limits, "the stops of keys", durable=True)


def _active(entries: Sequence[KvEntry], now_ms: int) -> dict[str, KeyStop]:
    return {stop.key: stop for stop in map(stop_in, entries) if stop.holds(now_ms)}


def _stop(command: StopKey, found: Found) -> tuple[Change | None, Done]:
    """Build a stop. It also updates the leader's guard, which voids admissions that are decided but not written."""
    now_ms = found.now_ms
    until_ms = command.until_ms
    if until_ms is not None and until_ms <= now_ms:
        raise InvalidArgument(f"the stop would have ended {span(now_ms - until_ms)} ago: name a time that is to come")
    if until_ms is not None and until_ms > now_ms + DELAY_MAX_S * 1000:
        raise InvalidArgument("a stop ends within ten years: without a time it holds until further notice")
    stop = KeyStop(command.key, until_ms, command.reason, command.by, now_ms)
    stops = _active(found.entries[1], now_ms)
    if (had := stops.get(stop.key)) is not None and ends_ms(had) > ends_ms(stop) and not command.replace:
        return None, Done(
            0,
            f"key {printable(had.key)} stays {describe_stop(had, now_ms)}. A shorter stop does not end "
            "that one unless it says replace=True (--replace)",
        )
    stops[stop.key] = stop
    if len(stops) > STOPS_MAX:
        raise InvalidArgument(f"{STOPS_MAX:,} keys are stopped already: start some, or stop a key prefix, as account:*")
    put = Put(STOP, stop.key, encode([stop.reason, stop.by, now_ms], what="a key's stop"), position=until_ms or 0)
    return _change(found, stops, put, move_guard(ADMISSION_GUARD)), Done(1)


def _start(key: str, found: Found) -> tuple[Change | None, Done]:
    stops = _active(found.entries[1], found.now_ms)
    stops.pop(key, None)
    prefixes = ", ".join(stop.key for stop in stops.values() if stop.covers(key))
    had = any(entry.id == key for entry in found.entries[1])
    return _change(found, stops), Done(int(had), prefixes and f"it stays stopped with its key prefix {prefixes}")


def throttled_in(windows: Sequence[KvEntry], now_ms: int) -> dict[str, int]:
    """Return the throttled keys among these rate windows, each with the end of its pause."""
    until_ms = {entry.id: RateWindow.unpack(entry.data).until_ms for entry in windows}
    return {key: at_ms for key, at_ms in until_ms.items() if at_ms > now_ms}


def _end_throttles(store: KvStore, name: str) -> bool:
    """End the pauses that `Throttled` has put on a key or on a prefix's keys, and return whether there were any."""
    keys = [name]
    if name.endswith("*"):
        now_ms = store.read_entries([]).now_ms
        keys = [key for page in scan(store, SPENT, IDS_MAX, name[:-1]) for key in throttled_in(page, now_ms)]
    ended = [
        decide_and_write(store, [ByIds(SPENT, part)], _unthrottle, "the rate windows of keys", durable=True)
        for part in in_parts(sorted(set(keys)))
    ]
    return any(ended)


def _unthrottle(found: Found) -> tuple[Change | None, bool]:
    """Keep the starts that count for a rate. The guard keeps the leader from storing its own copy again."""
    writes: list[Put] = []
    expects: list[Expect] = []
    for entry in found.entries[0]:
        window = RateWindow.unpack(entry.data)
        if window.until_ms > found.now_ms:
            window.until_ms = 0
            writes.append(put_spent(entry.id, window.pack()))
            expects.append(Expect(SPENT, entry.id, entry.version))
    if not writes:
        return None, False
    return Change([*writes, move_guard(ADMISSION_GUARD)], expects, feed_items=RELOAD), True


def _change(found: Found, stops: Mapping[str, KeyStop], *puts: Put) -> Change | None:
    """Return the change that keeps only these stops and masks the limits that they cover, or None if none is needed."""
    guard, kept, limits = found.entries
    writes: list[Put | Drop] = [*puts, *(Drop(STOP, entry.id) for entry in kept if entry.id not in stops)]
    expects = [hold_guard(STOPS, guard)]
    entries = {entry.id: entry for entry in limits}
    active = list(stops.values())
    for key in sorted({*entries, *stops}):
        limit, was_shut = limit_in(entries[key].data) if key in entries else (None, False)
        if (shut := is_shut(key, limit, active)) != was_shut:
            writes.append(write_limit(key, limit, shut=shut))
            expects.append(Expect(LIMIT, key, entries[key].version if key in entries else ABSENT))
    if not writes:
        return None
    return Change([*writes, move_guard(STOPS) if stops else Drop(GUARD, STOPS)], expects, feed_items=RELOAD)


def revoke_permits(store: KvStore, stop: KeyStop) -> None:
    """Revoke the start permits under a key, so that its jobs start only after a new admission.

    A concurrent write to an entry means that a node or the leader has already taken that permit.
    """
    for entries in admitted_pages(store, lambda spec: any(map(stop.covers, spec.keys))):
        store.apply_changes(
            [
                Change(
                    [put_flags(entry.id, without_permit(entry.position) | UNTOUCHED * (not entry.position & USED))],
                    [Expect(HOLDS, entry.id, entry.version)],
                    notify=topics_for(entry.position),
                )
                for entry in entries
            ],
            durable=True,
        )


def admitted_pages(store: KvStore, wanted: Callable[[KeySpec], bool]) -> Iterator[list[KvEntry]]:
    """Yield the entries of the wanted admitted jobs in pages, each once."""
    (first,) = store.read_entries([InList(HOLDS, limit=IDS_MAX)]).entries
    # Two scans, because new flags can move an entry behind the cursor of one.
    rest = (page for _ in range(2 if len(first) == IDS_MAX else 0) for page in scan(store, HOLDS, IDS_MAX))
    seen: set[str] = set()
    for page in chain([first], rest):
        if entries := {entry.id: entry for entry in page if entry.id not in seen and wanted(spec_of(entry.data))}:
            seen.update(entries)
            yield list(entries.values())
