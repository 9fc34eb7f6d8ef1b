"""A warm shutdown of the prefork pool when a platform sends SIGTERM to all processes, as Heroku and systemd do.

Celery stops a task by the same signal, and Python does not tell who sent one. So the worker writes into shared memory
which processes it terminates, and that it shuts down.
"""

from __future__ import annotations

import mmap
import os
import signal
import time
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from billiard import pool, popen_fork
from celery import signals
from celery.worker import state

from callboard.backends.executors.runs.interruption import SeenPrograms, may_be_of_sigterm, sigterm_wait_s, wait_until
from callboard.backends.system import children_usage

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import FrameType

_PIDS: Final = 1 << 22
_SHUTDOWN: Final = 0
"""The flag of the warm shutdown. Any other is that of a pid."""
_WAIT_S: Final = 2.0
"""The time by which the worker may get the signal later than its pool."""
_POLL_S: Final = 0.01


class PoolSignals:
    """The flags that a worker shares with the processes that it forks, and their handler of SIGTERM."""

    def __init__(self) -> None:
        self._flags = mmap.mmap(-1, _PIDS)  # only written pages take memory
        self._worker_pid = os.getpid()
        self._pool_pid = 0
        self._has_sigterm = False
        self._usage_before: object = None
        self._exit: Callable[[int, FrameType | None], object] | None = None

    def install(self) -> None:
        """Record this worker's own signals and its shutdown."""
        terminate, terminate_job = popen_fork.Popen.terminate, pool.Pool.terminate_job

        def flag_and_terminate(process: Any) -> None:
            self._flags[process.pid] = 1
            terminate(process)

        def flag_and_terminate_job(processes: Any, pid: int, sig: int | None = None) -> None:
            if sig in (None, signal.SIGTERM):
                self._flags[pid] = 1
            terminate_job(processes, pid, sig)

        popen_fork.Popen.terminate = flag_and_terminate
        pool.Pool.terminate_job = flag_and_terminate_job
        signals.worker_shutting_down.connect(self._on_shutdown)
        signals.worker_process_init.connect(self._on_process_start)
        signals.worker_process_shutdown.connect(self._on_process_end)

    def _on_shutdown(self, how: str, **_: Any) -> None:
        self._flags[_SHUTDOWN] = how == "Warm"

    def _on_process_start(self, **_: Any) -> None:
        if os.getpid() != self._worker_pid:
            self._pool_pid = os.getpid()
            self._flags[self._pool_pid] = 0

    def _on_process_end(self, **_: Any) -> None:
        self._pool_pid = 0

    def before_task(self) -> None:
        """Take over SIGTERM in a process of the pool. billiard sets its handler only after `worker_process_init`."""
        self._usage_before = children_usage()
        if self._pool_pid and self._exit is None and callable(handler := signal.getsignal(signal.SIGTERM)):
            self._exit = handler
            signal.signal(signal.SIGTERM, self._on_sigterm)

    def interrupts(self, error: Exception) -> bool:
        """Return True if SIGTERM to all processes can have caused a task's error."""
        if self._pool_pid:
            programs = SeenPrograms(self._usage_before)
            has_sigterm = wait_until(lambda: self._has_sigterm, programs.wait_s(error))
            return has_sigterm and may_be_of_sigterm(error, programs, is_verdict=False)
        # Any other pool runs in the worker, which gets the signal at each shutdown. Only a failed program shows more.
        wait_s = sigterm_wait_s(error)
        return wait_s > 0 and wait_until(
            lambda: state.should_stop is not None and state.should_stop is not False, wait_s
        )

    def _on_sigterm(self, number: int, frame: FrameType | None) -> None:
        deadline_s = time.monotonic() + _WAIT_S
        while self._pool_pid == os.getpid() and not self._flags[self._pool_pid] and time.monotonic() < deadline_s:
            if self._flags[_SHUTDOWN]:
                self._has_sigterm = True
                return
            time.sleep(_POLL_S)  # a lock that is shared with the worker would stay held if this process were killed
        if self._exit is not None:
            self._exit(number, frame)


@cache
def pool_signals() -> PoolSignals:
    """Return this worker's flags."""
    return PoolSignals()
