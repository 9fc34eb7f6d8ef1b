"""A Worker's reports of its runs; see `core/execution/run_reports.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.framework.base import Actor, Component
from callboard.core.errors import QueueError
from callboard.core.execution.run_reports import RunLog, as_attempts
from callboard.core.storage.payload_keys import sealing_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.actors.pool.worker_pool import WorkerPool
    from callboard.core.execution.runs import RunEnd
    from callboard.core.kv.values import Change
    from callboard.core.records import Completed, Outcome


class RunReporter(Component):
    """The writer of one pool's reports. At most one waits for the I/O thread."""

    def __init__(self, actor: Actor, pool: WorkerPool) -> None:
        super().__init__(actor)
        self._pool = pool
        self._log = RunLog(names_errors=sealing_of(self.parts.store) is None)  # reports are not encrypted
        self._waits = self._is_lost = False

    def ended(self, outcomes: Sequence[Outcome | Completed], ends: Sequence[RunEnd]) -> None:
        """Count runs. A failure is reported before its outcome, so that the leader knows of it before the retry."""
        if self.parts.config.detects_outliers:
            log, now_s = self._log, self.now()
            log.add(as_attempts(outcomes, ends), self._pool.held.get, now_s)
            if log.is_urgent(now_s):
                self._send()

    @property
    def keeps_failing(self) -> bool:
        return self._log.keeps_failing

    def poll(self) -> None:
        """Report if that is due."""
        if self._is_lost:
            self._is_lost = False
            self._log.report_lost()
        if self.parts.config.detects_outliers and self._log.tick(
            {job.name for job in self._pool.executor.running()}, self.now()
        ):
            self._send()

    def _send(self) -> None:
        pool = self._pool
        if (
            pool.session is not None
            and pool.io is not None
            and not (self._waits or pool.stopping or pool.outbox.retry_s)
        ):
            self._waits = True
            change = self._log.report((pool.session, pool.config.name), self.now())
            pool.io.run(lambda: self._write(change))

    def _write(self, change: Change) -> None:
        self._waits = False
        try:
            self.parts.store.apply_changes([change])
        except QueueError as error:
            self._is_lost = True
            self.emit("worker.report_delayed", error=str(error))
