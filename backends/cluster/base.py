"""The base of cluster backends: argument validation, and one thread for all watchers and subscribers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from contextlib import contextmanager
from typing import TYPE_CHECKING, Literal

from callboard.core.cluster.leases import LOCK_TTL_MAX_S
from callboard.core.errors import ClusterUnavailable, StoreError, StoreUnavailable

from .checks import (
    LOCKS_MAX,
    NODES_MAX,
    info_of,
    is_lock,
    is_term,
    key_of,
    message_of,
    ttl_of,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.ports import Subscription
    from callboard.core.records import LockToken, NodeInfo, Term

    from .subscriptions import Follower


class ClusterBase(ABC):
    """Base of the classes behind `callboard.core.ports.ClusterBackend`, which says what each method does.

    A backend implements `nodes`, `leader`, `close`, and the underscored methods below, which do the work of their
    public namesakes with validated arguments.
    """

    _cluster_id: str
    """A random id, stored in the backend."""
    _follower: Follower

    @property
    def cluster_id(self) -> str:
        """The installation's id."""
        return self._cluster_id

    def register(self, info: NodeInfo, ttl_s: float) -> None:
        """Make the node a member until ttl_s after the last call."""
        self._register(info_of(info), ttl_of(ttl_s, "the membership's ttl"))

    def unregister(self, boot_id: str) -> None:
        """End a node's membership at once."""
        self._unregister(key_of(boot_id, "boot id"))

    def acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None:
        """Acquire a lock for at most ttl_s. If the holder calls again, the lock is renewed for ttl_s."""
        return self._acquire_lock(
            key_of(key), key_of(holder, "lock holder"), ttl_of(ttl_s, "the lock's ttl", LOCK_TTL_MAX_S)
        )

    def release_lock(self, token: LockToken) -> bool:
        """Release exactly this lock."""
        return is_lock(token) and self._release_lock(token)

    def campaign(self, owner: str, ttl_s: float) -> Term | None:
        """Become leader, or return None while any term is in force."""
        return self._campaign(key_of(owner, "owner"), ttl_of(ttl_s, "the term's ttl"))

    def renew(self, term: Term, ttl_s: float) -> bool:
        """Renew exactly this term."""
        ttl_of(ttl_s, "the term's ttl")
        return is_term(term) and self._renew(term, ttl_s)

    def resign(self, term: Term) -> None:
        """End exactly this term."""
        if is_term(term):
            self._resign(term)

    def broadcast(self, message: bytes) -> None:
        """Send to every subscriber."""
        self._broadcast(message_of(message))

    def watch(self, callback: Callable[[], None]) -> Subscription:
        """Call back when leadership or membership may have changed, and once soon."""
        self._listen()
        return self._follower.watch(callback)

    def subscribe(self, callback: Callable[[bytes], None]) -> Subscription:
        """Call back with each broadcast sent from now on."""
        self._listen()
        return self._follower.subscribe(callback, self._newest())

    def _listen(self) -> None:  # noqa: B027 - optional for subclasses
        """Start receiving other processes' notifications, if the backend has them. Called repeatedly."""

    @abstractmethod
    def _newest(self) -> int:
        """Return the number of the last broadcast."""

    @abstractmethod
    def _register(self, info: NodeInfo, ttl_s: float) -> None: ...

    @abstractmethod
    def _unregister(self, boot_id: str) -> None: ...

    @abstractmethod
    def _acquire_lock(self, key: str, holder: str, ttl_s: float) -> LockToken | None: ...

    @abstractmethod
    def _release_lock(self, token: LockToken) -> bool: ...

    @abstractmethod
    def _campaign(self, owner: str, ttl_s: float) -> Term | None: ...

    @abstractmethod
    def _renew(self, term: Term, ttl_s: float) -> bool: ...

    @abstractmethod
    def _resign(self, term: Term) -> None: ...

    @abstractmethod
    def _broadcast(self, message: bytes) -> None: ...


def too_many_nodes() -> ClusterUnavailable:
    """Return the error of a cluster that is full."""
    return ClusterUnavailable(f"the cluster has {NODES_MAX:,} nodes, which is its limit")


def too_many_locks() -> ClusterUnavailable:
    """Return the error for a cluster that has reached its limit of locks."""
    return ClusterUnavailable(f"{LOCKS_MAX:,} locks are held, which is the limit")


@contextmanager
def guarded(place: Literal["in", "on"] = "in") -> Generator[None]:
    """Convert store errors to cluster errors. `place` is the message's word: "in" a database, "on" a server."""
    try:
        yield
    except (StoreUnavailable, StoreError) as error:
        raise ClusterUnavailable(str(error).replace("job store", f"cluster {place}", 1), cause=error) from error
