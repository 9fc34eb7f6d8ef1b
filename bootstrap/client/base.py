"""The store and the cluster backend that a `Client` uses."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from callboard.config.local_defaults import checked_addresses, named_cluster
from callboard.connections import connect
from callboard.connections.state import process
from callboard.control.broadcast_client import BroadcastClient

if TYPE_CHECKING:
    from callboard.backends.forks import ProcessLock
    from callboard.core.cluster.envelope import ClusterKeys
    from callboard.core.ports import JobStore
    from callboard.queue import Queue


@dataclass(slots=True, repr=False)
class Target:
    """A client's store and cluster backend. `source` is the `Connections.source` that an unnamed store came from."""

    url: str
    cluster: str | None
    broadcasts: BroadcastClient
    source: object
    queue: Queue | None = None


class ClientBase:
    """A client's addresses and connections."""

    _given: tuple[str, str | None]
    _initial: tuple[str, str | None]
    _keys: ClusterKeys
    _follows_default: bool
    _is_unnamed: bool
    _to_nobody: BroadcastClient
    _lock: ProcessLock
    _resolved: Target | None

    def _resolve(self, source: object) -> Target:
        url, cluster = self._given
        if self._follows_default:
            url = process.address()
            _, cluster = checked_addresses(url, cluster or named_cluster(url) or None)
        return Target(url, cluster, BroadcastClient(cluster or url, self._keys, url), source)

    @property
    def _target(self) -> Target:
        """The current addresses: a module may create its client before the program calls `configure`."""
        source = process.source() if self._follows_default else None
        with self._lock():
            if self._resolved is None or self._resolved.source != source:
                if self._resolved is not None:
                    self._resolved.broadcasts.close()
                self._resolved = self._resolve(source)
            return self._resolved

    @property
    def url(self) -> str:
        """The store's address."""
        return str(self._target.url)  # a plain string: whoever passes it on has named that store

    @url.setter
    def url(self, url: str) -> None:
        self._given, self._follows_default = (url, self._given[1]), False
        self._forget_target()

    @url.deleter
    def url(self) -> None:  # `mock.patch.object` undoes its assignment by deleting
        self._given, self._follows_default = (self._initial[0], self._given[1]), self._is_unnamed
        self._forget_target()

    @property
    def cluster(self) -> str | None:
        """The cluster backend's address, or None if it is the store's own database."""
        return self._target.cluster

    @cluster.setter
    def cluster(self, cluster: str | None) -> None:
        self._given = self._given[0], cluster
        self._forget_target()

    @cluster.deleter
    def cluster(self) -> None:
        self.cluster = self._initial[1]

    def _forget_target(self) -> None:
        with self._lock():
            target, self._resolved = self._resolved, None
        if target is not None:
            target.broadcasts.close()

    @property
    def _tested(self) -> Queue | None:
        """The test's queue, if it replaces this client's store. Not cached: modules create clients at import."""
        return process.queue_of_test() if self._follows_default else None

    @property
    def _broadcasts(self) -> BroadcastClient:
        return self._target.broadcasts if self._tested is None else self._to_nobody

    @property
    def queue(self) -> Queue:
        """The default queue of this store. Raises StoreUnavailable."""
        if (tested := self._tested) is not None:
            return tested
        target = self._target
        if (queue := target.queue) is None:
            queue = target.queue = (process.default_queue_at if self._follows_default else connect)(target.url)
        return queue

    @property
    def store(self) -> JobStore:
        """The store, for reads and writes that need no node. Raises StoreUnavailable."""
        return self.queue.store
