"""Functions that open a queue by address, by driver name or by default."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.job_secrets import environment, variable
from callboard.config.addresses import NODE_SOCKET, Unnamed, canonical_url
from callboard.config.drivers import check_driver, database_address, memory_max_jobs, queue_name, redis_address
from callboard.config.stores import MEMORY_MAX_JOBS, import_store
from callboard.connections.state import node_store, process
from callboard.core.errors import InvalidArgument, QueueError
from callboard.fakes.current_queue import queue_of_job

if TYPE_CHECKING:
    from callboard.queue import Queue

_NO_ADDRESS: Final = Unnamed()
"""A sentinel distinct from None and "", so that an unset variable can't silently select another store."""


def connect(url: str = _NO_ADDRESS, *, queue: str = "", max_jobs: int | None = None) -> Queue:
    """Open a queue by its store's address, or return the default queue.

    Calls with the same address share their connections. The end of a `with` or `async with` block closes them, unless
    another caller still uses them. In a job run by `callboard.testing`, the default store's address gives the queue
    that the job came from. A queue that was opened without an address uses a test's queue while there is one.

    Args:
        url: The store's address, such as `sqlite:///jobs.db`, `redis://localhost` or `memory://`. A relative path
            starts at the working directory. Omit it for the default queue, which `function.push` uses.
        queue: The queue for jobs that name none. If given, `stats` covers only this queue.
        max_jobs: The capacity of a memory store that this call creates. Defaults to 1,000.

    Returns:
        A thread-safe `Queue`.

    Raises:
        UnknownOption: The address is not that of a supported store.
        InvalidArgument: `max_jobs` is given without an address.
        StoreUnavailable: The store can't be reached.

    Example:
        >>> with callboard.connect("memory://shop") as queue:
        ...     queue.push(send_receipt.bind(17), id="receipt:17")
        'receipt:17'
    """
    if url is _NO_ADDRESS:
        if max_jobs is not None:
            raise InvalidArgument('max_jobs is for a memory store: name it, as in connect("memory://", max_jobs=...)')
        return _named(default_queue(), queue)
    full = canonical_url(url or "")  # None, from an unset variable, is reported as an empty address
    if (of_job := queue_of_job(None)) is not None and _is_default(full):
        return _named(of_job, queue)
    return _named(process.stores.use(full, MEMORY_MAX_JOBS if max_jobs is None else max_jobs).queue, queue)


def _is_default(url: str) -> bool:
    try:
        return url == process.address()
    except QueueError:  # an invalid default is no reason to refuse another store
        return False


def _named(queue: Queue, name: str | None) -> Queue:
    return queue.named(name) if name else queue


def configure(url: str) -> Queue:
    """Set the process's default queue, which `function.push` and `connect()` use. Raises as `connect`.

    The address becomes the default even if this raises: later pushes try it again and never go elsewhere.

    Args:
        url: The store's address, as for `connect`.

    Returns:
        The queue at that address.
    """
    process.configured = url or ""
    process.configured = canonical_url(process.configured)
    return connect(process.configured)


def default_queue() -> Queue:
    """Return the queue that `function.push` uses: a test's, else that of the default store. Raises as `connect`."""
    if (in_test := process.queue_of_test()) is not None:
        return in_test
    queue = process.default_queue_at(process.address())
    if process.source() is None:
        return _named(queue, queue_name("database"))
    if process.configured is None and process.framework is not None:
        return process.framework.wrap(queue)
    return queue


def driver(name: str = "default", *, queue: str | None = None) -> Queue:
    """Open a queue by driver name, configured by the `QUEUE_*` environment variables (see docs/reference/settings.md).

    Args:
        name: "memory", "database" or "redis"; or "default", for the queue of `connect()`.
        queue: The queue for jobs that name none.

    Returns:
        A `Queue`, as from `connect`. Unless its driver is "memory", it uses a test's queue while there is one.

    Raises:
        UnknownOption: No driver has this name.
        InvalidArgument: A variable has an invalid value.
        StoreUnavailable: The store can't be reached.
    """
    check_driver(name)
    if name == "default":
        return _named(default_queue(), queue)
    if name == "memory":
        return _named(connect("memory://", max_jobs=memory_max_jobs()), queue)
    found = process.queue_of_test()
    if found is None:
        address = canonical_url(redis_address(environment())) if name == "redis" else database_address(process.address)
        found = process.default_queue_at(address)
    return _named(found, queue or queue_name(name))


def open_for_forks() -> None:
    """Open the node's store in its fork server, so that worker processes share the memory that this takes."""
    if variable(NODE_SOCKET):
        with suppress(QueueError):  # each job that needs the store gets this error
            process.stores.leave_to_forks(canonical_url(node_store()))


def import_default_store() -> None:
    """Import the default store's code and driver, without connecting."""
    with suppress(QueueError, ImportError):  # opening the store reports these, with their remedy
        import_store(process.address())
