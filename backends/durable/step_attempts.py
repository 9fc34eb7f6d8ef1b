"""One attempt of a step, and the work that it has started: threads, tasks, subprocesses and SQL statements."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any

from callboard.backends.executors.runs.programs import Programs
from callboard.backends.interpreter.statements import cancel_statements, interruption_for, stacks_of, statements_in
from callboard.backends.system import NS, WINDOWS, boot_ns
from callboard.core.execution.stopping import StepTimeout

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.runs.leftovers import Leftovers


class Attempt:
    """One call of a step's function.

    Attributes:
        stopped_ns: The time at which it was stopped, or 0. From then on it can't commit.
        timed_out: True if its own timeout has stopped it.
        is_interrupted: True if the stop was raised in its function, so that a value which that returns does not count.
        is_committing: True once its transaction was allowed to commit.
        helpers: The unfinished work that it has given to other threads; for each, its thread once it has begun.
        inner: The running attempts of the steps within it.
        tasks: The asyncio tasks that it has left, if it was stopped.
        awaited_tasks: The tasks that it was waiting for when it was cancelled.
        count: Records that a stop has used up this attempt.
        is_cancelled: Returns True once an asyncio timeout around the step has cancelled it.
    """

    is_cancelled: Callable[[], bool] = bool

    def __init__(self, name: str, count: Callable[[], None], stopped: set[Attempt], leftovers: Leftovers) -> None:
        """Begin an attempt in the calling thread. It adds itself to `stopped` when it is stopped."""
        self.name, self.count, self._stopped = name, count, stopped
        self.inner: set[Attempt] = set()
        self.thread = threading.get_ident()
        self.stopped_ns = self.deadline_ns = 0
        self.timed_out = self.is_interrupted = self.is_committing = self.has_ended = False
        self.helpers: dict[object, int | None] = {}
        self.programs, self._leftovers = Programs(), leftovers
        self.awaited_tasks: list[Any] = []
        self.tasks: list[Any] = []

    def limit(self, timeout_s: float | None) -> None:
        """Start counting its timeout, unless that has begun."""
        if timeout_s is not None and not self.deadline_ns:
            self.deadline_ns = boot_ns() + round(timeout_s * NS)

    @property
    def is_overdue(self) -> bool:
        """True if its own timeout has passed."""
        return 0 < self.deadline_ns < boot_ns()

    def begin_commit(self) -> None:
        """Allow its transaction to commit. Raises StepTimeout if it is too late."""
        self.is_committing = True  # first: a stop from another thread then either sees this, or is seen below
        if self.stopped_ns or self.is_overdue or self.is_cancelled():
            self.is_committing = False
            raise StepTimeout

    def stop(self, thread: int | None = None) -> None:
        """Stop it and the steps within it. `thread` gets the exception. Takes no lock: signal handlers call it."""
        self.is_interrupted |= self.thread == thread
        self.stopped_ns = self.stopped_ns or boot_ns()
        self._stopped.add(self)
        self._leftovers.record_stop(self.programs, is_timeout=self.timed_out)
        for attempt in list(self.inner):
            attempt.stop(thread)

    def time_out(self, thread: int, interrupt: Callable[[type[BaseException]], None]) -> None:
        """Raise its timeout in the thread that calls its function, and cancel its statements."""
        self.timed_out = True
        self.stop(thread)
        statements = statements_in(self._stacks(thread))
        interrupt(interruption_for(thread, statements, StepTimeout))
        cancel_statements(statements, self._leftovers)
        if WINDOWS or thread != threading.main_thread().ident:  # no signal ends its wait
            self.programs.kill(only_awaited=True)

    def end(self) -> None:
        """Record that its function has ended. If it was stopped, kill the subprocesses that no other job can use."""
        if self.stopped_ns:
            self.programs.kill(only_awaited=self._leftovers.shares_process)
            self._leftovers.tasks += [task for task in self.tasks if not self._awaits(task)]
        self.has_ended = True

    def unblock_helpers(self) -> None:
        """Kill the subprocesses and cancel the statements that its helper threads wait for, except for its commit."""
        if self.has_ended:
            self.programs.kill(only_awaited=True)
        if not self.is_committing:
            cancel_statements(statements_in(self._stacks()), self._leftovers)

    def _awaits(self, task: Any) -> bool:
        return bool(task.cancelling()) or task in self.awaited_tasks

    def _stacks(self, *more: int) -> dict[int, list[Any]]:
        return stacks_of({*more, *filter(None, list(self.helpers.values()))})

    @property
    def running_tasks(self) -> list[Any]:
        """Those of `tasks` that may still have an effect."""
        return [task for task in self.tasks if not task.done() and task.get_loop().is_running()]

    @property
    def is_running(self) -> bool:
        """True while its function or its threads run, or a task or subprocess that it was blocked on."""
        return bool(
            not self.has_ended or self.helpers or self.programs.are_dying or any(map(self._awaits, self.running_tasks))
        )
