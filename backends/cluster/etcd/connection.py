"""One HTTP/2 connection that carries gRPC calls, one at a time, in the caller's thread.

grpcio's own channels are not used: a child that is forked during one of their calls crashes or hangs in its first.
"""

from __future__ import annotations

import logging
import math
import struct
import threading
import time
from collections import deque
from ssl import SSLWantReadError
from typing import TYPE_CHECKING, Final, override
from urllib.parse import unquote_to_bytes

import grpc  # type: ignore[import-untyped]  # the package has no types
from h2 import events
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import H2Error
from h2.settings import SettingCodes

from callboard.backends.greenlets import has_green_sockets
from callboard.backends.locks import new_lock
from callboard.backends.sockets import shut_down
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator, Sequence

    from hyperframe.frame import Frame, GoAwayFrame

ANSWER_MAX_BYTES: Final = 32 << 20
PING_S: Final = 10.0
"""The silence after which a server is asked whether it still lives. etcd allows one ping in 5 s."""
_WINDOW_BYTES: Final = 4 << 20
_READ_BYTES: Final = 1 << 16
_IDLE_READS_MAX: Final = 16
_DETAILS_MAX: Final = 200
_PREFIX: Final = struct.Struct(">xI")
"""What precedes each message: a flag for compression, which no call offers, and its length."""
_STATUSES: Final[dict[bytes, str]] = {b"%d" % code.value[0]: code.name for code in grpc.StatusCode}

logging.getLogger("hpack").setLevel(logging.INFO)  # its debug lines have the headers, and so the login's token


class CallFailed(Exception):
    """Raised when a call ends with another gRPC status than OK. Its text is one printable line."""

    def __init__(self, status: str, details: str) -> None:
        """Keep the status's name, such as "UNAVAILABLE"."""
        super().__init__(f"{status} {printable(details)[:_DETAILS_MAX]}".strip())
        self.status = status


class _Protocol(H2Connection):
    MAX_CLOSED_STREAMS = 100  # the default remembers 65,536 calls, which takes megabytes
    last_stream_id = math.inf
    """The last call that the server will answer, once it has said that it retires the connection."""

    @override
    def _receive_goaway_frame(self, frame: GoAwayFrame) -> tuple[list[Frame], list[events.Event]]:
        self.last_stream_id = frame.last_stream_id  # h2 would refuse all further frames, also that call's answer
        return [], []


class Connection:
    """A connection to one server. Its methods raise OSError or H2Error if it breaks, and it is then useless."""

    def __init__(self, sock: socket.socket, timeout_s: float) -> None:
        """Take a connected socket. The server has `timeout_s` to answer a ping."""
        self.socket = sock
        self._timeout_s = timeout_s
        self._only_thread = threading.get_native_id() if has_green_sockets() else None
        self._closing = new_lock()
        self._protocol = _Protocol()
        self._events: deque[events.Event] = deque()
        self._stream_id = 0
        self._answered = False
        self._greeted = False
        self._end_s = 0.0

    def greet(self, end_s: float) -> None:
        """Exchange settings with the server, until the monotonic time `end_s`."""
        self._end_s = end_s
        self._protocol.initiate_connection()
        self._protocol.update_settings({SettingCodes.INITIAL_WINDOW_SIZE: _WINDOW_BYTES, SettingCodes.ENABLE_PUSH: 0})
        self._protocol.increment_flow_control_window(_WINDOW_BYTES)
        while not self._greeted:
            self._wait()

    def is_usable(self) -> bool:
        """Read what came while it was idle, and return True if this thread can begin a call on it."""
        if self._only_thread not in {None, threading.get_native_id()}:
            return False
        try:
            for _ in range(_IDLE_READS_MAX):
                self._read(0.0)
        except BlockingIOError, SSLWantReadError:
            return self._protocol.last_stream_id == math.inf
        except OSError, H2Error:
            return False
        return False  # no healthy server has so much to say to an idle client

    def send(self, headers: Sequence[tuple[str, str]], messages: Sequence[bytes], end_s: float, *, last: bool) -> None:
        """Begin a call that lasts until the monotonic time `end_s`. With `last`, say that no message will follow."""
        self._end_s, self._answered = end_s, False
        self._events.clear()
        self._stream_id = self._protocol.get_next_available_stream_id()
        timeout = ("grpc-timeout", f"{math.ceil(left_s(end_s) * 1_000)}m")
        self._protocol.send_headers(self._stream_id, [*headers, timeout])
        body = b"".join(_PREFIX.pack(len(message)) + message for message in messages)
        while body and not self._answered:  # a server may refuse a call before it has read it
            window = self._protocol.local_flow_control_window(self._stream_id)
            if (size := min(window, self._protocol.max_outbound_frame_size)) > 0:
                self._protocol.send_data(self._stream_id, body[:size], end_stream=last and size >= len(body))
                body = body[size:]
            else:
                self._wait()

    def messages(self) -> Iterator[bytes]:
        """Yield the call's answers as they come.

        Raises:
            CallFailed: It ended with an error, or an answer is over ANSWER_MAX_BYTES.
        """
        headers: dict[bytes, bytes] = {}
        body = bytearray()
        while True:
            while not self._events:
                self._wait()
            match self._events.popleft():
                case events.ResponseReceived(headers=more) | events.TrailersReceived(headers=more):
                    headers.update(more)
                    if (status := headers[b":status"].decode(errors="replace")) != "200":
                        raise CallFailed("UNAVAILABLE", f"the HTTP status is {status}")
                case events.DataReceived(data=data):
                    body += data
                    yield from _take_messages(body)
                case events.StreamReset(error_code=code):
                    raise CallFailed("UNAVAILABLE", f"the server reset the call with the HTTP/2 error {code}")
                case events.StreamEnded():
                    return _check_status(headers)
                case _:
                    pass

    def end_call(self) -> None:
        """Cancel the call unless both sides have ended it, so that the next can begin."""
        if self._protocol.open_outbound_streams:
            self._protocol.reset_stream(self._stream_id, ErrorCodes.CANCEL)
            self._flush(self._timeout_s)

    def abort(self) -> None:
        """Make the call of another thread fail at once."""
        with self._closing:
            shut_down(self.socket)

    def close(self) -> None:
        """Close the socket. Idempotent."""
        with self._closing:  # else `abort` could hit another socket that has got its number
            self.socket.close()

    def _wait(self) -> None:
        """Send what is ready, and wait for the server's next bytes. A long wait pings it."""
        if self._stream_id > self._protocol.last_stream_id:
            raise ConnectionError("the server ended the connection")
        wait_s = left_s(self._end_s)
        self._flush(wait_s)
        if wait_s <= PING_S + self._timeout_s:
            self._read(wait_s)
        elif not self._heard(PING_S):
            self._protocol.ping(bytes(8))
            self._flush(self._timeout_s)
            if not self._heard(self._timeout_s):
                raise ConnectionError("no answer to a ping")

    def _heard(self, wait_s: float) -> bool:
        try:
            self._read(wait_s)
        except TimeoutError:
            return False
        return True

    def _flush(self, wait_s: float) -> None:
        if data := self._protocol.data_to_send():
            self.socket.settimeout(wait_s)
            self.socket.sendall(data)

    def _read(self, wait_s: float) -> None:
        self.socket.settimeout(wait_s)
        if not (data := self.socket.recv(_READ_BYTES)):
            raise ConnectionError("the server closed the connection")
        for event in self._protocol.receive_data(data):
            if isinstance(event, events.DataReceived):
                self._protocol.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
            self._greeted |= isinstance(event, events.RemoteSettingsChanged)
            if getattr(event, "stream_id", None) == self._stream_id:
                self._answered |= isinstance(event, events.StreamEnded | events.StreamReset)
                self._events.append(event)


def left_s(end_s: float) -> float:
    """Return the seconds until a monotonic time. Raises TimeoutError if it has passed."""
    if (seconds := end_s - time.monotonic()) <= 0.0:
        raise TimeoutError("timed out")
    return seconds


def _take_messages(body: bytearray) -> Iterator[bytes]:
    """Remove and yield the whole messages that the received bytes begin with."""
    while len(body) >= _PREFIX.size:
        (size,) = _PREFIX.unpack_from(body)
        if size > ANSWER_MAX_BYTES:
            raise CallFailed("RESOURCE_EXHAUSTED", f"an answer is larger than max ({size} vs. {ANSWER_MAX_BYTES})")
        if len(body) < (end := _PREFIX.size + size):
            return
        message = bytes(body[_PREFIX.size : end])
        del body[:end]
        yield message


def _check_status(headers: dict[bytes, bytes]) -> None:
    if (status := _STATUSES.get(headers.get(b"grpc-status", b""))) is None:
        raise CallFailed("INTERNAL", "the answer has no gRPC status")
    if status != "OK":
        raise CallFailed(status, unquote_to_bytes(headers.get(b"grpc-message", b"")).decode(errors="replace"))
