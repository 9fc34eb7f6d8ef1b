"""Usage of limit keys and key prefixes: their waiting jobs, running jobs and job names."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import PAGE_MAX
from callboard.core.kv.values import ByIds, InList
from callboard.core.limits.declared import LimitSources
from callboard.core.limits.key_capacity import limit_of
from callboard.core.limits.stored_admission import HOLDS, SPENT
from callboard.core.limits.stored_declared import read_sources
from callboard.core.limits.stored_stops import throttled_in
from callboard.core.limits.waiter_counts import Names, narrowed
from callboard.core.monitoring.waits import key_waits, read_keys
from callboard.core.records import JobState, KeyStop, ListHead
from callboard.core.storage.key_lists import KEY, asked_ms_of, key_of_list, spec_of
from callboard.core.storage.permits import keys_in_use
from callboard.reads.limit_sources import limit_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.limits.wait_reason import Keys
    from callboard.core.limits.waiter_counts import TenantWait
    from callboard.core.monitoring.waits import KeyWaits
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, KeyLimit, Waiter

VIEWS_MAX: Final = 50
"""The maximum keys and prefixes listed."""
_CALLERS_READ: Final = 200
"""The number of jobs sampled for their names, over all keys. Each key gets at least a few."""
_SAMPLE: Final = 4
_UNCOUNTED: Final = (
    "More jobs wait than is said here. So many are counted by the leader, and none of this version has done so yet."
)
READ_MAX: Final = 200
"""The maximum waiting jobs that are read, and likewise holding jobs."""


class KeyView(NamedTuple):
    """A key or a key prefix.

    Attributes:
        limit: The limit for it, or for each of its keys. None if none is set.
        stop: Its own or a prefix's stop, whichever ends last. It may have expired.
        keys: The number of its keys that jobs wait for.
        worst: For a prefix, the keys with the most waiting jobs, and their counts.
        holding: The number of admitted jobs. `running` of them are on a node.
        callers: Job names from a sample of waiting and running jobs, the most common first.
        cost: The admitted jobs' total cost; None if they and the first waiting jobs all cost 1.
        sources: What code and operators say of exactly this name.
    """

    name: str
    limit: KeyLimit | None
    stop: KeyStop | None
    waiting: int = 0
    since_ms: int | None = None
    keys: int = 0
    worst: tuple[tuple[str, int], ...] = ()
    holding: int = 0
    running: int = 0
    callers: tuple[str, ...] = ()
    cost: int | None = None
    sources: LimitSources = LimitSources()

    @property
    def family(self) -> bool:
        """True for a key prefix."""
        return self.name.endswith("*")

    @property
    def numbers(self) -> str:
        """The key's limit, formatted for display."""
        return limit_text(self.limit)


@dataclass(frozen=True, slots=True)
class KeyUses:
    """A snapshot of all keys.

    Attributes:
        keys: The listed keys, and all that have a limit or a stop.
        views: Stopped keys first, then by the number of waiting and running jobs.
        held: The ids of the jobs that hold each key.
        states: The states of those jobs.
        left_out: Sentences that explain what is missing.
    """

    waits: KeyWaits
    keys: Keys
    views: tuple[KeyView, ...]
    held: Mapping[str, Sequence[str]]
    states: Mapping[str, JobState]
    left_out: tuple[str, ...]

    def view(self, name: str) -> KeyView:
        """Return a key's view. For an unlisted key, it has only the limit and the stop."""
        return next((one for one in self.views if one.name == name), None) or bare_view(name, self.keys)

    def behind(self, name: str) -> int:
        """Count the jobs that wait for a key or for a prefix's keys, however those are listed."""
        return sum(one.waiting for one in self.views if KeyStop(name).covers(one.name))


def throttled_keys(store: JobStore, uses: KeyUses) -> dict[str, int]:
    """Return until when keys are throttled: those with the most waiting jobs, and up to 1,000 with rate windows."""
    now_ms = uses.keys.now_ms
    keys = {*(one.name for one in uses.views), *filter(None, map(key_of_list, uses.waits.heads))}
    listed, others = store.read_entries(
        [ByIds(SPENT, sorted(keys)), InList(SPENT, limit=PAGE_MAX, first=now_ms)]
    ).entries
    return throttled_in((*listed, *others), now_ms)


def bare_view(name: str, keys: Keys) -> KeyView:
    """Return a key's view without job counts."""
    given = any(
        row.limit is not None and (row.key == name or (row.key.endswith("*") and name.startswith(row.key[:-1])))
        for row in keys.rows.values()
    )
    return KeyView(name, limit_of(keys.rows, name) if given else None, keys.stops.last(name))


def key_uses(store: JobStore, waits: KeyWaits | None = None, also: Iterable[str] = ()) -> KeyUses:
    """Read key usage with up to five bounded store calls beyond those of `key_waits`. Raises StoreUnavailable.

    Args:
        store: The store.
        waits: A fresh result of `key_waits`, which is called otherwise.
        also: Names to list even if unused.
    """
    waits = waits or key_waits(store)
    (entries,) = store.read_entries([InList(HOLDS, limit=PAGE_MAX)]).entries
    held: dict[str, list[str]] = {}
    for entry in entries:
        for key in keys_in_use(entry.position, spec_of(entry.data)):
            held.setdefault(key, []).append(entry.id)
    states = store.job_states([entry.id for entry in entries]) if held else {}
    names = Names(waits.keys.rows.values(), waits.own)
    holders: dict[str, set[str]] = {}
    for key, job_ids in held.items():
        holders.setdefault(names.of(key), set()).update(job_ids)
    sizes = {one.name: one.jobs for one in waits.crowds}
    stopped, recent = {stop.key for stop in waits.keys.stops.all}, set(also)
    order = sorted(
        {*sizes, *holders, *names.given, *recent} - {""},
        key=lambda name: (
            name != waits.own,
            name not in stopped,
            -sizes.get(name, 0),
            -len(holders.get(name, ())),
            name not in recent,
            name,
        ),
    )
    listed = order[:VIEWS_MAX]
    keys = read_keys(store, listed, list(waits.keys.rows.values())) if listed else waits.keys
    callers = _callers(
        store, {name: [*sorted(holders.get(name, ()))[:_SAMPLE], *_waiters(waits, name)] for name in listed}
    )
    costs = _costs(entries, waits, names)
    sources = read_sources(store, [name for name in listed if name in keys.rows and keys.rows[name].limit])
    views = tuple(
        _view(bare_view(name, keys), waits, holders.get(name, ()), states)._replace(
            callers=callers[name], cost=costs.get(name), sources=sources.get(name, LimitSources())
        )
        for name in listed
    )
    return KeyUses(waits, keys, views, held, states, _left_out(waits, len(order) - len(listed), len(entries)))


def _costs(admitted: Sequence[KvEntry], waits: KeyWaits, names: Names) -> dict[str, int]:
    """Return the total cost that the admitted jobs hold, for each name whose jobs have costs."""
    totals: Counter[str] = Counter()
    for entry in admitted:
        spec = spec_of(entry.data)
        for key in keys_in_use(entry.position, spec):
            totals[names.of(key)] += spec.cost(key)
    specs = {entry.data for entry in admitted}
    specs.update(one.key_spec or b"" for head in waits.heads.values() for one in head)
    return {names.of(key): totals[names.of(key)] for spec in specs for key, _ in spec_of(spec).costs}


def _waiters(waits: KeyWaits, name: str) -> list[str]:
    return [
        one.id
        for group in waits.crowds
        if group.name == name
        for wait_list, _ in group.wait_lists
        for one in waits.heads[wait_list]
    ]


def _view(bare: KeyView, waits: KeyWaits, holders: Iterable[str], states: Mapping[str, JobState]) -> KeyView:
    group = next((one for one in waits.crowds if one.name == bare.name), None)
    holder_states = [states.get(job_id) for job_id in holders]
    view = bare._replace(holding=len(holder_states), running=holder_states.count(JobState.RUNNING))
    if group is None:
        return view
    worst: Counter[str] = Counter()
    for wait_list, jobs in group.wait_lists:
        worst[key_of_list(wait_list) or ""] += jobs
    return view._replace(
        waiting=group.jobs,
        since_ms=waits.since_ms.get(bare.name),
        keys=group.keys,
        worst=tuple(worst.most_common()) if bare.family else (),
    )


def _callers(store: JobStore, seen: Mapping[str, Sequence[str]]) -> dict[str, tuple[str, ...]]:
    """Return job names per key, sampled from its first few jobs and evenly from the rest."""
    each = max(_SAMPLE, _CALLERS_READ // max(1, sum(map(bool, seen.values()))) // 2)
    picked = {name: [*ids[: _SAMPLE // 2], *ids[_SAMPLE // 2 :: len(ids) // each + 1]] for name, ids in seen.items()}
    asked = list(dict.fromkeys(job_id for ids in picked.values() for job_id in ids))
    named = {job.id: job.name for job in (store.records(asked) if asked else ())}
    return {
        name: tuple(one for one, _ in Counter(named[job_id] for job_id in ids if job_id in named).most_common())
        for name, ids in picked.items()
    }


def _left_out(waits: KeyWaits, unlisted: int, holders: int) -> tuple[str, ...]:
    others = next((one for one in waits.crowds if not one.name), None)
    caveats = (
        (waits.at_least, _UNCOUNTED),
        (others, f"{others.jobs:,} more jobs wait for {others.keys:,} other keys." if others else ""),
        (unlisted, f"{unlisted:,} more keys are used less, or not at all."),
        (holders >= PAGE_MAX, f"More than {PAGE_MAX:,} jobs were admitted: only so many count as running here."),
    )
    return tuple(sentence for holds, sentence in caveats if holds)


class Callers(NamedTuple):
    """The sampled jobs of one name in one queue.

    Attributes:
        first: The id of the job that has waited longest. Empty if none waits.
    """

    name: str
    queue: str
    waiting: int
    running: int
    since_ms: int | None
    first: str


class OneKey(NamedTuple):
    """Details of a key or a key prefix.

    Attributes:
        callers: Job types, those with the most waiting jobs first.
        at_least: True if more jobs may wait than the view counts.
        apart: For a prefix, its keys and longer prefixes that are listed separately.
        tenants: The tenants whose jobs wait for it.
    """

    view: KeyView
    keys: Keys
    callers: tuple[Callers, ...]
    at_least: bool
    apart: tuple[KeyView, ...]
    tenants: tuple[TenantWait, ...]


def one_key(store: JobStore, name: str) -> OneKey:
    """Read a key's details, even if it is unused. Raises StoreUnavailable."""
    uses = key_uses(store, key_waits(store, own=name), [name])
    keys, covers = read_keys(store, [name], list(uses.keys.rows.values())), KeyStop(name).covers
    view = next((one for one in uses.views if one.name == name), None) or bare_view(name, keys)
    waiters = [
        one
        for wait_list, head in uses.waits.heads.items()
        if (key := key_of_list(wait_list)) is not None and covers(key)
        for one in head
    ]
    at_least = uses.waits.at_least
    if not view.waiting and not view.family:  # it may be counted under its prefix
        waiters, view, at_least = _in_wait_list(store, view, uses, waiters)
    first = sorted(waiters, key=lambda one: one.position)[:READ_MAX]
    holders = list(dict.fromkeys(job_id for key, ids in uses.held.items() if covers(key) for job_id in ids))[:READ_MAX]
    ids = [*(one.id for one in first), *holders]
    return OneKey(
        view,
        keys,
        _by_name(store.records(ids) if ids else ()),
        at_least,
        tuple(one for one in uses.views if one.name != name and covers(one.name)),
        narrowed(uses.waits.tenants, lambda part: bool(part.key) and covers(part.key)),
    )


def _in_wait_list(
    store: JobStore,
    view: KeyView,
    uses: KeyUses,
    seen: Sequence[Waiter],
) -> tuple[list[Waiter], KeyView, bool]:
    named = {
        wait_list: jobs
        for group in uses.waits.crowds
        for wait_list, jobs in group.wait_lists
        if key_of_list(wait_list) == view.name
    }
    wait_list = KEY + view.name
    head = () if wait_list in named else store.read_wait_lists([ListHead(wait_list, PAGE_MAX)]).heads[0]
    waiters = [*seen, *head]
    since_ms = min(filter(None, (asked_ms_of(one.position) for one in waiters)), default=None)
    return (
        waiters,
        view._replace(waiting=sum(named.values()) + len(head), since_ms=since_ms),
        uses.waits.at_least or len(head) == PAGE_MAX,
    )


def _by_name(jobs: Iterable[JobRecord]) -> tuple[Callers, ...]:
    by_type: dict[tuple[str, str], list[JobRecord]] = {}
    for job in jobs:
        by_type.setdefault((job.name, job.queue), []).append(job)
    found: list[Callers] = []
    for (name, queue), some in by_type.items():
        waiting = sorted(
            (asked_ms_of(job.position) or job.pushed_ms, job.id) for job in some if job.state is JobState.WAITING
        )
        since_ms, first = waiting[0] if waiting else (None, "")
        found.append(
            Callers(name, queue, len(waiting), sum(job.state is JobState.RUNNING for job in some), since_ms, first)
        )
    return tuple(sorted(found, key=lambda one: (-one.waiting, -one.running, one.name, one.queue)))
