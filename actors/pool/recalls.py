"""A Worker's withdrawal of jobs: those cancelled, or recalled by an admin command (`core/commands/recalls.py`)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.framework.base import Actor, Component, handles
from callboard.core.commands.recalls import recalls_for
from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.messages import CancelJobs, RecallsDue, RecallsRead
from callboard.core.records import AssignedRange, Outcome, OutcomeKind, Token

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.actors.pool.completions import CompletionBuffer
    from callboard.actors.pool.worker_pool import WorkerPool


class Recalls(Component):
    """The recalls and cancellations of one Worker. At most one read waits for the I/O thread."""

    def __init__(self, actor: Actor, pool: WorkerPool, ends: CompletionBuffer) -> None:
        super().__init__(actor)
        self._pool = pool
        self._ends = ends
        self._waits = False
        self._purged: set[Token] = set()
        self._recall_error = ""
        self._cancelling: set[Token] = set()

    @handles(RecallsDue)
    def recalls_due(self, _message: RecallsDue) -> None:
        """Read which prefetched jobs are recalled, after the fetches queued so far."""
        if self._pool.io is not None and self._pool.session is not None and not self._waits:
            self._waits = True
            self._pool.io.run(self._call)

    def _call(self) -> None:
        self._waits = False
        try:
            found = recalls_for(self.parts.store, self.parts.info.node)
        except QueueError as error:
            self.tell_self(RecallsRead(error=str(error)))
            return
        if found:
            self.tell_self(RecallsRead(tuple(found), tuple(token for token, purges in found.items() if purges)))

    @handles(RecallsRead)
    def recalls_read(self, message: RecallsRead) -> None:
        """Give up the recalled jobs that have not started."""
        pool = self._pool
        if message.error and message.error != self._recall_error:
            self.emit("worker.recall_failed", error=message.error)
        self._recall_error = message.error
        pool.adopt_dispatched()
        self._purged = {token for token in (*self._purged, *message.purged) if token in pool.held}
        if tokens := frozenset(token for token in message.tokens if token in pool.held):
            self.end_unstarted(pool.starts.withdraw(sorted(tokens)), EndKind.NOT_STARTED)
            pool.executor.withdraw(tokens)

    def applied_to(self, outcome: Outcome) -> Outcome:
        """Return the outcome to report: a purged job that never started is deleted, not released."""
        if outcome.kind is OutcomeKind.HANDED_BACK and outcome.error is None and outcome.held.token in self._purged:
            return outcome._replace(kind=OutcomeKind.PURGED)
        return outcome

    @handles(CancelJobs)
    def cancel_jobs(self, message: CancelJobs) -> None:
        """Stop running jobs that an operator cancelled. Heartbeats repeat open cancels: log each once."""
        self._cancelling = {token for token in self._cancelling if token in self._pool.held}
        for cancel in message.cancels:
            if cancel.token in self._pool.held:
                if cancel.token not in self._cancelling:
                    self._cancelling.add(cancel.token)
                    self.emit("worker.cancelling", job=cancel.id)
                self._cancel(cancel.token)

    def _cancel(self, token: Token) -> None:
        if waiting := self._pool.starts.withdraw([token]):
            self.end_unstarted(waiting, EndKind.CANCELLED)
        else:
            self._pool.executor.cancel(token)

    def end_unstarted(self, ranges: Sequence[AssignedRange], kind: EndKind) -> None:
        """End jobs that waited for a permit as if they had waited for a slot."""
        if ranges:
            self._ends.on_ends((), [RunEnd(assigned.job.token, kind) for assigned in ranges])
