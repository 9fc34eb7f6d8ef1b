"""The table of the functions that callboard replaces, and the only code that replaces or restores them."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.interpreter.imported import imported

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable


class Patch(NamedTuple):
    """A row of `docs/reference/workers.md`. `targets` has the names of its functions, by "module" or "module:Class"."""

    purpose: str
    if_disabled: str
    targets: dict[str, tuple[str, ...]]


LASTING: Final = (
    "chroot",
    "nice",
    "setpriority",
    "setuid",
    "setgid",
    "seteuid",
    "setegid",
    "setreuid",
    "setregid",
    "setresuid",
    "setresgid",
    "setgroups",
    "initgroups",
    "unshare",
)
"""Functions of `os` whose effects may be irreversible. A process that calls one is replaced."""
PATCHES: Final = {
    "process_state": Patch(
        "Undoes a job's changes to its process, or replaces the process if they are irreversible.",
        "Later jobs inherit the changed directory, variables, signal handlers and so on.",
        {
            "os": ("chdir", "fchdir", "umask", "putenv", "unsetenv", *LASTING),
            "resource": ("setrlimit",),
            "signal": ("alarm", "setitimer", "signal"),
            "socket": ("setdefaulttimeout",),
            "locale": ("setlocale",),
            "random": ("seed",),
            "numpy.random": ("seed",),
            "asyncio": ("set_event_loop_policy",),
            "asyncio.events": ("set_event_loop_policy",),
        },
    ),
    "sleep": Patch(
        "Lets a timeout or a cancel interrupt a sleep in a slot's thread, and on Windows.",
        "Such a job sleeps to the end, unless its worker process is killed first.",
        {"time": ("sleep",)},
    ),
    "threads": Patch(
        "Passes the current job and step to the threads that a job uses.",
        "A thread needs `contextvars.copy_context().run` to know them, and a stopped step does not wait for it. "
        "Its stack counts as an allocation.",
        {
            "threading:Thread": ("start",),
            "concurrent.futures.thread:ThreadPoolExecutor": ("submit",),
            "multiprocessing.pool:ThreadPool": ("apply_async", "_map_async", "imap", "imap_unordered"),
            "anyio._backends._asyncio:AsyncIOBackend": ("run_sync_in_worker_thread",),
        },
    ),
    "process_pools": Patch(
        "Makes a stopped step wait for the work that it gave to a process pool.",
        "The step's next attempt may overlap that work.",
        {"concurrent.futures.process:ProcessPoolExecutor": ("submit",)},
    ),
    "subprocesses": Patch(
        "Records which job and step have started a program, and wait for it.",
        "A timeout may leave a program running, with no warning. In a shared process its output may miss its job. "
        "It inherits the limit on allocations.",
        {
            "subprocess:Popen": ("__init__", "wait", "communicate"),
            "asyncio.subprocess:Process": ("wait", "communicate"),
        },
    ),
    "logging": Patch(
        "Makes what a handler prints for a log record one event, with the record's level. "
        "It replaces no function, but reads the record from the stack.",
        "Each line of a record is an event of level info.",
        {},
    ),
    "async_timeouts": Patch(
        "Stores the deadline of an asyncio or AnyIO timeout around a step or a wait, on any class of event loop.",
        "Such a timeout starts again in each run, and wakes no sleeping job. Use the wait's own `timeout`.",
        {"asyncio:BaseEventLoop": ("call_at",), "uvloop:Loop": ("call_at", "call_later")},
    ),
    "async_drivers": Patch(
        "Cancels the running SQL statement of a stopped async step.",
        "The statement runs on, and keeps its locks.",
        {"aiomysql:Connection": ("query",), "aiosqlite:Connection": ("_execute",)},
    ),
}
_enabled: Final = {target: names for patch in PATCHES.values() for target, names in patch.targets.items()}
_installed: Final[dict[tuple[object, str], tuple[object, object]]] = {}
"""By owner and name: the original, which is None if it is inherited, and its replacement."""
_disabled: Final[set[str]] = set()
_users: Final[set[object]] = set()
_users_lock: Final = threading.Lock()


def configure(disabled: Iterable[str]) -> None:
    """Turn these patches off in a worker process. The others stay for its lifetime, once they are installed."""
    _users.add("process")
    _disabled.update(disabled)
    _enabled.update({target: () for name in _disabled for target in PATCHES[name].targets})


def is_disabled(name: str) -> bool:
    """Return True if this patch is turned off."""
    return name in _disabled


def install(target: str, wrap: Callable[[Any], object], *only: str, owner: object = None) -> None:
    """Wrap the table's functions of a target, or `only` some, once. Without `owner`, its module must be imported."""
    if owner is None:
        module, _, kind = target.partition(":")
        if (owner := getattr(imported(module), kind, None) if kind else imported(module)) is None:
            return
    for name in _enabled[target]:
        if (owner, name) not in _installed and (not only or name in only) and hasattr(owner, name):
            pair = (vars(owner).get(name), wrap(getattr(owner, name)))
            if _installed.setdefault((owner, name), pair) is pair:  # of two threads, one wins
                setattr(owner, name, pair[1])


def is_installed(owner: object, name: str) -> bool:
    """Return True if this function has been wrapped."""
    return (owner, name) in _installed


@contextmanager
def temporary() -> Generator[None]:
    """Restore the originals when the last such block of any thread ends."""
    with _users_lock:
        _users.add(user := object())
    try:
        yield
    finally:
        with _users_lock:
            _users.remove(user)
            while _installed and not _users:
                (owner, name), (original, replacement) = _installed.popitem()
                if vars(owner).get(name) is not replacement:
                    continue  # somebody else has replaced it since
                if original is None:
                    delattr(owner, name)
                else:
                    setattr(owner, name, original)
