"""`queue.result(id, step=)`: the result of one step, while its job or workflow is still running."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from callboard.backends.durable.step_values import decode_untyped
from callboard.core.durable.gathered_results import missing_results
from callboard.core.durable.history import History, load_history
from callboard.core.durable.history_format import is_result
from callboard.core.durable.steps import pack_steps, step_name
from callboard.core.errors import NotFound
from callboard.core.execution.run_entries import watched_id
from callboard.core.kv.kinds import STEP
from callboard.core.kv.values import Change, Put
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.results.large_results import whole
from callboard.core.results.result_types import child_result, winner_in
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.workflows.stored_plans import read_flow
from callboard.reads.results import returned_by
from callboard.reads.workflows import steps_of

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord


class StepResult:
    """The wait for one step. `value` is there once `is_there` has returned True."""

    def __init__(self, store: JobStore, name: str, *, only_reads: bool = False) -> None:
        """Validate the step's name. With `only_reads`, the job is not asked to notify. Raises InvalidArgument."""
        self._store, self.name = store, step_name(name)
        self.goal = f"done step {name!r}"
        self._needs_watch = not only_reads
        self.value: Any = None
        self.poll_s = float("inf")

    def peek(self) -> bool:
        """Return False: only the job's record says where its steps are."""
        return False

    def is_there(self, record: JobRecord) -> bool:
        """Read the step. Raises JobFailed or NotFound if the job has ended without it."""
        names = self._read_workflow(record) if record.name == FLOW_NAME else self._read_job(record)
        if self.name in names or record.state in LIVE:
            return self.name in names
        if record.state is not JobState.COMPLETED:
            returned_by(self._store, record)
        raise NotFound(
            f"job {record.id} ({record.name}) has completed without a result of step {self.name!r}; its "
            f"steps: {', '.join(map(repr, names[:20])) or 'none'}",
            record.id,
        )

    def _read_workflow(self, record: JobRecord) -> list[str]:
        if read_flow(self._store, record.id) is None:  # the leader has not begun it
            return []
        done = {name: step for name, step in steps_of(self._store, record.id).items() if step.state == "done"}
        if self.name in done:
            self.value = done[self.name].result()
        return list(done)

    def _read_job(self, record: JobRecord) -> list[str]:
        store, job_id = self._store, record.id
        if self._needs_watch and record.state in LIVE:
            put = Put(STEP, watched_id(job_id), pack_steps({}, ""), job_id)
            self._needs_watch = not store.apply_changes([Change([put], owner=job_id)]).done[0]
        entries = load_history(store, job_id)
        if self.name not in entries:
            entries |= missing_results(store, record, entries, self.name).get(self.name, {})
        if self.name in entries:
            self.value = stored_result(store, entries, self.name)
        return [name for name in entries if is_result(name)]


def stored_result(store: JobStore, entries: Mapping[str, bytes], name: str) -> Any:
    """Decode the result of a job's step, child or `wait_first`."""
    value = decode_untyped(whole(store, entries[name]))
    waits = History(entries).waits
    if waits("run").key(name) in entries:
        return child_result(value)
    return winner_in(value) if waits("first").key(name) in entries else value
