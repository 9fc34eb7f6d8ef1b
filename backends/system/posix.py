"""What Linux and macOS have in common."""

from __future__ import annotations

import mmap
import os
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
PARENT_LOOK_S: Final = 1.0
"""Where no descriptor tells of a parent's end, a process looks so often whether it still has that parent."""

_FILES_ENOUGH: Final = (65_536, 10_240)
"""For 13,000 children, and what an older macOS allows. Some systems allow a thousand million, and old programs close
each number before they start."""
_READ_BYTES: Final = 64 << 10


def machine_memory() -> int:
    """Bytes."""
    return os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")


def has_process(pid: int) -> bool:
    """Whether a process has this pid, of any user; one that has ended has it until its parent asks."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # another user's
        pass
    return True


def signal_self(number: int) -> None:
    """As if it had come from outside; from any thread."""
    os.kill(os.getpid(), number)


@contextmanager
def outlast_console() -> Generator[None]:
    """Nothing to do: a terminal that closes sends SIGHUP, and waits for nobody."""
    yield


@cache
def raise_file_limit() -> int:
    """Let this process open as many as it needs, once; returns how many it might open before.

    That is what children get again: what calls select() breaks on descriptors from 1,024 on, and jobs may.
    """
    import resource  # noqa: PLC0415 - for nodes alone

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
    """Whose files and sockets are ours."""
    return os.geteuid()


def user_name(number: int) -> str:
    """Of the user with this number; the number where nobody has it."""
    import pwd  # noqa: PLC0415 - for one command

    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


@contextmanager
def locked_folder(folder: Path) -> Generator[None]:
    """One process at a time. Raises OSError."""
    import fcntl  # noqa: PLC0415 - for nodes alone

    lock = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield
    finally:
        os.close(lock)


def unnamed_file(name: str) -> int:
    """A descriptor of an empty file on disk that has no path."""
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
    """Send pieces behind each other, as much as fits now; how many bytes. Raises OSError."""
    return sock.sendmsg(parts)


def readable(within_s: float | None, *descriptors: int) -> set[int]:
    """Wait until one of these sockets can be read, or has ended, and return those that can."""
    poll = select.poll()  # `select.select` refuses numbers from 1,024 on
    for descriptor in descriptors:
        poll.register(descriptor, select.POLLIN)
    return {descriptor for descriptor, _ in poll.poll(None if within_s is None else max(0.0, within_s) * 1_000)}


def waiting_for(*sources: Source) -> Callable[[], Collection[int]]:
    """A function that waits until some of these can be read, and returns their numbers."""
    poll = select.poll()
    for source in sources:
        poll.register(source.fileno(), select.POLLIN)
    return lambda: dict(poll.poll())


def input_of(parent: int, *its_end: int) -> Iterator[bytes]:
    """What comes on standard input until that ends, or the parent does: a fork of it may hold the pipe open.

    Args:
        parent: its pid.
        its_end: a descriptor that can be read once it has ended, where there is one.
    """
    while True:
        ready = readable(None if its_end else PARENT_LOOK_S, 0, *its_end)
        if 0 in ready and (data := os.read(0, _READ_BYTES)):
            yield data
        elif ready or os.getppid() != parent:
            return


def is_console(fd: int) -> bool:
    """False: terminals take UTF-8, as files do."""
    del fd
    return False


def show_colours() -> None:
    """Nothing to do: terminals know them."""


def reader_left(error: OSError) -> bool:
    """Whether a write failed because nobody reads the pipe any more."""
    return isinstance(error, BrokenPipeError)
