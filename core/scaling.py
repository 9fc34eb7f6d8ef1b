"""How many jobs could run side by side now: what an autoscaler divides by a node's slots."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.records import QueueCounts


def wanted(counts: Iterable[QueueCounts], closed: Collection[str] = ()) -> int:
    """Jobs that run, and those that wait and may start: of a paused or closed queue nothing may."""
    return sum(one.running + one.assigned + (0 if one.paused or one.queue in closed else one.ready) for one in counts)
