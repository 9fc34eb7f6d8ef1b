"""Storing the limits of an app's jobs, and removing those that its code no longer has."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.definitions.limit_checks import stored_name
from callboard.core.kv.values import InList
from callboard.core.limits.declared import Declaration, LimitSources
from callboard.core.limits.stored_admission import HOLDS
from callboard.core.limits.stored_declared import declared_keys, read_sources, update_sources
from callboard.core.limits.stored_stops import revoke_permits
from callboard.core.records import KeyStop, ListHead
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.wait_lists import FOR_ADMISSION

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from callboard.core.definitions.ownership import App
    from callboard.core.ports import JobStore


class StoredLimits(NamedTuple):
    """The result of `store_limits`.

    Attributes:
        declared: The app's keys.
        displaced: For some of those, another app's different declaration, which applied until now.
        removed: The keys that have no limit from code any more.
        inherited: Declarations that apply to its plain keys, and may be left from an earlier release.
    """

    declared: dict[str, LimitSources]
    displaced: dict[str, Declaration]
    removed: list[str]
    inherited: dict[str, Declaration]


def store_limits(store: JobStore, app: App) -> StoredLimits:
    """Replace the declarations of an app's jobs. Store errors propagate."""
    own: dict[str, list[Declaration]] = {}
    for spec in app.specs:
        for key, limit in spec.limits.items():
            own.setdefault(key, []).append(Declaration(app.owner(spec), limit))
    before = read_sources(store, sorted({*own, *declared_keys(store)}))
    now_ms = store.store_now_ms()
    after = update_sources(
        store, before, lambda key, sources: sources.redeclared(own.get(key, ()), app.replaces, now_ms)
    )
    for key in own:
        if _has_rate(after[key]) and not _has_rate(before[key]):  # jobs admitted until now would not count against it
            revoke_permits(store, KeyStop(key))
    displaced = {
        key: last
        for key in own
        for last in before[key].declarations[-1:]
        if last.limit != after[key].code and not app.replaces(last.owner)
    }
    undeclared = {key: sources for key, sources in after.items() if not sources.declarations}
    removed = sorted(_superseded(app, undeclared) | _unused(store, undeclared)) if undeclared else []
    update_sources(
        store, removed, lambda _, sources: sources if sources.declarations else LimitSources(None, sources.override)
    )
    inherited = {
        key: last
        for key in sorted(_superseded(app, after.keys() - own.keys()))
        for last in after[key].declarations[-1:]
        if after[key].override is None and app.resembles(last.owner)
    }
    return StoredLimits({key: after[key] for key in sorted(own)}, displaced, removed, inherited)


def _has_rate(sources: LimitSources) -> bool:
    return sources.in_force is not None and sources.in_force.rate is not None


def _superseded(app: App, undeclared: Collection[str]) -> set[str]:
    """Return the undeclared limits that would apply to the app's own jobs."""
    used = {stored_name(key) for spec in app.specs for key in spec.options.limit or ()}
    plain = used - {key for spec in app.specs for key in spec.limits}
    return {
        name
        for name in undeclared
        if any(map(KeyStop(name).covers, plain)) or any(KeyStop(key).covers(name) for key in used)
    }


def _unused(store: JobStore, undeclared: Mapping[str, LimitSources]) -> set[str]:
    """Return the undeclared limits that no job needs, and no node that may run the old code."""
    starts_ms = [view.info.started_ms for view in store.sessions()]
    names = {name for name, one in undeclared.items() if all(start > one.undeclared_ms for start in starts_ms)}
    if not names or (keys := _keys_of_jobs(store)) is None:
        return set()
    return {name for name in names if not any(map(KeyStop(name).covers, keys))}


def _keys_of_jobs(store: JobStore) -> set[str] | None:
    """Return the keys that jobs wait for or hold, or None if those jobs are too many to read."""
    lengths = store.read_wait_lists([], lengths_of=FOR_ADMISSION).lengths
    if sum(lengths.values()) >= PAGE_MAX:
        return None
    heads = store.read_wait_lists([ListHead(name, PAGE_MAX) for name in lengths]).heads
    (holders,) = store.read_entries([InList(HOLDS, limit=PAGE_MAX)]).entries
    if len(holders) == PAGE_MAX:
        return None
    key_specs = {one.key_spec or b"" for head in heads for one in head} | {entry.data for entry in holders}
    return {key for key_spec in key_specs for key in spec_of(key_spec).keys}
