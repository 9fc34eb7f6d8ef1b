"""Frames with file descriptors, between a node and its fork server."""

from __future__ import annotations

import array
import os
import socket
from collections import deque
from typing import Any, Final

from callboard.backends.executors.wire import READ_BYTES, FrameReader, frame
from callboard.core.errors import CodecError

_FDS_MAX: Final = 8


class FdChannel:
    """A stream socket on which frames travel with file descriptors."""

    def __init__(self, sock: socket.socket) -> None:
        """Take over a connected Unix stream socket, blocking."""
        self.sock = sock
        self.fds: deque[int] = deque()
        self._reader = FrameReader()

    def send(self, *parts: object, fds: tuple[int, ...] = ()) -> None:
        """Send a frame whole; the descriptors arrive with its first byte. Raises OSError when the peer is gone."""
        data = memoryview(frame(*parts))
        ancillary = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        sent = self.sock.sendmsg([data], ancillary)
        if sent < len(data):
            self.sock.sendall(data[sent:])

    def receive(self, flags: int = 0) -> list[list[Any]] | None:
        """Return the received frames, or None if the peer is gone. Descriptors are appended to `fds`.

        Raises:
            BlockingIOError: With MSG_DONTWAIT, nothing has arrived.
            CodecError: The peer sent an invalid frame.
        """
        space = socket.CMSG_SPACE(_FDS_MAX * array.array("i").itemsize)
        try:
            data, ancillary, _, _ = self.sock.recvmsg(READ_BYTES, space, flags)
        except ConnectionResetError:
            return None
        for level, kind, content in ancillary:
            if level == socket.SOL_SOCKET and kind == socket.SCM_RIGHTS:
                fds = array.array("i")
                fds.frombytes(content[: len(content) - len(content) % fds.itemsize])
                for fd in fds:
                    os.set_inheritable(fd, False)  # noqa: FBT003 - the system's function takes it so
                self.fds.extend(fds)
        return self._reader.feed(data) if data else None

    def arrived(self) -> list[list[Any]] | None:
        """Return the frames available without blocking, or None if the peer is gone or sent invalid data."""
        try:
            return self.receive(socket.MSG_DONTWAIT)
        except BlockingIOError:
            return []
        except OSError, CodecError:
            return None
