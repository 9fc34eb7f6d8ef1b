"""One connection to a node's control socket, with bounded buffers and deadlines."""

from __future__ import annotations

import threading
from collections import deque
from hmac import compare_digest
from typing import TYPE_CHECKING, Any, Final

from callboard.core.cluster.frames import FrameBuffer, frame
from callboard.core.errors import PayloadTooLarge, Unserialisable
from callboard.core.messages import EventLine, EventsEnd, FollowEvents, KeptSent, Message, Refused
from callboard.runtime.logs import passes, to_json

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from callboard.backends.local_sockets import SocketEndpoint
    from callboard.runtime.logs import EventLog

READ_BYTES: Final = 64 << 10
"""The size of one read."""
FRAME_READ_S: Final = 5.0
"""Timeout for a frame after its first byte, and for a new connection's first byte."""
IDLE_S: Final = 60.0
"""Idle timeout between two requests."""
ANSWER_S: Final = 30.0
"""Timeout for an actor's reply."""
WRITE_S: Final = 10.0
"""Timeout for a client that reads none of its pending output."""
LINES_MAX: Final = 2_000
"""The maximum events buffered for one follower. Further ones are counted and dropped."""
LINE_CHARS_MAX: Final = 64 << 10
"""The size limit of an event's JSON. Longer events are sent with only their main fields."""
OUT_LOW_BYTES: Final = 64 << 10
"""The size of the send buffer below which more events are encoded."""
_MAIN_FIELDS: Final = ("time", "level", "event", "actor", "node", "job")


class Follower:
    """A buffer of events, filled by any thread and drained by the control thread."""

    def __init__(self, wanted: FollowEvents, wake: Callable[[], None]) -> None:
        """Buffer the events that match `wanted`. `wake` notifies the control thread."""
        self._wanted = wanted
        self._wake = wake
        self._lock = threading.Lock()
        self._lines: deque[dict[str, Any]] = deque()
        self._lost = 0

    def __call__(self, line: dict[str, Any]) -> None:
        """Buffer one event without blocking."""
        if not passes(line, self._wanted):
            return
        with self._lock:
            first = not self._lines
            if len(self._lines) >= LINES_MAX:
                self._lost += 1
                return
            self._lines.append(line)
        if first:
            self._wake()

    def take(self) -> tuple[dict[str, Any], int] | None:
        """Return the next event and the number dropped before it, or None if the buffer is empty."""
        with self._lock:
            if not self._lines:
                return None
            lost, self._lost = self._lost, 0
            return self._lines.popleft(), lost


class Stream:
    """The event stream for one client: retained events first, then live ones if it follows."""

    def __init__(self, log: EventLog, wanted: FollowEvents, wake: Callable[[], None]) -> None:
        """Read the retained events, and subscribe to later ones."""
        self._follower = Follower(wanted, wake)
        kept, self._unfollow = log.kept(wanted, self._follower)
        self._kept = deque(kept)
        self._follow = wanted.follow
        self._parts = wanted.parted
        self.ended = False  # the end marker has been produced

    def frames(self, room: int) -> bytes:
        """Encode about `room` bytes of pending events as frames, with an end marker after the last."""
        out = bytearray()
        while len(out) < room and not self.ended:
            if self._kept:
                out += frame(event_line(self._kept.popleft(), 0))
            elif self._parts:
                self._parts = False
                out += frame(KeptSent())
            elif (event := self._follower.take()) is not None:
                out += frame(event_line(*event))
            elif self._follow:
                break
            else:
                self.ended = True
                out += frame(EventsEnd())
        return bytes(out)

    def end(self) -> None:
        """Stop following. Pending events and the end marker are still sent."""
        self._unfollow()
        self._follow = False


class Connection:
    """A client's connection. Used only by the control thread."""

    def __init__(self, sock: socket.socket, number: int, now_s: float, endpoint: SocketEndpoint | None = None) -> None:
        """Give a new client five seconds for its first frame. With an `endpoint`, it must authenticate before that."""
        self._endpoint = endpoint
        self._greeting = b""
        self.sock = sock
        self.number = number
        self.buffer = FrameBuffer()
        self.out = bytearray()
        self.pending = False
        self.stream: Stream | None = None
        self.more = False
        self.closing = False
        self.idle_since_s = now_s
        self.deadline_s = now_s + FRAME_READ_S

    @property
    def reading(self) -> bool:
        """True if the next request can be read. Otherwise input stays in the kernel's buffer."""
        return not (self.pending or self.stream or self.closing or self.out)

    def read(self, now_s: float) -> bool:
        """Read the available bytes. Return False if the client is gone."""
        try:
            data = self.sock.recv(READ_BYTES)
        except BlockingIOError:
            return True
        except OSError:
            return False
        if data and self._endpoint is not None:
            greeting, self._greeting = self._greeting + data, b""
            size = len(self._endpoint.call)
            if len(greeting) < size:
                self._greeting = greeting
                return True
            if not compare_digest(greeting[:size], self._endpoint.call):
                return False
            self.sock.send(self._endpoint.answer)
            self._endpoint, data = None, greeting[size:]
            if not data:
                return True
        if data and not len(self.buffer):
            self.deadline_s = now_s + FRAME_READ_S
        self.buffer.add(data)
        return bool(data)

    def ask(self, now_s: float) -> None:
        """Mark a request as waiting for an actor's reply."""
        self.pending = True
        self.deadline_s = now_s + ANSWER_S

    def answer(self, message: Message, now_s: float) -> bool:
        """Send an answer, or a refusal if it is too long. The result is that of `write`."""
        try:
            data = frame(message)
        except (PayloadTooLarge, Unserialisable) as error:
            data = frame(Refused(type(error).__name__, error.message))
        self.pending = False
        self._put(data, now_s)
        return self.write(now_s)

    def write(self, now_s: float) -> bool:
        """Send pending output. Return False if the client is gone, or has everything and is to be closed."""
        if self.stream is not None and len(self.out) < OUT_LOW_BYTES:
            fresh = self.stream.frames(OUT_LOW_BYTES)
            self.more = bool(fresh)
            self._put(fresh, now_s)
            if self.stream.ended:
                self.stream, self.more = None, False
        try:
            sent = self.sock.send(self.out) if self.out else 0
        except BlockingIOError:
            return True
        except OSError:
            return False
        if sent:
            del self.out[:sent]
            self.deadline_s = now_s + WRITE_S
        if self.out or self.pending:
            return True
        self.idle_since_s = now_s
        self.deadline_s = now_s + (FRAME_READ_S if len(self.buffer) else IDLE_S)
        return not self.closing

    def _put(self, data: bytes, now_s: float) -> None:
        if data and not self.out:
            self.deadline_s = now_s + WRITE_S
        self.out += data

    @property
    def writing(self) -> bool:
        """True if output is pending."""
        return bool(self.out) or self.more

    def overdue(self, now_s: float) -> bool:
        """Return True if the deadline has passed. A follower with no pending output has none."""
        return now_s >= self.deadline_s and not (self.stream is not None and not self.out)

    def close(self) -> None:
        """Close the socket and end its event stream."""
        if self.stream is not None:
            self.stream.end()
        self.sock.close()


def event_line(line: dict[str, Any], lost: int) -> EventLine:
    """Encode an event for a client. An oversized one keeps only its main fields."""
    text = to_json(line)
    if len(text) > LINE_CHARS_MAX:
        text = to_json({name: line.get(name) for name in _MAIN_FIELDS} | {"too_long_chars": len(text)})
    return EventLine(text, lost)
