"""The implementation shared by Linux and macOS."""

from __future__ import annotations

import mmap
import os
import resource
import select
import socket
import sys
from contextlib import contextmanager, suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final

assert sys.platform != "win32"  # noqa: S101 - for type checkers

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Generator, Iterator, Sequence
    from pathlib import Path

    from callboard.backends.system.common import Source

OWN_GROUP: Final[dict[str, Any]] = {"process_group": 0}
OWN_SESSION: Final[dict[str, Any]] = {"start_new_session": True}
DONT_WAIT: Final = socket.MSG_DONTWAIT
PARENT_POLL_S: Final = 1.0
"""The interval for checking that the parent is alive, if no descriptor signals its exit."""

_FILES_ENOUGH: Final = (65_536, 10_240)
"""Open-file limits to try: enough for 13,000 worker processes, then the maximum of an older macOS.

Some systems allow a billion, but old programs close every possible descriptor when they start.
"""
_READ_BYTES: Final = 64 << 10


def machine_memory() -> int:
    """Return the physical memory in bytes."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def has_process(pid: int) -> bool:
    """Return True if a process of any user has this pid, including a zombie."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # another user's
        pass
    return True


def children_usage() -> object:
    """Return a value that changes whenever this process collects the exit status of a child."""
    return resource.getrusage(resource.RUSAGE_CHILDREN)


def may_have_children() -> bool:
    """Return False if this process is known to have no child, not even one whose exit status is still to collect."""
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


def signal_self(number: int) -> None:
    """Send this process a signal as if from outside. Any thread may call this."""
    os.kill(os.getpid(), number)


@contextmanager
def outlast_console() -> Generator[None]:
    """Do nothing: a closing terminal sends SIGHUP and does not wait."""
    yield


@cache
def raise_file_limit() -> int:
    """Raise this process's open-file limit once, and return the previous limit.

    Worker processes get the previous limit, as jobs may call select(), which fails on descriptors from 1,024 on.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for enough in _FILES_ENOUGH:
        wanted = enough if hard == resource.RLIM_INFINITY else min(enough, hard)
        if soft == resource.RLIM_INFINITY or soft >= wanted:
            break
        with suppress(ValueError):  # the hard limit is beyond what the system has come to allow
            resource.setrlimit(resource.RLIMIT_NOFILE, (wanted, hard))
            break
    return soft


def user_id() -> int:
    """Return the effective user id, which owns our files and sockets."""
    return os.geteuid()


def user_name(number: int) -> str:
    """Return the name for a user id, or the id as text if it has none."""
    import pwd  # noqa: PLC0415 - for one command

    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


@contextmanager
def locked_folder(folder: Path) -> Generator[None]:
    """Hold an exclusive inter-process lock on a folder. Raises OSError."""
    import fcntl  # noqa: PLC0415 - only needed for nodes

    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def unnamed_file(name: str) -> int:
    """Return the descriptor of an empty, unlinked file on disk."""
    import tempfile  # noqa: PLC0415 - few need it

    fd, path = tempfile.mkstemp(prefix=f"{name}-")
    os.unlink(path)  # noqa: PTH108 - the descriptor is all that is wanted
    return fd


def map_memory(place: int | str, size: int) -> mmap.mmap:
    """Map what `new_memory` made; its descriptor may be closed afterwards."""
    return mmap.mmap(int(place), size)


def never_block(pipe: int) -> None:
    """Have reads of a pipe raise BlockingIOError where nothing has come."""
    os.set_blocking(pipe, False)


def send_parts(sock: socket.socket, parts: Sequence[bytes | memoryview]) -> int:
    """Send as much of the buffers as fits now, and return the number of bytes. Raises OSError."""
    return sock.sendmsg(parts)


def readable(within_s: float | None, *descriptors: int) -> set[int]:
    """Wait until one of these sockets can be read, or has ended, and return those that can."""
    if not hasattr(select, "poll"):  # eventlet removes it
        return set(select.select(descriptors, (), (), within_s and max(0.0, within_s))[0])
    poll = select.poll()  # `select.select` refuses numbers from 1,024 on
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    ready = poll.poll(within_s and max(0.0, within_s) * 1_000)
    return {descriptor for descriptor, _ in ready} if ready else set()


def waiting_for(*sources: Source) -> Callable[[], Collection[int]]:
    """Return a function that waits until some sources are readable and returns their descriptors."""
    poll = select.poll()
    for source in sources:
        poll.register(source.fileno(), select.POLLIN)
    return lambda: dict(poll.poll())


def input_of(parent: int, *its_end: int) -> Iterator[bytes]:
    """Yield standard input until it ends or the parent exits. A fork of the parent may hold the pipe open.

    Args:
        parent: The parent's pid.
        its_end: A descriptor that can be read once it has ended, where there is one.
    """
    while True:
        ready = readable(None if its_end else PARENT_POLL_S, 0, *its_end)
        if 0 in ready and (data := os.read(0, _READ_BYTES)):
            yield data
        elif ready or os.getppid() != parent:
            return


def is_console(fd: int) -> bool:
    """Return False: terminals accept UTF-8, as files do."""
    del fd
    return False


def show_colours() -> None:
    """Do nothing: terminals support colour codes."""


def reader_left(error: OSError) -> bool:
    """Return True if a write failed because the pipe's reader has gone."""
    return isinstance(error, BrokenPipeError)
