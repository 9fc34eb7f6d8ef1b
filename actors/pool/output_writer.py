"""Storage of job output: buffered per pool, and written by a thread that exists only while jobs print."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError, Unavailable, in_words
from callboard.core.execution import output
from callboard.core.execution.usage import Usage, merged
from callboard.core.kv.values import LIST_NAME_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.kv.store import KvStore
    from callboard.core.ports import Clock

PAUSE_S: Final = 0.5
"""Minimum interval between writes. The first write is immediate."""
JOBS_MAX: Final = 200
"""Maximum jobs per write. A pool thus stores output for at most 400 jobs a second, which bounds the store's load."""
WAITING_MAX: Final = 2_000
WAITING_MAX_BYTES: Final = 16 << 20
"""Buffer limits, in jobs (`WAITING_MAX`) and in bytes. Further output is dropped."""
CLOSE_S: Final = 2.0
"""Time for which a stopping node keeps writing."""
_TRIES: Final = 3
_LOG_S: Final = 60.0
"""Minimum interval between events about dropped lines."""


@dataclass(slots=True)
class _Waiting:
    """One job's output lines that are not stored yet."""

    lines: list[output.Line] = field(default_factory=list[output.Line])
    earlier: int = 0
    size_bytes: int = 0
    tries: int = 0
    usage: list[Usage] = field(default_factory=list[Usage])

    def trim(self) -> None:
        kept = output.newest(self.lines, self.earlier)
        self.lines, self.earlier = list(kept.lines), kept.earlier
        self.size_bytes = sum(line.size_bytes for line in self.lines)


class OutputWriter:
    """A writer that never blocks or fails a job. Without output it has no thread and makes no store calls."""

    def __init__(self, store: KvStore, clock: Clock, on_lost: Callable[[int, str], None]) -> None:
        """Start empty. `on_lost` receives the number of dropped lines and the reason."""
        self._store = store
        self._clock = clock
        self._on_lost = on_lost
        self._lock = threading.Lock()
        self._waiting: dict[str, _Waiting] = {}
        self._size_bytes = 0
        self._thread: threading.Thread | None = None
        self._closing = threading.Event()
        self._last_ms = 0
        self._written_ms = 0
        self._lost, self._why, self._logged_s = 0, "", -_LOG_S

    def add(
        self, job_id: str, attempt: int, event: str, fields: Mapping[str, object], usage: Usage | None = None
    ) -> None:
        """Buffer a job's output from a worker process. Called on the executor's thread."""
        with self._lock:
            # Stamp it later than all written lines, so that an equal line is not mistaken for a stored one.
            self._last_ms = max(round(self._clock.wall_s() * 1000), self._last_ms, self._written_ms + 1)
            lines = output.lines_of(self._last_ms, attempt, event, fields)
            if not lines or len(job_id) > LIST_NAME_MAX or not job_id.isprintable():  # untrusted input
                return
            if self._size_bytes >= WAITING_MAX_BYTES or (
                job_id not in self._waiting and len(self._waiting) >= WAITING_MAX
            ):
                self._lost, self._why = self._lost + len(lines), "jobs print faster than their lines are written"
            else:
                size_bytes = sum(line.size_bytes for line in lines)
                self._hold(job_id, _Waiting(lines, size_bytes=size_bytes, usage=[usage] if usage else []))
            self._start()

    def add_usage(self, job_id: str, usage: Usage) -> None:
        """Buffer a run's usage, unless a whole write is waiting already: it must not crowd out printed lines."""
        with self._lock:
            if (
                len(job_id) <= LIST_NAME_MAX
                and job_id.isprintable()
                and (job_id in self._waiting or len(self._waiting) < JOBS_MAX)
            ):
                self._hold(job_id, _Waiting(usage=[usage]))
                self._start()

    def close(self) -> None:
        """Flush the buffer, for up to `CLOSE_S`."""
        self._closing.set()
        if (thread := self._thread) is not None:
            thread.join(CLOSE_S)
        with self._lock:
            self._give_up(self._take(len(self._waiting)), "the node stopped before they were written")
        self._log_lost(at_once=True)

    # Called with the lock held

    def _hold(self, job_id: str, more: _Waiting) -> None:
        one = self._waiting.setdefault(job_id, _Waiting())
        self._size_bytes -= one.size_bytes
        one.lines += more.lines
        if more.usage != one.usage:
            one.usage = merged([*one.usage, *more.usage])
        one.earlier, one.size_bytes = one.earlier + more.earlier, one.size_bytes + more.size_bytes
        one.tries = max(one.tries, more.tries)
        if one.size_bytes > 2 * output.KEPT_MAX_BYTES:
            one.trim()
        self._size_bytes += one.size_bytes

    def _take(self, most: int) -> dict[str, _Waiting]:
        taken = {job_id: self._waiting.pop(job_id) for job_id in list(islice(self._waiting, most))}
        self._size_bytes -= sum(one.size_bytes for one in taken.values())
        self._written_ms = self._last_ms
        return taken

    def _give_up(self, taken: Mapping[str, _Waiting], why: str) -> None:
        if taken:
            self._lost, self._why = self._lost + sum(len(one.lines) for one in taken.values()), why

    def _start(self) -> None:
        if self._thread is None:
            thread = threading.Thread(target=self._run, name="callboard-printed", daemon=True)
            try:
                thread.start()
            except RuntimeError as error:  # out of threads: the next line retries
                self._why = in_words(error)
            else:
                self._thread = thread

    def _put_back(self, job_id: str, one: _Waiting) -> None:
        """Return lines to the buffer, ahead of the job's newer output."""
        if (later := self._waiting.pop(job_id, None)) is not None:
            self._size_bytes -= later.size_bytes
        self._hold(job_id, one)
        if later is not None:
            self._hold(job_id, later)

    # Called on the writer thread

    def _run(self) -> None:
        try:
            while taken := self._next():
                began_s = self._clock.boot_s()
                self._write(taken)
                self._log_lost()
                self._closing.wait(max(PAUSE_S, 2 * (self._clock.boot_s() - began_s)))
        except BaseException:
            with self._lock:
                self._thread = None  # the next line starts a new thread
            raise

    def _next(self) -> dict[str, _Waiting]:
        with self._lock:
            if not (taken := self._take(JOBS_MAX)):
                self._thread = None
            return taken

    def _write(self, taken: Mapping[str, _Waiting]) -> None:
        try:
            left = output.keep(
                self._store,
                {job_id: output.Printed(one.lines, one.earlier, usage=one.usage) for job_id, one in taken.items()},
            )
        except QueueError as error:
            with self._lock:
                if self._closing.is_set() or not isinstance(error, Unavailable):
                    self._give_up(taken, error.message)
                    return
                for job_id, one in taken.items():  # until the store is back
                    self._put_back(job_id, one)
            return
        with self._lock:
            for job_id in left:
                taken[job_id].tries += 1
                if taken[job_id].tries < _TRIES:  # beyond that the job is gone, and its output would be too
                    self._put_back(job_id, taken[job_id])

    def _log_lost(self, *, at_once: bool = False) -> None:
        with self._lock:
            now_s = self._clock.boot_s()
            if not self._lost or not (at_once or now_s >= self._logged_s + _LOG_S):
                return
            lost, self._lost, self._logged_s = self._lost, 0, now_s
        self._on_lost(lost, self._why)
