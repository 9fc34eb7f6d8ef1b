"""How many jobs the leader moves in one act, so that a slow store is done with it long before its trust runs out.

While an act goes on, no renewal may rest on the Dispatcher's progress. On a busy machine 2,400 jobs took MariaDB longer
than a leader with a ttl of a second trusts itself: the lead went from node to node, and each began with as many.
"""

from __future__ import annotations

from typing import Final

ACT_SHARE: Final = 0.25
"""Of the lease's ttl: an act that took longer was too large. From a renewal, trust lasts for most of a ttl."""
FIRST: Final = 500
"""Jobs of a node's first act."""
PRUNE_SHARE: Final = 0.1
"""Of the leader's time, for removing what is over while there is more of it."""
LEAST: Final = 100
"""Fewer save nothing: the time is that of the way to the store then."""


def next_size(size: int, jobs: int, took_s: float, lease_ttl_s: float, largest: int) -> int:
    """Jobs of the next act at most: half of what took too long, twice as many after a full one that was quick.

    Args:
        size: what this function gave before the act; `FIRST` at the beginning.
        jobs: that the act was to move.
        took_s: how long it took, whatever came of it.
        lease_ttl_s: the lease's time to live.
        largest: the most that it may become.
    """
    limit_s = ACT_SHARE * lease_ttl_s
    if took_s > limit_s and jobs > LEAST:
        size = max(LEAST, min(size, jobs) // 2)
    elif took_s <= limit_s / 2 and jobs >= size:
        size *= 2
    return min(size, largest)


def prune_pause_s(went: int, most: int, took_s: float, prune_s: float) -> float:
    """Seconds until the next batch of finished jobs is removed: soon while batches are full, else `prune_s`.

    Args:
        went: jobs, and ids of jobs long gone, that the last one removed.
        most: that it could have removed.
        took_s: how long it took.
        prune_s: between two looks where little is left to remove.
    """
    return prune_s if went < most else min(took_s * (1 / PRUNE_SHARE - 1), prune_s)
