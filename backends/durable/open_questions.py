"""The questions that a run has open. Their entry in the list of approvals is written with the job's history."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.locks import new_lock
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.approvals import Asked, Asking, asking_in, index_writes, question_id
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import Put

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.backends.durable.run_state import RunState
    from callboard.backends.durable.waits import Wait


class OpenQuestions:
    """The questions of one run. Thread-safe; only `ask` blocks, and it can be called again after an error."""

    def __init__(self, state: RunState) -> None:
        self._job, self._history = state.context, state.history
        self._lock = new_lock()
        self._reached: set[str] = set()
        self._closed: set[Wait] = set()

    def ask(self, waits: Sequence[Wait]) -> None:
        """List the questions of these waits, which are not over. Store the new ones, and call the hooks for those."""
        job_id = self._job.job_id
        with self._lock:
            asked = {
                Asked(job_id, name, wait.begun.since_ms, wait.begun.until_ms): wait
                for wait in waits
                if wait not in self._closed
                for name in wait.questions
            }
            if not asked:
                return
            new = [one for one in asked if self._history.asked.get(one.name) != _mark(one)]
            self._reached.update(one.name for one in asked)
            # Also if nothing is new: the leader has unlisted a job that failed before an operator retried it.
            self._list(
                list({one.name: one for one in (*self._listed(), *asked)}.values()),
                *(Put(DATA, question_id(job_id, one.name), asked[one].questions[one.name], job_id) for one in new),
            )
        if new:
            self._history.write()
        for one in new:
            for hook in hooks.approval.values():
                asked[one].call.in_context(hook, self._job, one)
            self._history.asked.put(one.name, _mark(one))

    def close(self, wait: Wait) -> None:
        """Unlist the questions of a wait that is over or cancelled."""
        if wait.questions:
            self._closed.add(wait)
            self._keep(lambda name: name not in wait.questions)

    def close_unreached(self) -> None:
        """Unlist the questions that only earlier runs have asked, as before a change of the job's code."""
        self._keep(self._reached.__contains__)

    def _keep(self, is_open: Callable[[str], bool]) -> None:
        with self._lock:
            listed = self._listed()
            if len(kept := [one for one in listed if is_open(one.name)]) < len(listed):
                self._list(kept)

    def _listed(self) -> Sequence[Asked]:
        data = self._history.asking.get()
        return asking_in(self._job.job_id, data).waits if data else ()

    def _list(self, waits: Sequence[Asked], *questions: Put) -> None:
        asking, tenant = Asking(self._history.mailbox_ids, waits), self._job.tenant
        self._history.asking.set(asking.pack(), *questions, *index_writes(asking, tenant.name if tenant else None))


def _mark(asked: Asked) -> bytes:
    """Return what tells this wait from that of a fork, a rerun or an earlier `wait_first`."""
    return f"{asked.job_id} {asked.since_ms}".encode()
