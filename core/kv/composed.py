"""The store methods that are built on key-value entries. Every store inherits them."""

from __future__ import annotations

from typing import Protocol

from callboard.core.kv.admission import AdmissionStore
from callboard.core.kv.clock import StoreTime
from callboard.core.kv.cron import CronEntries
from callboard.core.kv.minutes import Minutes
from callboard.core.kv.queues import QueueSettings
from callboard.core.kv.runs import RunEntries
from callboard.core.kv.slots import Slots
from callboard.core.kv.store import KvStore
from callboard.core.kv.wait_lists import WaitListReads
from callboard.core.kv.workflows import FlowStore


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
