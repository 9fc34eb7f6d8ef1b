"""The store methods that are built on a store's own operations. Every store inherits them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.execution.run_entries import RunEntries
from callboard.core.execution.slots import Slots
from callboard.core.kv.store import KvStore, StoreTime
from callboard.core.storage.queues import QueueSettings
from callboard.core.storage.wait_list_reads import WaitListReads

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import JobRecord


class Composed(QueueSettings, Slots, RunEntries, StoreTime, KvStore, WaitListReads, Protocol):
    """A closed set of mixins for the plain queue. A feature is instead a file of functions that take a store."""

    def stored_records(self, job_ids: Sequence[str]) -> tuple[JobRecord, ...]:
        """Return the jobs' records as they are stored: a store with a payload key does not decrypt them."""
        return self.records(job_ids)
