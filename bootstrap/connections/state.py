"""The rule by which a process finds its store, and the state behind it."""

from __future__ import annotations

import atexit
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.forks import call_in_children
from callboard.backends.job_secrets import variable
from callboard.config.addresses import DEFAULT_STORE, NODE_STORE, Unnamed, canonical_url, service_of
from callboard.config.local_defaults import named_store
from callboard.connections.shared_stores import SharedStores
from callboard.core.errors import InvalidArgument
from callboard.fakes.current_queue import queue_of_job

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.queue import Queue


class Framework(NamedTuple):
    """What a framework's settings add to the default queue.

    Attributes:
        address: Returns its store's address, without connecting. CALLBOARD_STORE overrides the settings.
        wrap: Returns the framework's own kind of queue for a plain one.
        test_queue: Returns the queue for the framework's tests while they run, else None.
        variables: Returns its settings as variables, for a node that has imported it.
    """

    address: Callable[[], str]
    wrap: Callable[[Queue], Queue]
    test_queue: Callable[[], Queue | None]
    variables: Callable[[], dict[str, str]]


class Connections:
    """A process's open stores, and what it was told about its default one.

    Attributes:
        configured: The address that was given to `configure`.
        framework: The framework that has registered itself.
        pinned: The address that `pin_address` has found.
        test_queue: The queue that `callboard.testing` has made the default.
    """

    def __init__(self) -> None:
        """Start with nothing named or open."""
        self.configured: str | None = None
        self.framework: Framework | None = None
        self.pinned: str | None = None
        self.test_queue: Queue | None = None
        self.stores = SharedStores(self.queue_of_test)

    def address(self) -> str:
        """Return the default store's address, without connecting. It is an `Unnamed` if nothing names a store.

        The first of these counts: `configure`, the node that runs this job, CALLBOARD_STORE, a framework's settings,
        the settings file. Nodes and commands that import an app take its answer (`app_store.py`).

        Raises:
            UsageError: A variable or a setting is invalid.
        """
        if self.configured is not None:
            return canonical_url(self.configured)
        if url := node_store():
            return canonical_url(url)
        if self.framework is not None:
            return self.framework.address()
        if self.pinned is not None:
            return self.pinned
        if url := named_store():
            return canonical_url(url)
        return Unnamed(canonical_url(DEFAULT_STORE))

    def source(self) -> object:
        """Return a value that changes when a program, framework or node sets another default; None if none has."""
        return self.configured if self.configured is not None else self.framework or variable(NODE_STORE) or None

    def pin_address(self) -> None:
        """Keep the default store when this process or its forks change their folder. Raises UsageError."""
        if self.source() is None:
            self.pinned = self.address()

    def queue_of_test(self) -> Queue | None:
        """Return the queue that replaces the default one in a test, or None outside of tests."""
        found = queue_of_job(self.test_queue)
        if found is None and self.configured is None and self.framework is not None:
            return self.framework.test_queue()
        return found

    def default_queue_at(self, address: str) -> Queue:
        """Return the queue for a caller that gave no address. An `Unnamed` store is opened only when it is needed."""
        is_named = not isinstance(address, Unnamed)
        shared = self.stores.use(str(address), opens=is_named)
        if is_named:
            shared.guard.is_lifted = True
        return shared.default_queue


def node_store() -> str:
    """Return the store address of the node whose jobs this process runs, or "". Raises InvalidArgument."""
    url = variable(NODE_STORE)
    if url and service_of(url, "store") == "memory":
        raise InvalidArgument(
            "this job's node keeps its jobs in the memory of its own process, where no job can push: "
            "start it with a store, or name another one with callboard.configure(address)"
        )
    return url


process: Final = Connections()
call_in_children(process.stores.reset_after_fork)
atexit.register(process.stores.close_at_exit)  # drivers fail if that is left to garbage collection during shutdown
