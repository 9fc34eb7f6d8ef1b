"""The results of gathered children that have completed while their parent slept on, and that its history lacks."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.durable.children import parent_of
from callboard.core.durable.gathers import GATHERED_MIN
from callboard.core.durable.history import History
from callboard.core.durable.history_format import Begun
from callboard.core.durable.rewind import open_children
from callboard.core.execution.result import encode_returned
from callboard.core.records import JobState
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.workflow_results import kept_plan, step_value

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord


def missing_results(
    store: JobStore, job: JobRecord, stored: Mapping[str, bytes], only: str | None = None
) -> dict[str, dict[str, bytes]]:
    """Return the entries that a wake-up would have stored for each such child, or for one, in the order of their ends.

    Raises:
        ResultLost: A large result can't be found.
        CodecError: An entry can't be read.
    """
    history = History(stored)
    if job.state is JobState.COMPLETED or history.awaited.get() < GATHERED_MIN:
        return {}
    races = tuple(f"{name}/" for name in history.waits("first").names())
    names = {
        child: name
        for name, child in open_children(stored).items()
        if only in (None, name) and not name.startswith(races)
    }
    # A pruned child has left no time of its end, so its start stands in.
    ends_ms = {child: begun.since_ms for child, name in names.items() if (begun := history.waits("run").get(name))}
    for part in in_parts(list(names)):
        for record in store.records(part):
            end_ms = ends_ms[record.id] = record.finished_ms or 0
            if record.state is not JobState.COMPLETED or end_ms > (job.finished_ms or end_ms):
                del ends_ms[record.id]
    found: dict[str, dict[str, bytes]] = {}
    for child in sorted(ends_ms, key=ends_ms.__getitem__):
        if (plan := kept_plan(store, child)) is not None and (link := parent_of(store, child)) is not None:
            name = names[child]
            value = step_value(store, child, plan, link.last_step, bytes) if link.last_step else None
            found[name] = {history.done_at.key(name): Begun(ends_ms[child]).pack(), name: encode_returned(value, None)}
    return found
