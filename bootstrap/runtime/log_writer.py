"""Background writing of a node's log and final messages, since the reader may stall or the disk may be full."""

from __future__ import annotations

import io
import os
import sys
import threading
from contextlib import suppress
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final, TextIO

from callboard.backends.system import is_console
from callboard.backends.threads import started
from callboard.core.text.printable import printable_lines

if TYPE_CHECKING:
    from collections.abc import Callable

WAITING_MAX: Final = 10_000
"""The maximum events waiting to be written. Further ones are dropped."""
END_S: Final = 2.0
"""The time that a node's shutdown waits for its last events to be written."""


class LogWriter:
    """A log writer that accepts events from any thread, and never blocks or raises.

    Events that were dropped, or that could not be written, are counted; the log says how many as soon as it can.
    """

    def __init__(
        self, stream: TextIO, text_of: Callable[[dict[str, Any]], str], lost_event: Callable[[int], dict[str, Any]]
    ) -> None:
        """Prepare the writer. Its thread starts with the first event.

        Args:
            stream: The output stream.
            text_of: Formats an event as a line, without the newline.
            lost_event: Builds the event that reports a number of lost events.
        """
        self._stream = stream
        self._text_of = text_of
        self._lost_event = lost_event
        self._waiting: SimpleQueue[dict[str, Any] | None] = SimpleQueue()
        self._lost = 0
        self._torn = b""
        self._lock = threading.Lock()
        self._thread: threading.Thread | None = None

    def write(self, event: dict[str, Any]) -> None:
        """Queue an event for writing."""
        if self._waiting.qsize() < WAITING_MAX:
            self._waiting.put(event)
        else:
            self._add_lost(1)
        if self._thread is None:
            self._start()

    def close(self) -> None:
        """Write the pending events, waiting at most END_S."""
        if self._thread is None and not self._waiting.empty():
            self._start()
        if self._thread is not None:
            self._waiting.put(None)
            self._thread.join(END_S)

    @property
    def hangs(self) -> bool:
        """True while the thread runs. After `close`, that means that the reader is stalled."""
        return self._thread is not None and self._thread.is_alive()

    def _start(self) -> None:
        with self._lock, suppress(RuntimeError):  # out of threads: the next event tries again
            if self._thread is None:
                self._thread = started(self._run, "callboard-log")

    def _run(self) -> None:
        for event in iter(self._waiting.get, None):
            self._report_lost()
            if not self._put(event):
                self._add_lost(1)
        self._report_lost()

    def _report_lost(self) -> None:
        if (lost := self._lost) and self._put(self._lost_event(lost)):
            self._add_lost(-lost)

    def _add_lost(self, events: int) -> None:
        with self._lock:
            self._lost += events

    def _put(self, event: dict[str, Any]) -> bool:
        """Write one event, and return True on success."""
        text = f"{self._text_of(event)}\n"
        try:
            file = _file_of(self._stream)
            if file is None:
                self._stream.write(text)
                self._stream.flush()
            else:
                self._put_bytes(file, text.encode(errors="backslashreplace"))
        except OSError, ValueError:  # ValueError: it was closed
            return False
        return True

    def _put_bytes(self, file: int, line: bytes) -> None:
        """Write unbuffered: Python's buffers retain failed data, and a blocked write would delay the exit."""
        left = data = self._torn + line
        try:
            while left:
                left = left[os.write(file, left) :]
        finally:
            if len(left) < len(data):
                self._torn = b"\n" if left else b""


def _file_of(stream: TextIO) -> int | None:
    """Return a stream's descriptor, or None for a custom stream object or a Windows console."""
    try:
        return None if is_console(file := stream.fileno()) else file
    except AttributeError, io.UnsupportedOperation:  # AttributeError: as Celery's, which passes lines on to a logger
        return None


def echo_aside(line: str) -> threading.Thread | None:
    """Write a line to standard error in the background. Return the thread, or None if none could be started."""
    try:
        return started(lambda: _echo(f"{printable_lines(line)}\n"), "callboard-echo")
    except RuntimeError:
        return None


def _echo(text: str) -> None:
    if (stream := sys.stderr) is None:  # the process was started without one
        return
    with suppress(OSError, ValueError):  # nobody reads it
        if (file := _file_of(stream)) is None:
            stream.write(text)
        else:
            os.write(file, text.encode())


def discard(stream: TextIO) -> None:
    """Redirect a standard stream to the null device, so that later writes can't fail or block."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)
