"""Fast paths on a connection's raw socket, for reads that take several times as long in redis-py."""

from __future__ import annotations

import re
import socket
from contextlib import suppress
from typing import Any, Final

from callboard.backends.system import readable

_HEAD_BYTES: Final = 24
"""Enough for any integer reply or string length header."""
_QUICK_MAX_BYTES: Final = 1 << 16
_PIECE_BYTES: Final = 1 << 18
_MESSAGE: Final = re.compile(rb"\*3\r\n\$7\r\nmessage\r\n\$(\d{1,4})\r\n([^\r]*)\r\n\$(\d{1,5})\r\n")
_MESSAGE_MAX_BYTES: Final = 8 << 10
"""Enough for a notification that carries a job."""


def plain_socket(connection: object) -> socket.socket | None:
    """Return the raw socket, or None with TLS, whose buffering means that redis-py must do all I/O."""
    sock = getattr(connection, "_sock", None)  # it has no public name
    return sock if type(sock) is socket.socket else None


def is_silent(connection: object) -> bool:
    """Return True if neither data nor EOF has arrived. redis-py needs an exception to find that out."""
    sock = plain_socket(connection)
    return sock is not None and not readable(0.0, sock.fileno())


def shut_down(connection: object) -> None:
    """Make another thread's read fail. After `disconnect`, redis-py would reconnect to the same server."""
    if (sock := getattr(connection, "_sock", None)) is not None:
        with suppress(OSError):  # it is closed already
            socket.socket.shutdown(sock, socket.SHUT_RDWR)  # not that of TLS, which would go on in plain text


def send_large(connection: Any, packed: bytes, stall_s: float) -> None:
    """Send for as long as there is progress; the timeout of `sendall` is for all the data. Raises OSError."""
    sock: socket.socket = connection._sock  # noqa: SLF001 - it has no public name
    usual_s, view = sock.gettimeout(), memoryview(packed)
    sock.settimeout(stall_s)
    for start in range(0, len(view), _PIECE_BYTES):
        sock.sendall(view[start : start + _PIECE_BYTES])
    sock.settimeout(usual_s)


def quick_answer(sock: socket.socket) -> int | bytes | None:
    """Wait for a reply, and read it if it is an integer or a short string. Otherwise leave it and return None.

    Raises:
        OSError: The socket timed out, or the reply was cut off.
    """
    line, end, _ = sock.recv(_HEAD_BYTES, socket.MSG_PEEK).partition(b"\r\n")
    kind, digits = line[:1], line[1:]
    if end and kind == b":" and digits.removeprefix(b"-").isdigit():
        _exactly(sock, len(line) + 2)
        return int(digits)
    if end and kind == b"$" and digits.isdigit() and int(digits) <= _QUICK_MAX_BYTES:
        return _exactly(sock, len(line) + int(digits) + 4)[len(line) + 2 : -2]
    return None


def quick_message(sock: socket.socket) -> tuple[bytes, bytes] | None:
    """Read a published message's channel and payload if it is complete. Otherwise leave it and return None.

    Raises:
        OSError: The socket timed out.
    """
    data = sock.recv(_MESSAGE_MAX_BYTES, socket.MSG_PEEK)
    head = _MESSAGE.match(data)
    if head is None:
        return None
    channel_bytes, channel, payload_bytes = head.groups()
    end = head.end() + int(payload_bytes)
    if len(channel) != int(channel_bytes) or data[end : end + 2] != b"\r\n":
        return None
    _exactly(sock, end + 2)
    return channel, data[head.end() : end]


def _exactly(sock: socket.socket, size_bytes: int) -> bytes:
    data = sock.recv(size_bytes)
    while len(data) < size_bytes:
        more = sock.recv(size_bytes - len(data))
        if not more:
            raise ConnectionError("the server has closed the connection within its answer")
        data += more
    return data
