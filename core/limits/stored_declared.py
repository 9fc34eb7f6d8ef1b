"""The storage of limits that code declares.

A key's `limit` entry has the limit in force, which the leader reads. Its `declared` entry has the sources, and is
written in the same change. A stored limit may have no such entry: a value that the sources don't explain is an
operator's.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from callboard.core.codec import FRAME_MAX_BYTES, decode_or_none, encode
from callboard.core.definitions.ownership import Owner
from callboard.core.kv.compare_and_set import ask_guard, decide_and_write, hold_guard, move_guard
from callboard.core.kv.kinds import DECLARED
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put
from callboard.core.limits.declared import Declaration, LimitSources
from callboard.core.limits.stored_admission import LIMIT, RELOAD, STOP, STOPS, is_shut, limit_in, stop_in, write_limit
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.records import KeyLimit

    Update = Callable[[str, LimitSources], LimitSources]

_PAGE: Final = 100
_MAX_BYTES: Final = 4 * FRAME_MAX_BYTES  # all jobs of an app may declare one key
_CELERY: Final = "celery"
"""The program of a task's `rate_limit`, which only a process that has the task replaces."""


def read_sources(store: KvStore, keys: Sequence[str]) -> dict[str, LimitSources]:
    """Return the sources of these keys' limits."""
    sources: dict[str, LimitSources] = {}
    for part in in_parts(keys):
        declared, limits = map(_by_id, store.read_entries([ByIds(DECLARED, part), ByIds(LIMIT, part)]).entries)
        sources |= {key: _with_stored(_sources_in(declared.get(key)), _limit_in(limits.get(key))) for key in part}
    return sources


def declared_keys(store: KvStore) -> list[str]:
    """Return the keys and key prefixes that have a limit from code."""
    return sorted({entry.id for page in scan(store, DECLARED, _PAGE) for entry in page})


def override_limit(store: KvStore, key: str, limit: KeyLimit | None) -> None:
    """Set an operator's limit of a key or key prefix. None removes it, so that the code's applies."""
    update_sources(store, [key], lambda _, sources: sources.overridden(limit))


def declare_task_limits(
    store: KvStore, tasks: Mapping[str, tuple[str, KeyLimit]], from_code: Mapping[str, KeyLimit]
) -> dict[str, LimitSources]:
    """Declare Celery's rate limits, given by key with their tasks' names. See `update_sources`."""

    def declare(key: str, sources: LimitSources) -> LimitSources:
        task, limit = tasks[key]
        return LimitSources(limit, sources.override, (Declaration(Owner(task, program=_CELERY), limit),))

    return update_sources(store, tasks, declare, from_code)


def update_sources(
    store: KvStore, keys: Iterable[str], update: Update, from_code: Mapping[str, KeyLimit] | None = None
) -> dict[str, LimitSources]:
    """Update each key's sources and limit atomically, and return the new sources. A stopped key stays stopped.

    `from_code` has the limits that code may have stored without a `declared` entry. Those are no overrides.
    """
    updated: dict[str, LimitSources] = {}
    for part in in_parts(sorted(keys), _PAGE):
        asks = (ask_guard(STOPS), InList(STOP), ByIds(DECLARED, part), ByIds(LIMIT, part))
        decide = partial(_decide, part, update, from_code or {})
        updated |= decide_and_write(store, asks, decide, "the limits of keys", durable=True)
    return updated


def _decide(
    keys: Sequence[str], update: Update, from_code: Mapping[str, KeyLimit], found: Found
) -> tuple[Change | None, dict[str, LimitSources]]:
    guard = found.entries[0]
    stops = [stop_in(entry) for entry in found.entries[1]]
    declared, limits = map(_by_id, found.entries[2:])
    updated: dict[str, LimitSources] = {}
    writes: list[Put | Drop] = []
    for key in keys:
        recorded = _sources_in(declared.get(key))
        stored = _limit_in(limits.get(key))
        is_from_code = stored is not None and stored == from_code.get(key)
        after = update(key, recorded if is_from_code else _with_stored(recorded, stored))
        updated[key] = after
        if after.code is not None and after != recorded:
            writes.append(Put(DECLARED, key, encode(after, max_bytes=_MAX_BYTES, what="a key's declarations")))
        elif after.code is None and key in declared:
            writes.append(Drop(DECLARED, key))
        if after.in_force != stored or (stored is None and key in limits):  # the latter may be malformed
            writes.append(write_limit(key, after.in_force, shut=is_shut(key, after.in_force, stops)))
    if not writes:
        return None, updated
    unchanged = [
        Expect(kind, key, entries[key].version if key in entries else ABSENT)
        for key in sorted({write.id for write in writes})
        for kind, entries in ((DECLARED, declared), (LIMIT, limits))
    ]
    feed_items = RELOAD if any(write.kind == LIMIT for write in writes) else ()
    if guard:
        writes.append(move_guard(STOPS))
    return Change(writes, [*unchanged, hold_guard(STOPS, guard)], feed_items=feed_items), updated


def _with_stored(recorded: LimitSources, stored: KeyLimit | None) -> LimitSources:
    return recorded if stored == recorded.in_force else recorded._replace(override=stored)


def _by_id(entries: Iterable[KvEntry]) -> dict[str, KvEntry]:
    return {entry.id: entry for entry in entries}


def _limit_in(entry: KvEntry | None) -> KeyLimit | None:
    return None if entry is None else limit_in(entry.data)[0]


def _sources_in(entry: KvEntry | None) -> LimitSources:
    """Decode an entry, ignoring further fields. If it is malformed, the limit in force stays, as an override."""
    if entry is None:
        return LimitSources()
    try:
        fields = decode_or_none(entry.data, max_bytes=_MAX_BYTES, array_max=_MAX_BYTES)
        return msgspec.convert(fields[: len(LimitSources._fields)], LimitSources)
    except msgspec.ValidationError, TypeError, KeyError:
        return LimitSources()
