"""`--job-output passthrough`: the app's lines on the node's standard output and error, unchanged and complete."""

from __future__ import annotations

import os
import threading
from collections import deque
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started

if TYPE_CHECKING:
    from collections.abc import Callable

BUFFER_MAX_BYTES: Final = 16 << 20
STALL_S: Final = 2.0
"""The time without a written line after which the reader counts as stalled."""
_LINE_OVERHEAD_BYTES: Final = 100
_DESCRIPTORS: Final = {"stdout": 1, "stderr": 2}


class Passthrough:
    """A buffered writer. A slow reader slows the jobs down; a stalled one loses lines, and does not stop the node."""

    def __init__(self, on_lost: Callable[[int], None]) -> None:
        """`on_lost` gets the number of lines that were not written."""
        self._on_lost = on_lost
        self._lines: deque[tuple[int, bytes]] = deque()
        self._size_bytes = 0
        self._lost = 0
        self._is_stalled = False
        self._is_closed = False
        lock = threading.Lock()
        self._added = threading.Condition(lock)
        self._written = threading.Condition(lock)
        started(self._run, "callboard-passthrough")

    def write(self, stream: str, line: bytes) -> None:
        """Queue a line without its newline for "stdout" or "stderr". Wait while the buffer is full."""
        with self._added:
            if self._drain_to(BUFFER_MAX_BYTES):
                self._lines.append((_DESCRIPTORS[stream], line))
                self._size_bytes += len(line) + _LINE_OVERHEAD_BYTES
                self._added.notify()
            else:
                self._lost += 1

    def close(self) -> None:
        """Write the remaining lines, unless the reader has stalled."""
        with self._added:
            self._drain_to(0)
            self._lost += len(self._lines)
            self._report_lost()
            self._is_closed = True
            self._added.notify()

    def _drain_to(self, size_bytes: int) -> bool:
        """Wait until the buffer has shrunk to this size. Return False if the reader has stalled."""
        while self._size_bytes > size_bytes and not self._is_stalled:
            self._is_stalled = not self._written.wait(STALL_S)
        return self._size_bytes <= size_bytes

    def _run(self) -> None:
        while True:
            with self._added:
                self._added.wait_for(lambda: self._lines or self._is_closed)
                if self._is_closed:
                    return
                fd, line = self._lines[0]
            is_written = _write_line(fd, line)
            with self._written:
                self._lines.popleft()
                self._size_bytes -= len(line) + _LINE_OVERHEAD_BYTES
                self._is_stalled = False
                if is_written:
                    self._report_lost()
                else:
                    self._lost += 1
                self._written.notify_all()

    def _report_lost(self) -> None:
        if self._lost:
            self._on_lost(self._lost)
            self._lost = 0


def _write_line(fd: int, line: bytes) -> bool:
    """Write a line in one call if possible, so that no event gets into it. Return False on an error."""
    left = line + b"\n"
    try:
        while left:
            left = left[os.write(fd, left) :]
    except OSError:
        return False
    return True
