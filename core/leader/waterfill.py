"""Water-filling: distribute jobs so that loads stay even, by counts rather than job by job."""

from __future__ import annotations

import heapq
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence


def fill(amount: int, rates: Sequence[int], levels: Sequence[float], limits: Sequence[int]) -> list[int]:
    """Share `amount` among vessels so that their levels end as even as whole numbers allow.

    One unit raises a vessel's level by 1 / rate. For a pool, the rate is its slots and the level is held / slots. For a
    queue, the rate is its weight and the level is its jobs so far / weight.

    Args:
        amount: The units to share, 0 or more.
        rates: Each vessel's size, 1 or more.
        levels: Each vessel's current level.
        limits: The units that each can still take, 0 or more.

    Returns:
        The units per vessel. They total `amount`, or the sum of the limits if that is less. No vessel was higher before
        its last unit than a vessel with capacity left is afterwards (within one unit of either). Ties go to the first.
    """
    if amount >= sum(limits):
        return list(limits)
    water = _water_level(amount, rates, levels, limits)
    shares: list[int] = []
    left = amount
    for rate, level, limit in zip(rates, levels, limits, strict=True):
        share = min(limit, left, int((water - level) * rate)) if water > level else 0
        shares.append(share)
        left -= share
    if left:
        _top_up(left, shares, rates, levels, limits)
    return shares


def _water_level(amount: int, rates: Sequence[int], levels: Sequence[float], limits: Sequence[int]) -> float:
    """Return the level that `amount` would reach with fractional units. The limits must sum to more than it."""
    changes = [(level, rate) for level, rate in zip(levels, rates, strict=True)]
    changes += [(level + limit / rate, -rate) for level, rate, limit in zip(levels, rates, limits, strict=True)]
    changes.sort()
    poured = 0.0
    width = 0
    water = changes[0][0]
    for level, change in changes:
        rise = width * (level - water)
        if poured + rise >= amount:
            break
        poured += rise
        water = level
        width += change
    return water + (amount - poured) / width if width else water


def _top_up(left: int, shares: list[int], rates: Sequence[int], levels: Sequence[float], limits: Sequence[int]) -> None:
    """Give the units left over by rounding, one by one, to the lowest vessel."""
    heap = [
        (level + share / rate, index)
        for index, (rate, level, limit, share) in enumerate(zip(rates, levels, limits, shares, strict=True))
        if share < limit
    ]
    heapq.heapify(heap)
    for _ in range(left):
        _, index = heap[0]
        shares[index] += 1
        if shares[index] < limits[index]:
            heapq.heapreplace(heap, (levels[index] + shares[index] / rates[index], index))
        else:
            heapq.heappop(heap)
