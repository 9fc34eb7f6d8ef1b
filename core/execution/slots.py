"""Slots: whose word sets those of a pool, each node's share of a number, and how many jobs want one."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.records import Desired, QueueCounts


def order_for(desired: Sequence[Desired], queues: Collection[str], node: str) -> Desired | None:
    """The order that holds for a node's pool of these queues: the newest for any of them; None: its settings hold.

    Args:
        desired: orders, the newest last.
        queues: of the pool.
        node: the node's name.
    """
    return next((order for order in reversed(desired) if order.queue in queues and order.node in {"*", node}), None)


def shares(total: int, nodes: Iterable[str]) -> dict[str, int]:
    """Divide `total` slots among nodes as evenly as it goes; the first by name get the remainder, one each."""
    names = sorted(set(nodes))
    each, more = divmod(total, len(names)) if names else (0, 0)
    return {name: each + (number < more) for number, name in enumerate(names)}


def wanted(counts: Iterable[QueueCounts], closed: Collection[str] = ()) -> int:
    """Jobs that run, and those that wait and may start: of a paused or closed queue nothing may."""
    return sum(one.running + one.assigned + (0 if one.paused or one.queue in closed else one.ready) for one in counts)
