"""Aging in the wait lists of keys and tenants.

These lists are stored in strict order of priority, since a key's list mixes queues that age differently. So the first
jobs of each priority are read, and merged by the priority that they have reached.
"""

from __future__ import annotations

from heapq import merge
from itertools import groupby, islice
from typing import TYPE_CHECKING, Final

from callboard.core.limits.stored_admission import heads_of
from callboard.core.records import ListHead
from callboard.core.storage.key_lists import asked_ms_of, has_woken, next_level, spec_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import LimitedRow
    from callboard.core.storage.wait_list_reads import WaitListStore

_AGING_MIN_MS: Final = 0.001
"""Stands in for an aging of 0, under which a millisecond of waiting outweighs any priority."""


def aged_heads(
    store: WaitListStore, heads: Mapping[str, Sequence[LimitedRow]], aging_s: Mapping[str, float], now_ms: int
) -> dict[str, list[LimitedRow]]:
    """Replace the stored first jobs of wait lists by as many that are first after aging.

    It takes one request for each priority that a list has.
    """
    found = {wait_list: list(rows) for wait_list, rows in heads.items()}
    unfinished = [wait_list for wait_list, rows in found.items() if rows]
    while unfinished:
        asks = [ListHead(one, len(heads[one]), next_level(found[one][-1].position)) for one in unfinished]
        unfinished = []
        for ask, rows in zip(asks, heads_of(store, asks), strict=True):
            found[ask.list_name] += rows
            if len(rows) == ask.limit:
                unfinished.append(ask.list_name)
    return {one: _first_by_age(rows, len(heads[one]), aging_s, now_ms) for one, rows in found.items()}


def _first_by_age(
    rows: Sequence[LimitedRow], count: int, aging_s: Mapping[str, float], now_ms: int
) -> list[LimitedRow]:
    """Merge the priorities of a list. Within each, the jobs keep their order."""
    levels = [list(level) for _, level in groupby(rows, lambda row: next_level(row.position))]
    return list(islice(merge(*levels, key=lambda row: -_aged_priority(row, aging_s, now_ms)), count))


def _aged_priority(row: LimitedRow, aging_s: Mapping[str, float], now_ms: int) -> float:
    spec = spec_of(row.key_spec)
    priority = spec.priority + (0.5 if has_woken(row.position) else 0)
    if spec.queue not in aging_s:
        return priority
    waited_ms = now_ms - asked_ms_of(row.position)
    return priority + waited_ms / max(aging_s[spec.queue] * 1000, _AGING_MIN_MS)
