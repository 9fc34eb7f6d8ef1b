"""What more than one system does the same way, by what every Python has."""

from __future__ import annotations

import os
import socket
from contextlib import suppress
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Iterator

READ_BYTES: Final = 64 << 10


class Source(Protocol):
    """A socket, or a waker."""

    def fileno(self) -> int:
        """Its descriptor."""
        ...


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Two connected sockets that send at once: on Windows they are TCP's, which would keep small writes back."""
    ends = socket.socketpair()
    for end in ends:
        if end.family in {socket.AF_INET, socket.AF_INET6}:
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return ends


class PairRinger:
    """Two sockets: one can be read once the other one has rung. Its methods raise OSError, and never block."""

    def __init__(self) -> None:
        """Nobody rang."""
        self._ear, self._bell = socket_pair()
        self._ear.settimeout(0)
        self._bell.settimeout(0)
        self.fd = self._ear.fileno()

    def ring(self) -> None:
        """Make `fd` readable."""
        self._bell.send(b"!")

    def hear(self) -> None:
        """Take the rings away."""
        self._ear.recv(READ_BYTES)

    def close(self) -> None:
        """Close both."""
        self._ear.close()
        self._bell.close()


def take_input() -> int:
    """Have standard input as a descriptor of one's own; whoever else reads it finds it empty.

    On Windows libraries look at descriptor 0 when they are loaded, and would wait for a thread that reads it.
    """
    taken = os.dup(0)
    null = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null, 0)
    os.close(null)
    return taken


def chunks(fd: int) -> Iterator[bytes]:
    """What comes from a pipe, until it ends or breaks."""
    with suppress(OSError):
        while data := os.read(fd, READ_BYTES):
            yield data


def stored_spelling(path: str) -> str:
    """A real path as its folders list it, where names have no case or several forms in Unicode.

    Nothing is opened: to close a SQLite file would end this process's locks on it. What is not there stays as it is.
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
