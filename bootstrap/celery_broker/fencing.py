"""The check that keeps a task which was declared lost from storing a result or sending anything."""

from __future__ import annotations

import os
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from callboard.backends.system import NS, boot_ns, process_start
from callboard.connections import default_queue
from callboard.core.celery_broker import endings
from callboard.core.cluster.process_identity import GONE
from callboard.core.errors import StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.records import Token

RECHECK_S: Final = 0.5
"""The time for which an answer of the store counts, so that a loop of sends does not read before each."""
_OUTAGE_PAUSE_S: Final = 30.0
_current: Final[ContextVar[Fence | None]] = ContextVar("callboard_fence", default=None)


class TaskLost(BaseException):
    """Raised in a task that was declared lost. Celery would record an `Exception`, and send its errbacks."""


class TaskInterrupted(BaseException):
    """Raised from a task's error that came after SIGTERM to all processes. Celery records nothing, as for TaskLost."""


@dataclass(slots=True)
class Fence:
    """A run's right to write.

    Attributes:
        lease_boot_s: Until then the run can't be declared lost, unless its sidecar has died.
        sidecar_pid: 0 on a `--celery` node, whose processes die with it.
        has_begun: The task's function has been called.
        interrupts: While the fence is applied, returns True for an error that SIGTERM may have caused.
    """

    job_id: str
    token: Token
    at_most_once: bool
    lease_boot_s: float
    sidecar_pid: int = 0
    has_begun: bool = False
    interrupts: Callable[[Exception], bool] | None = None
    _pid: int = 0
    _checked_until_s: float = 0.0
    _unreachable_until_s: float = 0.0

    @contextmanager
    def applied(self, interrupts: Callable[[Exception], bool] | None = None) -> Generator[None]:
        """Fence this block, but not the processes and contexts that it leaves behind."""
        self._pid, self.interrupts = os.getpid(), interrupts
        mark = _current.set(self)
        try:
            yield
        finally:
            self._pid = 0
            _current.reset(mark)

    def check(self) -> None:
        """Raise TaskLost if the run was declared lost, and StoreUnavailable if that can't be known."""
        now_s = boot_ns() / NS
        if self._pid != os.getpid() or now_s < self._checked_until_s:
            return
        if now_s < self.lease_boot_s and not (self.sidecar_pid and process_start(self.sidecar_pid) == GONE):
            return
        if not endings.holds_job(default_queue().store, self.job_id, self.token):
            raise TaskLost
        self._checked_until_s = now_s + RECHECK_S

    def check_if_reachable(self) -> None:
        """Do as `check`, but pass in an outage. Each try may wait for a timeout, so a pause follows it."""
        if boot_ns() / NS < self._unreachable_until_s:
            return
        try:
            self.check()
        except StoreUnavailable:
            self._unreachable_until_s = boot_ns() / NS + _OUTAGE_PAUSE_S

    def check_interrupted(self, error: Exception) -> None:
        """Raise TaskInterrupted if the task is to run again in place of failing with this error."""
        if not self.at_most_once and self._pid == os.getpid() and self.interrupts and self.interrupts(error):
            raise TaskInterrupted from error

    def end(self, *, has_callbacks: bool) -> None:
        """Get the right to end the task. Raises as `check`."""
        self._checked_until_s = 0.0
        if not (has_callbacks and self.at_most_once):
            self.check()
        elif endings.claim(default_queue().store, self.job_id, self.token):
            self._pid = 0  # a later loss leaves the callbacks to this run
        else:
            self.lease_boot_s = 0.0
            raise TaskLost


def current_fence() -> Fence | None:
    """Return the fence of the task that runs here."""
    return _current.get()
