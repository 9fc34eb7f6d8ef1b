"""A worker process's outgoing data: ordered frames, and the lines that its jobs write to stdout and stderr."""

from __future__ import annotations

import contextlib
import faulthandler
import io
import os
import sys
import threading
import time
import traceback
from collections import deque
from typing import TYPE_CHECKING, Any, Final, NoReturn

from callboard.backends.executors.wire import PASSED_LINE_MAX_BYTES, FromProcess, frame
from callboard.backends.interpreter.log_records import current_record
from callboard.backends.locks import new_rlock
from callboard.backends.system import LINUX
from callboard.core.events import level_name
from callboard.core.execution.output_limit import RECORD_MAX, OutputLimit, record_texts
from callboard.core.job import end_job, job_here, log_fields
from callboard.core.text.printable import storable
from callboard.core.text.terminal import Redraws, plain_line

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Sequence
    from logging import LogRecord

    from callboard.core.records import Token

_WRITERS_MAX: Final = 5_000
_LOGGER_MAX: Final = 200
LOST_NODE: Final = 70
"""Exit status of a worker process whose socket broke."""


def exit_without_node() -> NoReturn:
    """Exit because the node is gone or unreachable. Never returns."""
    if not LINUX:  # else its fork server kills what it leaves
        from callboard.backends.system.families import end_own_family  # noqa: PLC0415 - only needed for such systems

        end_own_family()
    os._exit(LOST_NODE)


def exit_on_bug() -> NoReturn:
    """Exit on the current exception, which is a bug in callboard. Never returns.

    Carrying on would leave the slot's job marked as running forever, whereas the node notices an exit and logs why.
    """
    try:
        os.write(2, traceback.format_exc().encode(errors="backslashreplace"))
    finally:
        os._exit(1)


class Channel:
    """The worker process's end of the socket. Frames go out whole and in order, from whichever thread sends."""

    def __init__(self, sock: socket.socket) -> None:
        """Take over the connected, blocking socket."""
        self.sock = sock
        self.request_drain: Callable[[], None] = self.drain
        self.closed = False
        self._frames: deque[bytes] = deque()
        self._lock = threading.Lock()

    def send(self, data: bytes) -> None:
        """Send a frame now, or leave it to the thread that is sending."""
        self._frames.append(data)
        self.drain()

    def post(self, data: bytes) -> None:
        """Send a frame from inside user code, where an exception may strike between any two steps."""
        self._frames.append(data)
        self.request_drain()

    def drain(self) -> None:
        """Send what has gathered."""
        frames = self._frames
        while frames and self._lock.acquire(blocking=False):
            try:
                while frames and not self.closed:
                    self.sock.sendall(frames.popleft())
            except OSError:
                exit_without_node()  # the node is gone, or a job closed our socket: no outcome can be reported
            finally:
                self._lock.release()
            if self.closed:
                frames.clear()

    def log_event(self, event: str, token: Token | None, fields: dict[str, Any]) -> None:
        """Send a log event from inside user code."""
        self.post(frame(FromProcess.LOG, event, token, fields))


def _is_error(fields: dict[str, Any]) -> bool:
    return fields.get("level") in {"error", "critical"}


class _Lines:
    """One job's output state: its partial lines, and the lines and progress reports sent in this second."""

    __slots__ = ("limit", "newest", "partial", "redraws", "reports", "whose", "window_s")

    def __init__(self, lines_per_s: int) -> None:
        self.limit = OutputLimit[dict[str, Any]](lines_per_s, _is_error)
        self.partial: dict[str, bytes] = {}
        self.whose: dict[str, Any] = {}  # a job's outcome may overtake its lines, and then its token is unknown
        self.redraws = Redraws()
        self.window_s = 0
        self.reports = 0
        self.newest: dict[str, Any] | None = None  # the latest progress, held back until the next second


class Output:
    """The capture of jobs' output, which splits it into lines and sends each with its job's token.

    A line of no known job has no token, even if only one job runs: it may be that of an earlier job's thread.
    """

    def __init__(self) -> None:
        """Start by writing through to the descriptors, as the fork server needs."""
        self._channel: Channel | None = None
        self._lines: dict[Token | None, _Lines] = {}
        self._lines_per_s = 0
        self._line_max = 0
        self._passes_through = False
        self._reporting = new_rlock()  # keeps an older report or line from going out behind a newer one
        self._timer: threading.Timer | None = None

    def install(self) -> None:
        """Replace sys.stdout and sys.stderr; done before the app is imported, as it may keep references to them."""
        for name, fd in (("stdout", 1), ("stderr", 2)):
            stream = _JobStream(self, name, fd)
            text = io.TextIOWrapper(
                stream, encoding="utf-8", errors="backslashreplace", newline="\n", write_through=True
            )
            setattr(sys, name, text)
        faulthandler.enable(2)  # before the app, so that a library's own handlers, such as a JVM's, come first

    def connect(self, channel: Channel, lines_per_s: int, line_max: int, *, passes_through: bool = False) -> None:
        """Send lines to this channel from now on. With `passes_through`, also send each as it is."""
        self._passes_through = passes_through
        self._channel = channel
        self._lines_per_s = lines_per_s
        self._line_max = line_max

    def disconnect(self) -> None:
        """Write through to the descriptors again: this is a process that a job forked."""
        self._channel = None

    def write(self, stream: str, fd: int, data: bytes) -> None:
        """Take what was written to a stream."""
        if self._channel is None:
            _write_all(fd, data)
            return
        token, lines = self._of_caller()
        data = lines.partial.pop(stream, b"") + data
        record = current_record() if b"\n" in data else None
        if record is not None and not data.endswith(b"\n") and len(data) <= RECORD_MAX:
            lines.partial[stream] = data  # a handler that uses `print` writes the last newline separately
            return
        *whole, rest = lines.redraws.split(data, time.monotonic())
        rest_max = PASSED_LINE_MAX_BYTES if self._passes_through else self._line_max
        while len(rest) > rest_max:
            whole.append(rest[:rest_max])
            rest = rest[rest_max:]
        if rest:
            lines.partial[stream] = rest
        if record is not None:
            self._emit_record(token, lines, stream, whole, record)
            return
        for line in whole:
            self._emit(token, lines, stream, line)

    def finish(self, token: Token) -> bool:
        """Flush a finished job's last lines and the number dropped. Return True if it had output or progress."""
        end_job(token)
        lines = self._lines.pop(token, None)
        if lines is None or self._channel is None:  # as in progress
            return lines is not None
        for stream, rest in lines.partial.items():
            self._emit(token, lines, stream, rest)
        with self._reporting:
            self._send_lines(token, lines, *lines.limit.flush())
            self._send_progress(token, lines)
        return True

    def _of(self, token: Token | None) -> _Lines:
        lines = self._lines.get(token)
        if lines is None:
            if len(self._lines) > _WRITERS_MAX:
                self._lines.clear()  # tasks that outlive their jobs, and go on printing
            lines = self._lines.setdefault(token, _Lines(self._lines_per_s))
        return lines

    def _of_caller(self) -> tuple[Token | None, _Lines]:
        context = job_here()
        token = None if context is None else context.token
        lines = self._of(token)
        if context is not None and not lines.whose:
            lines.whose = {
                "of_job": context.job_id,
                "of_attempt": context.attempt,
                "of_name": context.name,
                "of_queue": context.queue,
            }
        return token, lines

    def progress(self, token: Token, fields: dict[str, Any]) -> None:
        """Send a job's progress. Beyond the per-second limit, only the latest is sent, when the second ends."""
        if self._channel is None:
            return  # in a process that a job forked, somebody may hold the lock for ever
        lines = self._of(token)
        with self._reporting:
            self._count(token, lines)
            lines.reports += 1
            lines.newest = fields
            if lines.reports <= self._lines_per_s:
                self._send_progress(token, lines)
            else:
                self._start_timer()

    def _start_timer(self) -> None:
        """Send what is held back when this second is over. Call with the lock held."""
        if self._timer is None:
            timer = threading.Timer(1 - time.monotonic() % 1, self._send_held)
            timer.daemon = True
            with contextlib.suppress(RuntimeError):  # no thread available: the next report or the job's end sends it
                timer.start()
                self._timer = timer

    def _send_held(self) -> None:
        with self._reporting:
            self._timer = None
            for token, lines in list(self._lines.items()):
                self._count(token, lines)
                self._send_progress(token, lines)
                if lines.limit.pending:
                    self._start_timer()

    def _send_progress(self, token: Token | None, lines: _Lines) -> None:
        fields, lines.newest = lines.newest, None
        if fields is not None:
            self._log_event("job.progress", token, fields)

    def _pass_through(self, stream: str, line: bytes) -> None:
        if self._passes_through and self._channel is not None:
            for start in range(0, max(len(line), 1), PASSED_LINE_MAX_BYTES):
                self._channel.post(frame(FromProcess.LINE, stream, line[start : start + PASSED_LINE_MAX_BYTES]))

    def _emit(self, token: Token | None, lines: _Lines, stream: str, line: bytes) -> None:
        self._pass_through(stream, line)
        for start in range(0, max(len(line), 1), self._line_max):
            self._admit(token, lines, stream=stream, line=plain_line(line[start : start + self._line_max]))

    def _emit_record(
        self, token: Token | None, lines: _Lines, stream: str, parts: Sequence[bytes], record: LogRecord
    ) -> None:
        for part in parts:
            self._pass_through(stream, part)
        level = level_name(record.levelno or 0)  # `logging.makeLogRecord` leaves it None
        logger = storable(str(record.name)[:_LOGGER_MAX])
        for text in record_texts([plain_line(part) for part in parts]):
            self._admit(token, lines, stream=stream, level=level, logger=logger, line=text)

    def _admit(self, token: Token | None, lines: _Lines, **own: str) -> None:
        fields = {**log_fields(), **lines.whose, **own}
        with self._reporting:
            self._count(token, lines)
            self._send_lines(token, lines, 0, lines.limit.admit((fields,)))
            if lines.limit.pending:
                self._start_timer()

    def _count(self, token: Token | None, lines: _Lines) -> None:
        """Reset the counters when a new second begins."""
        now_s = int(time.monotonic())
        if now_s != lines.window_s:
            lines.window_s, lines.reports = now_s, 0
            self._send_lines(token, lines, *lines.limit.advance(now_s))

    def _send_lines(self, token: Token | None, lines: _Lines, dropped: int, kept: Sequence[dict[str, Any]]) -> None:
        if dropped:
            self._log_event("job.output_dropped", token, {**lines.whose, "lines": dropped})
        for fields in kept:
            self._log_event("job.output", token, fields)

    def _log_event(self, event: str, token: Token | None, fields: dict[str, Any]) -> None:
        if self._channel is not None:
            self._channel.log_event(event, token, fields)


class _JobStream(io.BufferedIOBase):
    """The binary stream below sys.stdout or sys.stderr."""

    def __init__(self, output: Output, name: str, fd: int) -> None:
        self._output = output
        self._stream = name
        self._fd = fd

    def write(self, data: Any) -> int:
        content = bytes(data)
        self._output.write(self._stream, self._fd, content)
        return len(content)

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._fd

    @property
    def name(self) -> str:
        return f"<{self._stream}>"

    def close(self) -> None:
        """Do nothing, so that a job that closes sys.stdout does not close it for others."""


def _write_all(fd: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(fd, view) :]
