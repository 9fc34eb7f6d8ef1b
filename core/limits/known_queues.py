"""What admission knows of the queues: their slots, and which of them are active."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping


class KnownQueues:
    """The queues as the leader last read them, up to a few seconds ago.

    Attributes:
        has_nodes: False for a leader without a cluster, such as the test engine's. No slots are counted then.
        slots: The cluster's total by queue, 0 if it is paused or closed. A queue that no node serves is missing.
        with_waiters: The queues that may have jobs in wait lists.
    """

    def __init__(self, *, has_nodes: bool) -> None:
        self.has_nodes = has_nodes
        self.slots: Mapping[str, int] = {}
        self.with_waiters: Collection[str] = ()

    def is_active(self, queue: str) -> bool:
        """Return whether a queue has slots. Until some node reports any, all queues count as active."""
        return not self.slots or self.slots.get(queue, 0) > 0

    def may_hold_up_others(self, queue: str) -> bool:
        """Return whether a key's list may have jobs of another active queue, which must not wait for this one."""
        return any(other != queue and self.is_active(other) for other in self.with_waiters)
