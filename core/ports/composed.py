"""The store methods that are built on key-value entries. Every store inherits them."""

from __future__ import annotations

from typing import Protocol

from callboard.core.execution.run_entries import RunEntries
from callboard.core.execution.slots import Slots
from callboard.core.kv.store import KvStore, StoreTime
from callboard.core.limits.stored_admission import AdmissionStore
from callboard.core.monitoring.minutes import Minutes
from callboard.core.scheduling.stored_cron import CronEntries
from callboard.core.storage.queues import QueueSettings
from callboard.core.storage.wait_list_reads import WaitListReads
from callboard.core.workflows.stored_plans import FlowStore


class Composed(
    CronEntries,
    Minutes,
    QueueSettings,
    Slots,
    FlowStore,
    AdmissionStore,
    RunEntries,
    WaitListReads,
    StoreTime,
    KvStore,
    Protocol,
):
    """A closed set of mixins. A new feature is instead a file of functions over `KvStore`."""
