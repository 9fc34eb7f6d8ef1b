"""Capture of direct writes to a worker process's descriptors 1 and 2: by C code, a job's subprocesses, or a crash."""

from __future__ import annotations

import os
import threading
import time
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.wire import PASSED_LINE_MAX_BYTES
from callboard.backends.executors.worker_process.program_output import owner_in
from callboard.backends.system import never_block
from callboard.backends.system.common import chunks
from callboard.core.execution.crash_report import REPORT_MAX_BYTES, REPORT_STARTS
from callboard.core.execution.output_limit import OutputLimit
from callboard.core.text.terminal import Redraws, plain_line

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.backends.executors.hosts.io_loop import IoLoop, Timer
    from callboard.core.ports import Clock

_READ_BYTES: Final = 64 << 10
_READS_MAX: Final = 16
"""The maximum reads per turn, 1 MiB in total."""
_PAUSE_S: Final = 0.010
"""The pause after a pipe floods, which limits the node's time on it to a few per cent."""
_MARKER_MAX_BYTES: Final = 1_024
_LAST_S: Final = 0.5
"""The longest wait for a dead worker process's remaining output."""


class RawOutput:
    """A rate-limited line reader for one pipe. Of excess lines, the last are kept and the rest counted.

    Attributes:
        marker: The start of the lines that change `owner`.
        owner: The job of the lines that are being delivered.
        crash_report: The output since the start of faulthandler's last report.
        pass_through: Gets every line as it is.
    """

    def __init__(
        self,
        fd: int,
        io_loop: IoLoop,
        clock: Clock,
        lines_per_s: int,
        line_max: int,
        on_output: Callable[[list[str], int], None],
    ) -> None:
        """Take over the pipe's reading end; `on_output` gets lines and the number of dropped ones."""
        self._fd = fd
        self._io_loop = io_loop
        self._clock = clock
        self._limit = OutputLimit[bytes](lines_per_s)
        self._lock = threading.Lock()  # ThreadedOutput reads in its own thread, and its timer runs in the I/O thread
        self._awaits_second = False
        self._line_max = line_max
        self._on_output = on_output
        self._rest = self.marker = self.crash_report = b""
        self.owner = owner_in(b"")
        self.pass_through: Callable[[bytes], None] | None = None
        self._redraws = Redraws()
        self._timer: Timer | None = None
        self._prepare()

    def _prepare(self) -> None:
        never_block(self._fd)

    def start(self) -> None:
        """Start reading. Runs in the I/O thread."""
        self._timer = None
        if self._fd >= 0:
            self._io_loop.watch(self._fd, self.read)

    def read(self) -> None:
        """Read what is there, up to 1 MiB."""
        if self._fd < 0:
            return
        for _ in range(_READS_MAX):
            try:
                data = os.read(self._fd, _READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                data = b""
            if not data:
                self._io_loop.watch(self._fd, None)
                return
            self._take(data)
        self._io_loop.watch(self._fd, None)
        self._timer = self._io_loop.later(self._clock.boot_s() + _PAUSE_S, self.start)

    def close(self) -> None:
        """Read and deliver the remaining output, and close the pipe. Idempotent."""
        if self._fd < 0:
            return
        self.read()
        self._finish()
        if self._timer is not None:
            self._timer.cancel()
        self._io_loop.watch(self._fd, None)
        os.close(self._fd)
        self._fd = -1

    def _take(self, data: bytes) -> None:
        self._keep_crash_report(data)
        data = self._rest + data
        while self.marker and (at := data.find(self.marker)) >= 0 and (end := data.find(b"\n", at)) >= 0:
            self._split(data[:at])
            self._finish()
            self.owner, data = owner_in(data[at + len(self.marker) : end]), data[end + 1 :]
        self._split(data)

    def _split(self, data: bytes) -> None:
        lines = self._redraws.split(data, self._clock.boot_s())
        self._rest = lines.pop()
        if len(self._rest) > (self._line_max if self.pass_through is None else PASSED_LINE_MAX_BYTES):
            start = self._rest.rfind(b"\0", -_MARKER_MAX_BYTES)  # a read may end within a marker
            start = start if start > 0 else len(self._rest)
            lines.append(self._rest[:start])
            self._rest = self._rest[start:]
        if self.pass_through is not None:
            for line in lines:
                self.pass_through(line)
        self._pass(lines)

    def _keep_crash_report(self, data: bytes) -> None:
        if (start := max(map(data.rfind, REPORT_STARTS))) >= 0:
            self.crash_report = data[start:]
        elif 0 < len(self.crash_report) < REPORT_MAX_BYTES:
            self.crash_report += data

    def _pass(self, lines: Sequence[bytes]) -> None:
        with self._lock:
            now_s = self._clock.boot_s()
            self._send_lines(*self._limit.advance(now_s))
            self._send_lines(0, self._limit.admit(lines))
            if self._limit.pending and not self._awaits_second:
                self._awaits_second = True
                self._io_loop.call(lambda: self._io_loop.later(int(now_s) + 1, self._second_over))

    def _second_over(self) -> None:
        self._awaits_second = False
        self._pass(())

    def _finish(self) -> None:
        if self._rest:
            self._split(self._rest + b"\n")
        with self._lock:
            self._send_lines(*self._limit.flush())

    def _send_lines(self, dropped: int, lines: Sequence[bytes]) -> None:
        if dropped:
            self._on_output([], dropped)
        if lines:
            self._on_output([plain_line(line[: self._line_max]) for line in lines], 0)


class ThreadedOutput(RawOutput):
    """A RawOutput with its own thread, because Windows can't wait for pipes and sockets together."""

    def _prepare(self) -> None:
        self._thread = threading.Thread(target=self._run, args=(self._fd,), name="callboard-output", daemon=True)

    def start(self) -> None:
        """See RawOutput."""
        self._thread.start()

    def _run(self, fd: int) -> None:
        read_bytes = 0
        for data in chunks(fd):
            self._take(data.replace(b"\r\n", b"\n"))
            read_bytes += len(data)
            if read_bytes >= _READS_MAX * _READ_BYTES:
                read_bytes = 0
                time.sleep(_PAUSE_S)  # a flood must not keep the GIL from the node
        self._finish()
        os.close(fd)

    def close(self) -> None:
        """Deliver the remaining output. If a job's subprocess holds the pipe open, the thread ends when that does."""
        if self._fd < 0:
            return
        if self._thread.ident is None:
            os.close(self._fd)
        else:
            self._thread.join(_LAST_S)
        self._fd = -1
