"""Portable helpers, and the fallbacks of macOS and Windows for features of Linux."""

from __future__ import annotations

import os
import socket
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager

READ_BYTES: Final = 64 << 10


class Source(Protocol):
    """A socket, or a waker."""

    def fileno(self) -> int:
        """Return its descriptor."""
        ...


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets without send delay. On Windows they use TCP, which would hold small writes."""
    ends = socket.socketpair()
    for end in ends:
        if end.family in {socket.AF_INET, socket.AF_INET6}:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return ends


class WakeSignal:
    """A wake-up signal over a socket pair. Its methods never block, and may raise OSError."""

    def __init__(self) -> None:
        self._receiver, self._sender = socket_pair()
        self._receiver.settimeout(0)
        self._sender.settimeout(0)
        self.fd = self._receiver.fileno()

    def notify(self) -> None:
        """Make `fd` readable."""
        self._sender.send(b"!")

    def clear(self) -> None:
        """Clear the signal."""
        self._receiver.recv(READ_BYTES)

    def close(self) -> None:
        """Close both."""
        self._receiver.close()
        self._sender.close()


def take_input() -> int:
    """Move standard input to a new descriptor, and leave descriptor 0 empty.

    On Windows libraries look at descriptor 0 when they are loaded, and would wait for a thread that reads it.
    """
    taken = os.dup(0)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    return taken


def chunks(fd: int) -> Iterator[bytes]:
    """Yield data from a pipe until it ends or breaks."""
    with suppress(OSError):
        while data := os.read(fd, READ_BYTES):
            yield data


def stored_spelling(path: str) -> str:
    """Return a real path as it is spelt on disk, for file systems that ignore case or Unicode normalisation.

    No file is opened, as closing a SQLite file would release this process's locks on it. Missing parts are unchanged.
    """
    folder, name = os.path.split(path)
    if not name:
        return path
    folder = stored_spelling(folder)
    whole = os.path.join(folder, name)  # noqa: PTH118 - strings, as SQLite and sockets take them
    with suppress(OSError):
        names = os.listdir(folder)  # noqa: PTH208 - as above
        if name not in names:
            meant = os.lstat(whole)
            for other in names:
                found = os.path.join(folder, other)  # noqa: PTH118 - as above
                if _folded(other) == _folded(name) and os.path.samestat(os.lstat(found), meant):
                    return found
    return whole


def _folded(name: str) -> str:
    import unicodedata  # noqa: PLC0415 - only for a name that is spelt otherwise

    return unicodedata.normalize("NFD", name).casefold()


def process_space() -> list[str] | None:
    """Return no namespaces: pids are scoped only by the machine and its boot."""
    return []


def is_container() -> bool:
    """Return False: only Linux gives a container pids of its own."""
    return False


def process_usage(pid: int) -> tuple[int | None, int | None]:
    """Return no CPU time and no peak memory: only Linux can count a peak for each run."""
    del pid
    return None, None


def proportional_bytes(pid: int) -> int:
    """Return 0: only Linux divides shared pages among their processes."""
    del pid
    return 0


def usable_cores() -> float:
    """Return the number of the machine's cores."""
    return float(os.cpu_count() or 1)


def reset_peak_memory() -> None:
    """Do nothing: see `process_usage`."""


def limit_reservations(pid: int, room_bytes: int, *, is_first: bool = False) -> None:
    """Do nothing; see `block_allocations`."""
    del pid, room_bytes, is_first


def allow_thread_stack() -> None:
    """Do nothing: reservations have no limit here."""


def unlimited_reservations() -> AbstractContextManager[None]:
    """Return a block that does nothing: reservations have no limit here."""
    return nullcontext()


def block_allocations(pid: int) -> Callable[[], None] | None:
    """Return None: macOS can't make a process's allocations fail, and on Windows its job object does that."""
    del pid
    return None


def global_barrier() -> tuple[Callable[[], object], Callable[[], int]] | None:
    """Return None: only Linux has a cross-process memory barrier."""
    return None


def limit_malloc_arenas() -> None:
    """Do nothing: only glibc has such arenas."""


def trim_heap() -> None:
    """Do nothing: only glibc has to be asked."""


def true_path(path: str) -> str:
    """Return a file's canonical path and spelling."""
    return stored_spelling(os.path.realpath(path))
