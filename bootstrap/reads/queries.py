"""`queue.query`: the wait for a value that a job publishes."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from callboard.core.durable.published import read_value, value_name
from callboard.core.errors import NotFound, StoreUnavailable
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME
from callboard.reads.results import returned_by

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord


class Query:
    """An `AwaitedStep` for a published value."""

    def __init__(self, store: JobStore, job_id: str, name: str) -> None:
        """Validate the name without reading the store. Raises InvalidArgument."""
        self._store, self._job_id, self._name = store, job_id, value_name(name)
        self.goal = f"published {name!r}"
        self.value: Any = None

    def peek(self) -> bool:
        """Read the value once. A wait also needs a subscription and the job's record, and retries in an outage."""
        with suppress(StoreUnavailable):
            return self._read()
        return False

    def _read(self) -> bool:
        found = read_value(self._store, self._job_id, self._name)
        self.value = found.get(self._name)
        return bool(found)

    def is_there(self, record: JobRecord) -> bool:
        """Read the value. Raises JobFailed or NotFound if the job has ended without it."""
        if record.name == FLOW_NAME:
            raise NotFound(f"{record.id} is a workflow, which publishes nothing: query its job {record.id}~STEP",
                           record.id)
        if (is_found := self._read()) or record.state in LIVE:
            return is_found
        if record.state is not JobState.COMPLETED:
            returned_by(self._store, record)
        raise NotFound(f"job {record.id} ({record.name}) has completed, and has not {self.goal}: `callboard job "
                       f"{record.id}` shows its values", record.id)
