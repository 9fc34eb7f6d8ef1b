"""The contract of a cluster backend."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports.clock import Subscription
    from callboard.core.records import (
        Characteristics,
        LockToken,
        NodeInfo,
        Term,
    )


class ClusterBackend(Protocol):
    """Coordination of nodes: membership, locks, leader election and broadcast. It holds no job state."""

    @property
    def characteristics(self) -> Characteristics:
        """The backend's guarantees and limits."""
        ...

    @property
    def cluster_id(self) -> str:
        """The installation's id. It goes into the TermClaim with `characteristics.name`."""
        ...

    def register(self, info: NodeInfo, ttl_s: float) -> None:
        """Make the node a member until ttl_s after the last call; called again to stay one."""
        ...

    def unregister(self, boot_id: str) -> None:
        """End a node's membership at once. Idempotent."""
        ...

    def nodes(self) -> tuple[NodeInfo, ...]:
        """Return the current members."""
        ...

    def acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        """Acquire a lock for at most `ttl_s`, or return None if another holder has it. Never waits.

        A repeated call by the holder returns the same lock, with the same number, for `ttl_s` from now.
        """
        ...

    def release_lock(self, token: LockToken) -> bool:
        """Release exactly this lock. If it has expired or changed holder, change nothing and return False."""
        ...

    def campaign(self, owner: str, ttl_s: float) -> Term | None:
        """Try to become leader without waiting. Return None while any term is in force, even the owner's own.

        Every granted term has a new number, so one whose reply arrives late can be resigned without affecting later
        terms. `watch` signals when to try again.
        """
        ...

    def renew(self, term: Term, ttl_s: float) -> bool:
        """Extend exactly this term by `ttl_s` from now (at least the granted TTL). Return False if it has ended.

        Uses a connection of its own.
        """
        ...

    def resign(self, term: Term) -> None:
        """End exactly this term; an older one is left alone. Idempotent."""
        ...

    def leader(self) -> Term | None:
        """Return the current term, or None."""
        ...

    def watch(self, callback: Callable[[], None]) -> Subscription:
        """Call `callback` from a backend thread when leadership or membership may have changed. This is only a hint.

        It is also called once soon after subscribing, so that a change just before is not missed.
        """
        ...

    def broadcast(self, message: bytes) -> None:
        """Send to every subscriber, the sender's own too (64 KiB at most); `characteristics` says what may be lost.

        Raises:
            PayloadTooLarge: It is longer.
        """
        ...

    def subscribe(self, callback: Callable[[bytes], None]) -> Subscription:
        """Call back with each broadcast sent from now on, from a thread of the backend's own."""
        ...

    def close(self) -> None:
        """Close connections. Idempotent."""
        ...
