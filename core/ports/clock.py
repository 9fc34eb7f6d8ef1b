"""The interfaces of clocks and notification subscriptions."""

from __future__ import annotations

from typing import Protocol


class Clock(Protocol):
    """Two clocks, both readable without I/O."""

    def boot_s(self) -> float:
        """Return monotonic seconds since boot, including suspension. Use this for leases and timeouts."""
        ...

    def wall_s(self) -> float:
        """Return wall-clock seconds since 1970. This may jump, so use it for display and never for decisions."""
        ...


class Subscription(Protocol):
    """A subscription to a store's or cluster's notifications."""

    def close(self) -> None:
        """End the subscription. Idempotent."""
        ...
