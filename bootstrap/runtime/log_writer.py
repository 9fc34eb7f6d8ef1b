"""Writes a node's log, and last words, on threads of their own: their reader may stand still, and a disk be full."""

from __future__ import annotations

import io
import os
import sys
import threading
from contextlib import suppress
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final, TextIO

from callboard.backends.system import is_console
from callboard.core.text.printable import printable_lines

if TYPE_CHECKING:
    from collections.abc import Callable

WAITING_MAX: Final = 10_000
"""Events that wait to be written; what comes on top is dropped."""
END_S: Final = 2.0
"""How long a node's end waits for its last events to be written."""


class LogWriter:
    """Takes events from any thread, and never waits or fails.

    Events that were dropped, or that could not be written, are counted; the log says how many as soon as it can.
    """

    def __init__(self, stream: TextIO, text_of: Callable[[dict[str, Any]], str],
                 lost_event: Callable[[int], dict[str, Any]]) -> None:
        """Nothing runs before the first event.

        Args:
            stream: where to write.
            text_of: an event's line, without its end.
            lost_event: the event that says how many are missing.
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
        """Have an event written."""
        if self._waiting.qsize() < WAITING_MAX:
            self._waiting.put(event)
        else:
            self._add_lost(1)
        if self._thread is None:
            self._start()

    def close(self) -> None:
        """Write what waits; returns after END_S at the latest."""
        if self._thread is None and not self._waiting.empty():
            self._start()
        if self._thread is not None:
            self._waiting.put(None)
            self._thread.join(END_S)

    @property
    def hangs(self) -> bool:
        """Whether it still writes; behind `close`, that its reader stands still."""
        return self._thread is not None and self._thread.is_alive()

    def _start(self) -> None:
        with self._lock, suppress(RuntimeError):  # the system gives no further thread: the next event asks again
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="callboard-log", daemon=True)
                thread.start()
                self._thread = thread

    def _run(self) -> None:
        for event in iter(self._waiting.get, None):
            self._tell_lost()
            if not self._put(event):
                self._add_lost(1)
        self._tell_lost()

    def _tell_lost(self) -> None:
        if (lost := self._lost) and self._put(self._lost_event(lost)):
            self._add_lost(-lost)

    def _add_lost(self, events: int) -> None:
        with self._lock:
            self._lost += events

    def _put(self, event: dict[str, Any]) -> bool:
        """Whether it was written."""
        text = f"{self._text_of(event)}\n"
        try:
            file = _file_of(self._stream)
            if file is None:
                self._stream.write(text)
                self._stream.flush()
            else:
                self._put_bytes(file, text.encode(errors="backslashreplace"))
        except (OSError, ValueError):  # ValueError: it was closed
            return False
        return True

    def _put_bytes(self, file: int, line: bytes) -> None:
        """Past Python's buffers: they keep what failed, and a write that hangs would hold up the process's end."""
        left = data = self._torn + line
        try:
            while left:
                left = left[os.write(file, left):]
        finally:
            if len(left) < len(data):
                self._torn = b"\n" if left else b""


def _file_of(stream: TextIO) -> int | None:
    """Its descriptor; None for an object of a program's own, and for a console of Windows."""
    try:
        return None if is_console(file := stream.fileno()) else file
    except (AttributeError, io.UnsupportedOperation):  # AttributeError: as Celery's, which passes lines on to a logger
        return None


def say_aside(line: str) -> threading.Thread | None:
    """Write a line to standard error, while the caller goes on; the thread that does it, if there is one to be had."""
    thread = threading.Thread(target=_say, args=(f"{printable_lines(line)}\n",), name="callboard-says", daemon=True)
    try:
        thread.start()
    except RuntimeError:
        return None
    return thread


def _say(text: str) -> None:
    if (stream := sys.stderr) is None:  # the process was started without one
        return
    with suppress(OSError, ValueError):  # nobody reads it
        if (file := _file_of(stream)) is None:
            stream.write(text)
        else:
            os.write(file, text.encode())


def discard(stream: TextIO) -> None:
    """Let go of who reads a standard stream: what is still written there goes nowhere, and can't fail or wait."""
    null = os.open(os.devnull, os.O_WRONLY)
    os.dup2(null, stream.fileno())
    os.close(null)
