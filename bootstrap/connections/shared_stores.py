"""The stores that this process has open. All queues with one address share one."""

from __future__ import annotations

import os
import threading
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.clock import SystemClock
from callboard.backends.forks import ProcessLock
from callboard.backends.greenlets import yield_until
from callboard.config.local_defaults import cluster_beside
from callboard.config.password_function import find_password_function
from callboard.config.stores import MEMORY_MAX_JOBS, open_store
from callboard.core.errors import QueueError
from callboard.queue import Queue
from callboard.queue.redirects import LazyStore, redirect
from callboard.queue.unnamed_store import PushGuard, guarded

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.control.broadcast_client import BroadcastClient
    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore

_FORKS: Final = 0
"""In place of a pid: the store belongs to whichever fork of this process asks for it."""


class SharedStore:
    """The store at one address, with its two queues.

    Attributes:
        users: The times that it was asked for, minus the `with` blocks that have ended.
        queue: The queue for callers that gave the address.
        default_queue: The queue for callers that gave none. Tests redirect it, and `guard` checks its pushes.
    """

    def __init__(self, stores: SharedStores, url: str, max_jobs: int) -> None:
        """Make the queues, without opening the store."""
        self.url, self.max_jobs = url, max_jobs
        self.store = LazyStore(partial(stores.open, self))
        self.guard = PushGuard(url, self.store)
        self.users = 0
        self.broadcasts: BroadcastClient | None = None
        new_queue = partial(
            Queue,
            self.store,
            url,
            forget=lambda _: stores.forget(self),
            order=lambda store, _, command: stores.run_command(self, store, command),
            release=lambda _: stores.release(self),
        )
        self.queue = new_queue()
        self.default_queue = guarded(redirect(new_queue(), stores.find_test_queue), self.guard)


@dataclass
class _Opening:
    """A store that is being opened. Other callers wait for the same outcome."""

    ended: threading.Event = field(default_factory=threading.Event)
    error: QueueError | None = None


class SharedStores:
    """A cache of stores by process and address."""

    def __init__(self, find_test_queue: Callable[[], Queue | None]) -> None:
        """Take the function by which default queues find a test's queue."""
        self.find_test_queue = find_test_queue
        self._lock = ProcessLock()  # never held while waiting for a store
        self._shared: dict[tuple[int, str], SharedStore] = {}
        self._openings: dict[SharedStore, _Opening] = {}
        self._wrap: Callable[[JobStore], JobStore] | None = None

    def use(self, url: str, max_jobs: int = MEMORY_MAX_JOBS, *, opens: bool = True) -> SharedStore:
        """Count a user of a store, and return it. Raises as `open_store`.

        Args:
            url: The address, from `canonical_url`.
            max_jobs: The capacity of a memory store that this call creates.
            opens: If False, the store is opened only when a queue needs it.
        """
        key = os.getpid(), url
        with self._lock():
            if key not in self._shared:
                inherited = self._shared.pop((_FORKS, url), None)
                self._shared[key] = inherited or SharedStore(self, url, max_jobs)
            shared = self._shared[key]
            shared.users += 1
        if opens:
            try:
                shared.store.get()
            except BaseException:
                self.release(shared)
                raise
        return shared

    def open(self, shared: SharedStore) -> JobStore:
        """Open a store, or wait for the caller that is doing so. Raises as `open_store`."""
        find_password_function(shared.url)  # before the opening begins: its module may connect when it is imported
        opening = _Opening()
        while True:
            with self._lock():
                if shared.store.opened is not None:
                    return shared.store.opened
                first = self._openings.setdefault(shared, opening)
            if first is opening:
                break
            yield_until(first.ended.is_set)
            first.ended.wait()
            if first.error is not None:
                raise first.error
        try:
            store = open_store(shared.url, SystemClock(), max_jobs=shared.max_jobs, goes_on=True)
            shared.store.opened = store if self._wrap is None else self._wrap(store)
        except QueueError as error:
            opening.error = error
            raise
        finally:
            with self._lock():
                self._openings.pop(shared, None)
            opening.ended.set()
        return shared.store.opened

    def release(self, shared: SharedStore) -> bool:
        """Count a user less. If it was the last, drop the store from the cache and return True."""
        with self._lock():
            shared.users -= 1
            return shared.users == 0 and self._drop(shared)

    def forget(self, shared: SharedStore) -> None:
        """Drop a closing store from the cache, so that its address is opened again."""
        with self._lock():
            self._drop(shared)
            broadcasts, shared.broadcasts = shared.broadcasts, None
        if broadcasts is not None:
            broadcasts.close()

    def _drop(self, shared: SharedStore) -> bool:
        """Remove a store from the cache, and return whether it was there. Call with the lock held."""
        keys = [key for key, other in self._shared.items() if other is shared]
        for key in keys:
            del self._shared[key]
        return bool(keys)

    def run_command(self, shared: SharedStore, store: JobStore, command: Message) -> Done:
        """Run an admin command. Nodes without a reachable socket are notified through the cluster backend."""
        from callboard.control.commands import AdminCommands, broadcasts_to  # noqa: PLC0415 - producers need neither

        def broadcasts() -> BroadcastClient:
            with self._lock():
                if shared.broadcasts is None:
                    shared.broadcasts = broadcasts_to(cluster_beside(shared.url, None), shared.url)
                return shared.broadcasts

        return AdminCommands(lambda: store, broadcasts).give(command)

    def in_use(self) -> list[SharedStore]:
        """Return this process's stores, without those of a fork's parent."""
        return [shared for (pid, _), shared in self._shared.copy().items() if pid == os.getpid()]

    def close(self) -> None:
        """Close this process's stores."""
        for shared in self.in_use():
            shared.queue.close()

    def close_at_exit(self) -> None:
        """Close this process's stores. A later exit handler that uses one of their queues opens it again."""
        for shared in self.in_use():
            shared.queue.close()
            shared.store.opened = None

    def leave_to_forks(self, url: str) -> None:
        """Open a store that each fork of this process takes as its own. Raises as `open_store`."""
        self.use(url)
        with self._lock():
            self._shared[_FORKS, url] = self._shared.pop((os.getpid(), url))

    def reset_after_fork(self) -> None:
        """Forget pending openings: their threads exist only in the parent."""
        self._openings.clear()

    @contextmanager
    def wrapped_by(self, wrap: Callable[[JobStore], JobStore]) -> Generator[None]:
        """Open stores anew within the block, and wrap each. They are closed at its end."""
        with self._lock():
            before, self._shared, self._wrap = self._shared, {}, wrap
        try:
            yield
        finally:
            self._wrap = None
            self.close()
            with self._lock():
                self._shared = before
