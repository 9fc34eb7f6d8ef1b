"""A queue's settings. Pushes and assigns go by them, so they are columns of the queue, and no notes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from callboard.core.records import QueueLimits


class QueueStore(Protocol):
    """The one act of a store that changes them."""

    def set_queue(self, queue: str, *, paused: bool | None = None, limits: QueueLimits | None = None) -> None:
        """Change a queue's settings in one transaction; what is None stays as it is. The queue is known from then on.

        Args:
            queue: its name.
            paused: while it is, nothing is assigned; pausing withdraws what is assigned, uncharged.
            limits: they replace the earlier ones, and hold for what is pushed from now on. A push, or a cron tick,
                that would leave more than max_depth jobs delayed and ready is refused whole; what comes back (retries,
                releases, an operator's retry) never is. The aging counts for ranks that are made from now on. Pushes
                within transactions of their callers don't wait for each other: together they may go beyond max_depth.

        Raises:
            InvalidArgument: Raised for limits out of their ranges; nothing was changed.
        """
        ...


class QueueSettings(QueueStore, Protocol):
    """Each setting by itself."""

    def set_paused(self, queue: str, *, paused: bool) -> None:
        """Pause or resume a queue, as `set_queue` does."""
        self.set_queue(queue, paused=paused)

    def set_limits(self, queue: str, limits: QueueLimits) -> None:
        """Replace a queue's limits, as `set_queue` does."""
        self.set_queue(queue, limits=limits)
