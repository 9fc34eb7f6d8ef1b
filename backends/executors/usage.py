"""Measurement of long runs. A process measures at their end; the node meanwhile, in case the process dies."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.programs import programs_of
from callboard.backends.executors.shared_memory import CPU_BEFORE
from callboard.backends.system import NS, process_usage, reset_peak_memory, used_bytes
from callboard.core.execution.runs import ChildEvent
from callboard.core.records import Token
from callboard.core.storage.ids import id_after

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.pools.process_jobs import Span
    from callboard.backends.executors.runs.run import Batch
    from callboard.backends.executors.shared_memory import SharedState
    from callboard.backends.executors.worker_process.output import Channel

EVENT: Final = "job.usage"
_LONG_S: Final = 1.0
"""The duration from which a run is measured, and the interval of the node's readings."""
_LONG_SHARED_S: Final = 5.0
"""The age at which a run in a shared process gets its pid stored. Such a process may end hundreds a second."""
_REPORT_S: Final = 30.0
_RESTART_NS: Final = 50_000_000
"""A measurement may include this much of the short jobs before its run, which so need no system calls."""


class OwnUsage:
    """The measurement within a worker process that runs one job at a time."""

    def __init__(self, memory: SharedState, channel: Channel) -> None:
        self._words, self._channel = memory.words, channel
        self._restart_ns = 0

    def restart(self, now_ns: int) -> None:
        """Begin to measure for the next run."""
        if now_ns >= self._restart_ns:
            self._restart_ns = now_ns + _RESTART_NS
            self._words[CPU_BEFORE] = _own_cpu_ms()
            reset_peak_memory()

    def ended(self, batch: Batch, index: int, started_ns: int, now_ns: int) -> None:
        """Report a run that has ended, if it was long."""
        if now_ns - started_ns >= _LONG_S * NS:
            offset, (epoch, seq) = index - batch.first, batch.job.token
            self._channel.log_event(
                EVENT,
                Token(epoch, seq + offset),
                {
                    "of_job": id_after(batch.job.id, offset),
                    "cpu_ms": _own_cpu_ms() - self._words[CPU_BEFORE],
                    "peak_bytes": process_usage(os.getpid())[1],
                },
            )
        self.restart(now_ns)


def _own_cpu_ms() -> int:
    return round(1000 * sum(os.times()[:4]))


class UsageWatch:
    """The node's readings of one worker process.

    Attributes:
        due_s: The time of the next reading.
    """

    def __init__(self, memory: SharedState) -> None:
        self._words = memory.words
        self.due_s = 0.0
        self._fields: dict[Token, dict[str, Any]] = {}
        self._report_s: dict[Token, float] = {}

    def read(self, pid: int, runs: Sequence[tuple[Span, float]], now_s: float, *, is_shared: bool) -> list[ChildEvent]:
        """Read the long runs, and return the reports that are due."""
        long = {
            span.token: span for span, start_s in runs if now_s - start_s >= (_LONG_SHARED_S if is_shared else _LONG_S)
        }
        if long or is_shared:
            self.due_s = now_s + _LONG_S
        if not long:
            return []  # the last readings stay, as their run's own report may be on its way
        self._fields = {} if is_shared else {token: self._measure(pid, token) for token in long}
        self._report_s = {token: self._report_s.get(token, now_s) for token in long}
        due = [token for token, due_s in self._report_s.items() if due_s <= now_s]
        self._report_s.update(dict.fromkeys(due, float("inf") if is_shared else now_s + _REPORT_S))
        return [self.report(pid, long[token]) for token in due]

    def _measure(self, pid: int, token: Token) -> dict[str, Any]:
        before, (cpu_ms, peak_bytes) = self._fields.get(token, {}), process_usage(pid)
        if cpu_ms is None or peak_bytes is None:
            return before
        # A program's own peak may be from before this run.
        peaks = [peak_bytes, before.get("peak_bytes", 0), *map(used_bytes, programs_of(pid, pid))]
        return {"cpu_ms": max(0, cpu_ms - self._words[CPU_BEFORE]), "peak_bytes": max(peaks)}

    def report(self, pid: int, span: Span) -> ChildEvent:
        """Return a run's last readings as an event."""
        return ChildEvent(EVENT, pid, span.token, {"of_job": span.job.id, **self._fields.get(span.token, {})})

    def add_programs(self, event: ChildEvent) -> None:
        """Raise the peak in a worker process's own report to that of its programs, which only the node has seen."""
        if event.token and event.token in self._fields and isinstance(own := event.fields.get("peak_bytes"), int):
            event.fields["peak_bytes"] = max(own, self._fields[event.token].get("peak_bytes", 0))
