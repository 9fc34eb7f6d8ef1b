"""Counts of waiting jobs by tenant and by key. Keys are grouped by prefix, so that 100,000 take as few rows as ten."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from hashlib import sha256
from heapq import nlargest
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from callboard.core.codec import decode_or_none, encode
from callboard.core.kv.values import ByIds, Put
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import key_of_list, queue_of_list, tenant_of_list, tenant_under_key

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import JobChange, KeyRow

GROUPS_MAX: Final = 50
"""Maximum groups listed, the largest ones. The rest are summed in one unnamed group."""
LISTS_MAX: Final = 5
"""Maximum wait lists named per group, the longest ones."""
TENANTS_MAX: Final = 20
"""Maximum tenants listed, those with the most jobs. The rest are summed in one unnamed row."""
PARTS_MAX: Final = 10
WAITER_COUNTS: Final = "census"
"""The kind of the single entry. Its position is the time of the count."""
_NOW: Final = "now"
_MAX_BYTES: Final = 1 << 20
ASK_COUNTS: Final = ByIds(WAITER_COUNTS, (_NOW,))


class WaiterGroup(NamedTuple):
    """The jobs that wait for a key, or for the keys with one prefix.

    Attributes:
        keys: The number of keys that they wait for.
        wait_lists: The longest wait lists, with their lengths.
    """

    name: str
    jobs: int
    keys: int
    wait_lists: tuple[tuple[str, int], ...]


class Names:
    """A mapping from keys to the group names under which they are listed."""

    def __init__(self, keys: Iterable[KeyRow], own: str = "") -> None:
        """Give a group to each of `keys` that has a limit or a stop, and to `own`."""
        self.given = {row.key for row in keys if row.limit is not None or row.stop is not None} | ({own} - {""})
        self._prefixes = sorted(
            (name for name in self.given if name.endswith("*") and name != "*"), key=len, reverse=True
        )

    def of(self, key: str) -> str:
        """Return the key if it is configured, else its longest configured prefix, else its prefix up to a colon."""
        if key in self.given:
            return key
        head, colon, _ = key.partition(":")
        return next((name for name in self._prefixes if key.startswith(name[:-1])), f"{head}:*" if colon else key)


def waiter_groups(lengths: Mapping[str, int], names: Names) -> tuple[WaiterGroup, ...]:
    """Group the wait lists that belong to keys, largest group first."""
    named: dict[str, list[str]] = {}
    for wait_list in lengths:
        if (key := key_of_list(wait_list)) is not None:
            named.setdefault(names.of(key), []).append(wait_list)
    order = sorted(named, key=lambda name: (-sum(lengths[wait_list] for wait_list in named[name]), name))
    groups = [_group_of(name, named[name], lengths) for name in order[:GROUPS_MAX]]
    if others := [wait_list for name in order[GROUPS_MAX:] for wait_list in named[name]]:
        groups.append(_group_of("", others, lengths))
    return tuple(groups)


def _group_of(name: str, wait_lists: list[str], lengths: Mapping[str, int]) -> WaiterGroup:
    longest = nlargest(LISTS_MAX, wait_lists, key=lengths.__getitem__)
    return WaiterGroup(
        name,
        sum(lengths[wait_list] for wait_list in wait_lists),
        len({key_of_list(wait_list) for wait_list in wait_lists}),
        tuple((wait_list, lengths[wait_list]) for wait_list in longest),
    )


class Part(NamedTuple):
    """A tenant's jobs that wait for one thing: a key, a key prefix, or their turn in a queue."""

    key: str
    queue: str
    jobs: int

    @property
    def what(self) -> str:
        """The words that follow "they wait for"."""
        return self.key or f"their turn in {self.queue}"


class TenantWait(NamedTuple):
    """A tenant's waiting jobs.

    Attributes:
        name: The tenant's name; empty for the sum of all unlisted tenants.
        parts: The largest parts, in descending order.
    """

    name: str
    jobs: int
    parts: tuple[Part, ...] = ()


def tenants_of(lengths: Mapping[str, int], names: Names) -> tuple[TenantWait, ...]:
    """Return the tenants that have jobs in these wait lists, the one with the most first."""
    found: dict[str, Counter[tuple[str, str]]] = {}
    for wait_list, jobs in lengths.items():
        if tenant := tenant_of_list(wait_list):
            found.setdefault(tenant, Counter())["", queue_of_list(wait_list)] += jobs
        elif tenant := tenant_under_key(wait_list):
            found.setdefault(tenant, Counter())[names.of(key_of_list(wait_list) or ""), ""] += jobs
    order = sorted(found, key=lambda name: (-found[name].total(), name))
    listed = [
        TenantWait(
            name, found[name].total(), tuple(Part(*what, jobs) for what, jobs in found[name].most_common(PARTS_MAX))
        )
        for name in order[:TENANTS_MAX]
    ]
    others = sum(found[name].total() for name in order[TENANTS_MAX:])
    return (*listed, TenantWait("", others)) if others else tuple(listed)


def narrowed(tenants: Iterable[TenantWait], wanted: Callable[[Part], bool]) -> tuple[TenantWait, ...]:
    """Return the listed tenants with only the wanted parts of their jobs, the one with the most first."""
    found = [
        TenantWait(one.name, sum(part.jobs for part in parts), parts)
        for one in tenants
        if (parts := tuple(filter(wanted, one.parts)))
    ]
    return tuple(sorted(found, key=lambda one: -one.jobs))


# The leader's count of waiting jobs by key, used when there are too many for a reader to count. It is informational.


class RunnableCount(NamedTuple):
    """A queue's jobs that await admission and lack only a slot. The other attributes are those of `Wait`."""

    queue: str
    jobs: int
    since_ms: int | None
    at_least: bool


def put_counts(
    groups: Sequence[WaiterGroup], tenants: Sequence[TenantWait], now_ms: int, runnable: Sequence[RunnableCount] = ()
) -> Put:
    """Return the write of the current counts."""
    rows = [[one.name, one.jobs, one.keys, dict(one.wait_lists)] for one in groups]
    by_tenant = [[one.name, one.jobs, [list(part) for part in one.parts]] for one in tenants]
    return Put(
        WAITER_COUNTS,
        _NOW,
        encode([rows, by_tenant, [list(one) for one in runnable]], max_bytes=_MAX_BYTES, what="the count of who waits"),
        position=now_ms,
    )


def tenants_in(entry: KvEntry) -> tuple[TenantWait, ...]:
    """Return the counts by tenant; none if they can't be read."""
    match decode_or_none(entry.data, max_bytes=_MAX_BYTES):
        case [_, rows, *_]:
            with suppress(msgspec.ValidationError):
                found = msgspec.convert(rows, tuple[TenantWait, ...])
                return tuple(one._replace(parts=one.parts[:PARTS_MAX]) for one in found[: TENANTS_MAX + 1])
        case _:
            pass
    return ()


def runnable_in(entry: KvEntry) -> tuple[RunnableCount, ...] | None:
    """Return the counts of runnable jobs; None if they can't be read."""
    match decode_or_none(entry.data, max_bytes=_MAX_BYTES):
        case [_, _, rows, *_]:
            with suppress(msgspec.ValidationError):
                return msgspec.convert(rows, tuple[RunnableCount, ...])
        case _:
            pass
    return None


def groups_in(entry: KvEntry) -> tuple[WaiterGroup, ...] | None:
    """Return the counts by key, or None if they can't be read."""
    match decode_or_none(entry.data, max_bytes=_MAX_BYTES):
        case [list(rows), *_]:
            groups = [group for row in rows if (group := _group(row)) is not None]
            return tuple(groups) if len(groups) == len(rows) <= GROUPS_MAX + 1 else None
        case _:
            return None


def _group(row: Any) -> WaiterGroup | None:
    match row:
        case [str(name), int(jobs), int(keys), dict(wait_lists), *_] if len(wait_lists) <= LISTS_MAX and all(
            type(wait_list) is str and type(length) is int and 0 < length <= jobs
            for wait_list, length in wait_lists.items()
        ):
            return WaiterGroup(name, jobs, keys, tuple(wait_lists.items()))
        case _:
            return None


def erased_keys_item(keys: Iterable[str]) -> tuple[str, JobState, bytes]:
    """Return the change feed item that keeps the leader from storing this minute's counts of erased keys."""
    return LIMITED, JobState.FORGOTTEN, b"".join(map(_digest, keys))


def erased_among(names: Iterable[str], feed: Iterable[JobChange]) -> list[str]:
    """Return the names that such items stand for."""
    digests = b"".join(one.data or b"" for one in feed if one.state is JobState.FORGOTTEN and one.job_id == LIMITED)
    return [name for name in names if _digest(name) in digests] if digests else []


def _digest(key: str) -> bytes:
    return sha256(key.encode(errors="replace")).digest()[:8]
