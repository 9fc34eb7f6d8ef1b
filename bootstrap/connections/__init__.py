"""Functions that open a queue by address, by driver name or by default."""

from __future__ import annotations

import atexit
import os
import threading
from contextlib import contextmanager, suppress
from copy import copy
from typing import TYPE_CHECKING

from callboard.backends.clock import SystemClock
from callboard.backends.job_secrets import environment, variable
from callboard.backends.system import at_fork
from callboard.config.addresses import NODE_SOCKET, NODE_STORE, TABLE, Unnamed, canonical_url, service_of, with_table
from callboard.config.drivers import redis_address
from callboard.config.environment_keys import DATABASE_CONNECTION, STORE_ADDRESS, address_of_environment
from callboard.config.local_defaults import cluster_beside, default_store
from callboard.config.password_function import find_password_function
from callboard.config.stores import import_store, open_store
from callboard.core.checks import did_you_mean
from callboard.core.errors import InvalidArgument, QueueError, UnknownOption
from callboard.core.text.typed import bare, bare_address
from callboard.fakes.current_queue import queue_of_job
from callboard.queue import Queue
from callboard.queue.redirects import at_own_address, own_store, redirect, without_redirect

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.control.broadcast_client import BroadcastClient
    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore

DRIVERS = ("default", "memory", "database", "redis")
_FORKS = 0
"""In place of a pid: the queue belongs to whichever fork of this process asks for it."""
_NO_ADDRESS = Unnamed()
"""A sentinel distinct from None and "", so that an unset variable can't silently select another store."""


class _Opening:
    """A store that is being opened. Other threads that ask for its address wait for the same outcome."""

    def __init__(self) -> None:
        self.ended = threading.Event()
        self.error: QueueError | None = None


_lock = threading.Lock()
"""Guards the variables below. Never held while waiting for a store."""
_open: dict[tuple[int, str], Queue] = {}
_broadcasts: dict[int, BroadcastClient] = {}
"""Keyed by the store's identity, until it is closed."""
_users: dict[int, int] = {}
"""Reference counts by the store's identity: calls of `connect`, minus the `with` blocks that have ended."""
_unnamed: dict[int, Queue] = {}
"""The queues that were opened without an address, by their store's identity."""
_addressed: dict[int, Queue] = {}
"""The queues that `connect` has returned for an address, likewise."""
_openings: dict[str, _Opening] = {}
_default: str | None = None
_pinned: dict[str, str] = {}
"""Addresses by driver name; see `pin_default_address`."""
_test_queue: Queue | None = None
_wrap_store: Callable[[JobStore], JobStore] | None = None
_of_framework: Callable[[], Queue] | None = None
_framework_tests: Callable[[], bool] = bool
_framework_address: Callable[[], str] = str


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
        found = queue_of_test() or _as_unnamed(default_queue())
    else:
        found = _as_addressed(_connect(url, {} if max_jobs is None else {"max_jobs": max_jobs}))
    return found.named(queue) if queue else found


def _connect(url: str, options: dict[str, int]) -> Queue:
    full = canonical_url(url or "")  # None, from an unset variable, is reported as an empty address
    found = queue_of_job(None)
    return found if found is not None and _is_default(full) else at_own_address(_opened(full, options))


def _as_addressed(opened: Queue) -> Queue:
    """Return a queue that no test redirects: this one, unless it was returned without an address before."""
    if opened is queue_of_job(None):
        return opened
    store_id = id(own_store(opened))
    with _lock:
        _addressed[store_id] = without_redirect(_addressed.get(store_id, opened))
        return _addressed[store_id]


def _as_unnamed(default: Queue) -> Queue:
    """Return a queue that tests redirect: this one, unless it was returned for an address before."""
    is_addressed = _addressed.get(id(own_store(default))) is default
    return _redirected_copy(default) if is_addressed else redirect(default, queue_of_test)


def _is_default(full: str) -> bool:
    """Return True if this is the address of the default store."""
    named = _default or address_of_environment(STORE_ADDRESS)
    return bool(named) and full == canonical_url(named)


def _opened(full: str, options: dict[str, int]) -> Queue:
    """Return the queue for an address. The first thread to ask opens it."""
    key = (os.getpid(), full)
    if key not in _open:
        find_password_function(full)  # before the opening begins: its module may connect when it is imported
    while True:
        with _lock:
            if (_FORKS, full) in _open:
                _open[key] = _open.pop((_FORKS, full))
            if key in _open:
                store_id = id(own_store(_open[key]))
                _users[store_id] = _users.get(store_id, 1) + 1
                return _open[key]
            pending = _openings.get(full)
            if pending is None:
                opening = _openings[full] = _Opening()
                break
        pending.ended.wait()
        if pending.error is not None:
            raise pending.error
    try:
        store = open_store(full, SystemClock(), goes_on=True, **options)
        made = Queue(
            store if _wrap_store is None else _wrap_store(store),
            full,
            forget=forget,
            order=_run_command,
            release=_release,
        )
        with _lock:
            _open[key] = made
            _users[id(made.store)] = _users.get(id(made.store), 0) + 1
    except QueueError as error:
        opening.error = error
        raise
    else:
        return made
    finally:
        with _lock:
            del _openings[full]
        opening.ended.set()


def open_for_forks() -> None:
    """Open the node's queue in its fork server, so that worker processes share the memory that this takes."""
    if variable(NODE_SOCKET):
        with suppress(QueueError):  # each job that needs the store gets this error
            url = connect(node_store()).url
            _open[_FORKS, url] = _open.pop((os.getpid(), url))


def _reset_after_fork() -> None:
    """Reset the lock and pending opens after a fork: their threads exist only in the parent."""
    global _lock  # noqa: PLW0603 - the inherited lock may never be released
    _lock = threading.Lock()
    _openings.clear()


at_fork(after_in_child=_reset_after_fork)


def _release(store: JobStore) -> bool:
    """Count the end of a `with` block. If it was the last user, drop the store from the cache and return True."""
    with _lock:
        if id(store) not in _users:  # closed within the block
            return False
        _users[id(store)] -= 1
        if _users[id(store)]:
            return False
        _drop(store)
        return True


def _drop(store: JobStore) -> None:
    """Remove a store from the cache. Call with the lock held."""
    _users.pop(id(store), None)
    _unnamed.pop(id(store), None)
    _addressed.pop(id(store), None)
    for key in [key for key, queue in _open.items() if own_store(queue) is store]:
        del _open[key]


def forget(store: JobStore) -> None:
    """Remove a closing store from the cache, so that `connect` opens its address again."""
    with _lock:
        _drop(store)
        broadcasts = _broadcasts.pop(id(store), None)
    if broadcasts is not None:
        broadcasts.close()


def _run_command(store: JobStore, url: str, command: Message) -> Done:
    """Run an admin command. Nodes without a reachable socket are notified through the cluster backend."""
    from callboard.control.commands import AdminCommands, broadcasts_to  # noqa: PLC0415 - keeps a producer's import fast

    def broadcasts() -> BroadcastClient:
        with _lock:
            if id(store) not in _broadcasts:
                _broadcasts[id(store)] = broadcasts_to(cluster_beside(url, None), url)
            return _broadcasts[id(store)]

    return AdminCommands(lambda: store, broadcasts).give(command)


@atexit.register
def _close_at_exit() -> None:
    """Close this process's stores. Drivers fail if that is left to garbage collection during interpreter shutdown."""
    for (pid, _), queue in list(_open.items()):
        if pid == os.getpid():  # a fork's parent closes its own
            queue.close()


def configure(url: str) -> Queue:
    """Set the process's default queue, which `function.push` and `connect()` use. Raises as `connect`.

    The address becomes the default even if this raises: later pushes try it again and never go elsewhere.

    Args:
        url: The store's address, as for `connect`.

    Returns:
        The queue at that address.
    """
    global _default  # noqa: PLW0603 - the process's one default, set by its program
    _default = url
    _default = canonical_url(url)
    return _connect(_default, {})


def stand_in(queue: Queue | None) -> Queue | None:
    """Override the default queue for `callboard.testing`, and return the previous override. None removes it."""
    global _test_queue
    before, _test_queue = _test_queue, queue
    return before


@contextmanager
def put_between(wrap: Callable[[JobStore], JobStore]) -> Generator[None]:
    """Wrap every store that this process connects to within the block. Used for replays."""
    global _wrap_store  # noqa: PLW0603 - process-wide, like the default queue
    with _lock:
        before, _wrap_store = dict(_open), wrap
        _open.clear()
    try:
        yield
    finally:
        _wrap_store = None
        for queue in list(_open.values()):
            queue.close()
        with _lock:
            _open.update(before)


def default_from(
    framework: Callable[[], Queue] | None, in_tests: Callable[[], bool] = bool, address: Callable[[], str] = str
) -> None:
    """Let a framework's settings supply the default queue, unless `configure` has set one.

    `in_tests` returns True while the framework's tests run, which makes its queue a test queue. `address` returns
    that of its store, without connecting.
    """
    global _of_framework, _framework_tests, _framework_address
    _of_framework, _framework_tests, _framework_address = framework, in_tests, address


def default_source() -> object:
    """Return a value that changes when a program, framework or node sets another default queue; None if none has."""
    return _default if _default is not None else _of_framework or variable(NODE_STORE) or None


def default_address() -> str:
    """Return the address of the store that `function.push` uses outside of tests, without connecting to it.

    Raises:
        UsageError: A variable or a setting is invalid.
    """
    if _default is not None:
        return canonical_url(_default)
    return canonical_url(node_store() or _framework_address() or _driver_address(_driver_name("default")))


def configured_address() -> str:
    """Return the address that `configure` has set, or ""."""
    return _default or ""


def framework_address() -> str:
    """Return the address in a framework's settings, or "". Raises UsageError."""
    return "" if _framework_tests() else _framework_address()


def connected_addresses() -> list[str]:
    """Return the addresses of this process's open stores."""
    with _lock:
        return [address for pid, address in _open if pid == os.getpid()]


def pin_default_address() -> None:
    """Keep the default store when this process or its forks change their folder. Raises UsageError."""
    if default_source() is None and (name := _driver_name("default")) != "memory":
        _pinned[name] = canonical_url(_driver_address(name))


def import_default_store() -> None:
    """Import the default store's code and driver, without connecting."""
    with suppress(QueueError, ImportError):  # opening the store reports these, with their remedy
        import_store(default_address())


def queue_of_test() -> Queue | None:
    """Return the queue that replaces the default one in a test, or None outside of tests."""
    found = queue_of_job(_test_queue)
    if found is None and _default is None and _of_framework is not None and _framework_tests():
        return _of_framework()
    return found


def default_queue() -> Queue:
    """Return the queue set by `configure`, else that of the current job's node, else this folder's default."""
    if (in_test := queue_of_job(_test_queue)) is not None:
        return in_test
    if _default is not None:
        return _connect(_default, {})
    if _of_framework is not None:
        return _of_framework()
    if url := node_store():
        return open_unnamed(url)
    return _open_driver(_driver_name("default"))


def open_unnamed(url: str) -> Queue:
    """Open a store that the environment names. The queue is not that of `connect(url)`, which no test redirects."""
    return _redirected_copy(_connect(url, {}))


def _redirected_copy(opened: Queue) -> Queue:
    store_id = id(own_store(opened))
    with _lock:
        if store_id not in _unnamed:
            _unnamed[store_id] = redirect(copy(opened), queue_of_test)
        return _unnamed[store_id]


def driver(name: str = "default", *, queue: str | None = None) -> Queue:
    """Open a queue by driver name, configured by the `QUEUE_*` environment variables (see docs/reference/settings.md).

    Args:
        name: "default", "memory", "database" or "redis". Unless a default queue is already set, "default" means
            `QUEUE_DRIVER`, or else "database", which defaults to SQLite.
        queue: The queue for jobs that name none.

    Returns:
        A `Queue`, as from `connect`. Unless its driver is "memory", it uses a test's queue while there is one.

    Raises:
        UnknownOption: No driver has this name.
        InvalidArgument: A variable has an invalid value.
        StoreUnavailable: The store can't be reached.
    """
    if name == "memory":
        found = _memory_driver()
    elif name != "default":
        found = _open_driver(_driver_name(name))
    elif (in_test := queue_of_test()) is not None:
        found = in_test
    else:
        # Never a copy, as from `connect`: after `configure(url)`, programs rely on `driver() is connect(url)`.
        found = redirect(default_queue(), queue_of_test)
    return found.named(queue) if queue else found


def _open_driver(name: str) -> Queue:
    found = queue_of_test() or open_unnamed(_driver_address(name))
    if name == "memory":
        return found
    queue = _variable("QUEUE_REDIS_QUEUE" if name == "redis" else "QUEUE_DATABASE_QUEUE")
    return found.named(queue) if queue else found


def _driver_name(name: str) -> str:
    if name == "default":
        name = _variable("QUEUE_DRIVER").lower() or "database"
        if name == "default":
            name = "database"
    if name not in DRIVERS:
        raise UnknownOption(
            f"no driver is named {name!r}{did_you_mean(name, DRIVERS)}; the drivers are "
            f"{', '.join(DRIVERS)}; for another queue use driver(queue={name!r})"
        )
    return name


def node_store() -> str:
    """Return the store address of the node whose jobs this process runs, or "". Raises InvalidArgument."""
    url = variable(NODE_STORE)
    if url and service_of(url, "store") == "memory":
        raise InvalidArgument(
            "this job's node keeps its jobs in the memory of its own process, where no job can push: "
            "start it with a store, or name another one with callboard.configure(address)"
        )
    return url


def _variable(name: str) -> str:
    return bare(variable(name))


def _memory_driver() -> Queue:
    max_jobs = _variable("QUEUE_MEMORY_MAX_JOBS") or "1000"
    if not max_jobs.isdecimal() or int(max_jobs) < 1:
        raise InvalidArgument(f"QUEUE_MEMORY_MAX_JOBS must be a whole number above 0, not {max_jobs!r}")
    return connect("memory://", max_jobs=int(max_jobs))


def _driver_address(name: str) -> str:
    if name in _pinned:
        return _pinned[name]
    if name == "memory":
        return _memory_driver().url
    if name == "redis":
        return redis_address(environment())
    url = _variable(DATABASE_CONNECTION) or "default"
    url = default_store() if url == "default" else bare_address(url)
    return with_table(url, _variable("QUEUE_DATABASE_TABLE") or TABLE)
