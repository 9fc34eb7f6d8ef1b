"""A single-job process: one job at a time, in the main thread."""

from __future__ import annotations

import os
import signal
import threading
import time
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.engine_port import run_parts
from callboard.backends.executors.shared_memory import FIRST_SLOT, OVERRUN
from callboard.backends.executors.usage import OwnUsage
from callboard.backends.executors.wire import ToProcess
from callboard.backends.executors.worker_process.base import WorkerProcess
from callboard.backends.executors.worker_process.program_output import MarkerWriter
from callboard.backends.executors.worker_process.slot import Slot
from callboard.backends.interpreter.process_state import surroundings
from callboard.backends.interpreter.statements import interrupt_statements
from callboard.backends.system import SOFT_SIGNAL, boot_ns

if TYPE_CHECKING:
    from types import FrameType

    from callboard.backends.executors.runs.endings import Ending
    from callboard.backends.executors.runs.run import Run
    from callboard.core.context import JobContext

_OVERRUN: Final = FIRST_SLOT + OVERRUN
_SENT_S: Final = 1.0
"""The longest wait for an interrupted job's SQL cancellations to be sent. It is taken from the job's cleanup time."""
_HELPERS_S: Final = 0.2
"""The time in which an interrupted job's threads may end, as after their statements were cancelled."""
_POLL_S: Final = 0.01


class SingleJobProcess(WorkerProcess):
    """A worker process that runs its jobs one at a time, in order."""

    _interrupted = 0  # index of the job that TimeLimitExceeded was raised in
    _shield = 0  # above 0: a frame is being sent, and half a frame would be the end of the socket
    _cancelled = False

    def serve(self) -> None:
        """Run jobs until the node says END, or one has left this process without its output."""
        slot = self._slot = Slot(self, 0, self.aio, self._tidy)
        usage = slot.usage = OwnUsage(self.memory, self.channel)
        self._markers = MarkerWriter(self.memory)
        self.runs.before_program = self._before_program
        self.channel.request_drain = self._post
        signal.signal(SOFT_SIGNAL, self._on_signal)
        self.ready()
        while not self.is_tainted:  # else it exits with its subprocesses, and another worker process gets its jobs
            frames = self.receive(wait=False)
            if not frames:
                self.completions.report()
                if self.aio.has_loop:
                    self.idle_until_readable(self.channel.sock.fileno())
                frames = self.receive(wait=True)
            for kind, *rest in frames:
                if kind == ToProcess.END:
                    self.finish_tasks(self.aio.run, self.aio.tasks)
                    return
                if kind == ToProcess.RUN:
                    self.take(*rest)
            usage.restart(boot_ns())
            slot.work()

    def finish(self, run: Run, ending: Ending | None) -> Ending | bytes | None:
        self._markers.end()
        return super().finish(run, ending)

    def _before_program(self, job: JobContext) -> None:
        run = run_parts(job).run
        self._markers.begin(job, run.leftovers.programs, is_running=run is self._slot.run)

    def _tidy(self, run: Run) -> None:
        """Undo a job's changes to the process before reporting its outcome, so that it is blamed for lasting ones."""
        if left := surroundings.after_single_job():
            self.left_behind(run.token, left)
        if not _has_output():
            self.left_behind(run.token, "descriptor 1 or 2, which it closed")
        if self._cancelled or self.is_tainted:
            self.is_tainted = self._slot.pauses = True

    def retire_if_needed(self, run: Run) -> None:
        """See `WorkerProcess`. Here the threads and tasks of a job without steps count, too."""
        if self._cancelled:  # the node kills it
            return
        leftovers = run.leftovers
        if self._interrupted == run.index:
            until_s = time.monotonic() + _HELPERS_S
            while leftovers.helpers and time.monotonic() < until_s:
                time.sleep(_POLL_S)
            if leftovers.helpers or self.aio.tasks:
                leftovers.reason = leftovers.reason or "a thread or task that ran when it was stopped"
        super().retire_if_needed(run)
        self._slot.pauses = self.is_tainted

    def _post(self) -> None:
        """Send frames from user code, deferring the time limit meanwhile."""
        if threading.current_thread() is not threading.main_thread():
            self.channel.drain()
            return
        self._shield += 1
        try:
            self.channel.drain()
        finally:
            self._shield -= 1
        self._interrupt()

    def _on_signal(self, _number: int, _frame: FrameType | None) -> None:
        self._interrupt()

    def _interrupt(self) -> None:
        """Raise TimeLimitExceeded if the job that runs is the one that the node means, once."""
        index, run = self._slot.target.armed, self._slot.run
        if (
            not index
            or run is None
            or self._shield
            or self._interrupted == index
            or self.memory.words[_OVERRUN] != index
            or self.forked
        ):
            return
        self._interrupted = index
        self.memory.words[_OVERRUN] = 0  # else the node repeats the signal
        self._cancelled = not run.is_overdue
        is_waiting = self.aio.is_waiting
        message = run.stop(None if is_waiting else threading.get_ident(), cancelled=self._cancelled)
        raised = interrupt_statements(run.token, run.leftovers, _SENT_S)
        if not (is_waiting and self.aio.cancel(message)):
            raise getattr(run.instance, "job_stop_error", raised)(message)


def _has_output() -> bool:
    """Return True if descriptors 1 and 2 are intact. One that Python reopened would not be inheritable."""
    try:
        return os.get_inheritable(1) and os.get_inheritable(2)
    except OSError:
        return False
