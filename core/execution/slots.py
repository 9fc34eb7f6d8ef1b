"""Slot counts: a pool's override, each node's share of a total, and the demand for slots."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.records import Desired, QueueCounts


def order_for(desired: Sequence[Desired], queues: Collection[str], node: str) -> Desired | None:
    """Return the newest slot override for any of a pool's queues, or None if its settings apply.

    Args:
        desired: The overrides, newest last.
        queues: The pool's queues.
        node: The node's name.
    """
    return next((order for order in reversed(desired) if order.queue in queues and order.node in {"*", node}), None)


def shares(total: int, nodes: Iterable[str]) -> dict[str, int]:
    """Divide `total` slots evenly among nodes. The first by name get the remainder, one each."""
    names = sorted(set(nodes))
    each, more = divmod(total, len(names)) if names else (0, 0)
    return {name: each + (number < more) for number, name in enumerate(names)}


def wanted(counts: Iterable[QueueCounts], closed: Collection[str] = ()) -> int:
    """Count the jobs that are running or may start. Ready jobs of paused or closed queues do not count."""
    return sum(one.running + one.assigned + (0 if one.paused or one.queue in closed else one.ready) for one in counts)
