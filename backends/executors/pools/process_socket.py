"""The node's end of the socket to one worker process."""

from __future__ import annotations

from collections import deque
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.wire import READ_BYTES, FrameReader
from callboard.backends.system import send_parts

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from callboard.backends.executors.hosts.io_loop import IoLoop

_READS_MAX: Final = 16
_PARTS_MAX: Final = 64
"""Unsent pieces that are offered to the socket at once."""


class ProcessSocket:
    """A socket that carries frames and never blocks.

    Attributes:
        reader, writer: The I/O thread's callbacks for a readable or writable socket.
        deferred: While this is a list, writes are added to it instead of being sent.
    """

    def __init__(self, sock: socket.socket, io_loop: IoLoop) -> None:
        """Take over the socket."""
        sock.settimeout(0)
        self._sock = sock
        self._io_loop = io_loop
        self.deferred: list[bytes] | None = None
        self.reader: Callable[[], None] | None = None
        self.writer: Callable[[], None] | None = None
        self._unsent: deque[memoryview] = deque()
        self._frames = FrameReader()

    def watch(self, *, reading: bool) -> None:
        """Start or stop calling `reader`."""
        self._io_loop.watch(self._sock.fileno(), self.reader if reading else None)

    def close(self) -> None:
        """Drop the unsent data, and close the socket."""
        self._unsent.clear()
        self.watch(reading=False)
        self._sock.close()

    def write(self, data: bytes) -> None:
        """Send data, buffering what does not fit. A broken socket is ignored, as the process's exit is reported."""
        if self.deferred is not None:
            self.deferred.append(data)
            return
        if self._unsent:
            self._unsent.append(memoryview(data))
            return
        try:
            sent = self._sock.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            return
        if sent < len(data):
            self._unsent.append(memoryview(data)[sent:])
            self._io_loop.call(self._watch_writable)

    def _watch_writable(self) -> None:
        if self._unsent:
            self._io_loop.watch(self._sock.fileno(), self.reader, self.writer)

    def flush(self) -> None:
        """Send as much buffered data as fits. The rest, which may be many megabytes, is not copied."""
        unsent = self._unsent
        try:
            sent = send_parts(self._sock, list(islice(unsent, _PARTS_MAX))) if unsent else 0
        except BlockingIOError:
            return
        except OSError:
            sent = 0
            unsent.clear()
        while unsent and sent >= len(unsent[0]):
            sent -= len(unsent.popleft())
        if unsent:
            unsent[0] = unsent[0][sent:]
        else:
            self._io_loop.watch(self._sock.fileno(), self.reader)

    def read(self) -> tuple[list[list[Any]], bool]:
        """Return the received frames, and whether the worker process has closed its end. Raises CodecError."""
        frames: list[list[Any]] = []
        for _ in range(_READS_MAX):
            try:
                data = self._sock.recv(READ_BYTES)
            except BlockingIOError:
                return frames, False
            except OSError:
                return frames, True
            if not data:
                return frames, True
            frames += self._frames.feed(data)
            if len(data) < READ_BYTES:
                break
        return frames, False
