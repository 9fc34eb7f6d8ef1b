"""`drain(check_replay=True)`: replays a job after each step, and compares its calls with those of the run before."""

from __future__ import annotations

import asyncio
import threading
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from callboard.backends.durable.job_steps import JobSteps
from callboard.backends.durable.run_state import Sleeping
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.interpreter.async_timeouts import main_task
from callboard.backends.interpreter.frames import call_site
from callboard.backends.interpreter.process_state import in_loop
from callboard.backends.system import boot_ns

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.backends.durable.pushes_between_steps import Repeat
    from callboard.backends.durable.run_state import DurableCall
    from callboard.core.context import JobContext
    from callboard.core.durable.steps import Primitive
    from callboard.core.execution.runs import WarningCode

_DIVERGENCES: Final = frozenset({"arguments_changed", "error_incomplete", "stream_reordered"})
_ADVICE: Final = "take what may change between runs from a step"


class TracedCall(NamedTuple):
    """A call of a step or wait. `site` is its file and line, or empty."""

    name: str
    site: str

    def __str__(self) -> str:
        """Return its name and site."""
        return f"{self.name!r}{self.site}"


@dataclass(slots=True)
class Trace:
    """The calls of a job's attempt so far, by their keys.

    Attributes:
        ordered: The calls of the job's own thread or task. Those of others may come in any order.
        ended: The calls that have returned or failed.
        pushes: The pushes outside steps that have no record: each job's name, and where the run was.
        repeated_pushes: A message for each of those that a replay has repeated, until the drain reports it.
        was_forced: True if the check has ended the last run.
    """

    calls: dict[str, TracedCall] = field(default_factory=dict[str, TracedCall])
    ordered: list[str] = field(default_factory=list[str])
    ended: set[str] = field(default_factory=set[str])
    pushes: set[tuple[str, str]] = field(default_factory=set[tuple[str, str]])
    repeated_pushes: set[str] = field(default_factory=set[str])
    was_forced: bool = False
    has_returned: bool = False
    divergence: str = ""


class CheckedSteps(JobSteps):
    """A run that falls asleep when it moves on from a new outcome, and fails where it leaves its trace."""

    def __init__(self, context: JobContext, trace: Trace) -> None:
        super().__init__(context)
        run_parts(context).steps = self
        self._trace = trace
        self._missing = dict(trace.calls)
        self._ended_before = len(trace.ended)
        self._pushed_before = frozenset(trace.pushes)
        self._thread = threading.get_ident()
        self._position = self._open = 0
        self._forced: Sleeping | None = None

    @contextmanager
    def _calling(self, primitive: Primitive, name: str, threads: int = 0) -> Generator[DurableCall]:
        with super()._calling(primitive, name, threads) as call:
            if call.outer is not None or self.execution.stopped is not None:
                yield call
                return
            with self.changed:
                self._compare(call)
                if not call.number:  # the failure before a retry is not stored yet
                    self._force_replay()
                self._open += 1
            try:
                yield call
            finally:
                with self.changed:
                    self._open -= 1
                    if self.sleeping is None:
                        self._trace.ended.add(call.key)

    def _is_main(self) -> bool:
        if (task := main_task.get()) is not None:
            return in_loop() and asyncio.current_task() is task
        return threading.get_ident() == self._thread and not in_loop()

    def _compare(self, call: DurableCall) -> None:
        trace = self._trace
        if self._is_main():
            if self._position < len(trace.ordered):
                if (expected := trace.ordered[self._position]) != call.key:
                    self._diverge(
                        f"it called {call.name!r}{call_site()} where it had called {trace.calls[expected]}; {_ADVICE}"
                    )
            elif trace.has_returned:
                self._diverge(f"it called {call.name!r}{call_site()} where it had returned; {_ADVICE}")
            else:
                trace.ordered.append(call.key)
            self._position += 1
        if self._missing.pop(call.key, None) is None:
            trace.calls[call.key] = TracedCall(call.name, call_site())

    def _force_replay(self) -> None:
        """End the run as a sleep does. Beside a pending call that could decide a race otherwise."""
        is_due = len(self._trace.ended) > self._ended_before and not self._missing
        if is_due and not self._open and (in_loop() or self._is_main()):
            self.commit()
            self.sleeping = self._forced = Sleeping("the test replays it", 0.0, boot_ns())
            raise self.sleeping.leave()

    def _diverge(self, how: str) -> NoReturn:
        self._trace.divergence = self._trace.divergence or how
        self.refuse(f"a replay diverged: {how}")

    def warn(self, code: WarningCode, name: str, message: str) -> None:
        """See `RunState`."""
        if code in _DIVERGENCES:
            site = next((call.site for call in self._trace.calls.values() if call.name == name), "")
            self._diverge(message + site)
        super().warn(code, name, message)

    def report_divergence(self, code: WarningCode, name: str, message: str) -> None:
        """See `RunState`."""
        self.warn(code, name, message)
        super().report_divergence(code, name, message)

    def report_arguments(self, name: str, message: str) -> None:
        """See `RunState`. A test reports each changed argument."""
        self.warn("arguments_changed", name, message)

    def report_push(self, repeat: Repeat, where: str) -> None:
        """See `JobSteps`. A test reports a push that a replay has really repeated."""
        trace = self._trace
        if repeat.has_happened or (repeat.name, where) in self._pushed_before:
            site = next((call.site for call in trace.calls.values() if where == f"before {call.name!r}"), "")
            trace.repeated_pushes.add(repeat.describe(where + site))
        trace.pushes.add((repeat.name, where))
        super().report_push(repeat, where)

    def check(self) -> None:
        """See `JobSteps`. The job's function has returned."""
        super().check()
        for call in self._missing.values():
            self._diverge(f"it returned without calling {call} again; {_ADVICE}")
        self._trace.has_returned, self._trace.was_forced = True, False
        self._force_replay()

    def close_trace(self, error: BaseException) -> None:
        """Record that the run has failed or sleeps."""
        trace = self._trace
        if trace.was_forced and (self._missing or trace.has_returned) and self.sleeping is None:
            before = next((f"called {call}" for call in self._missing.values()), "returned")
            trace.divergence = trace.divergence or f"it raised {error!r} where it had {before}"
        trace.was_forced = self.sleeping is not None and self.sleeping is self._forced
