"""The store methods that are built on key-value entries. Every store inherits them."""

from __future__ import annotations

from typing import Protocol

from callboard.core.notes.clock import StoreTime
from callboard.core.notes.cron import CronEntries
from callboard.core.notes.flows import FlowStore
from callboard.core.notes.gates import GateStore
from callboard.core.notes.lines import LineReads
from callboard.core.notes.minutes import Minutes
from callboard.core.notes.queues import QueueSettings
from callboard.core.notes.runs import RunNotes
from callboard.core.notes.slots import Slots
from callboard.core.notes.store import NoteStore


class Composed(
    CronEntries,
    Minutes,
    QueueSettings,
    Slots,
    FlowStore,
    GateStore,
    RunNotes,
    LineReads,
    StoreTime,
    NoteStore,
    Protocol,
):
    """A closed set of mixins. A new feature is instead a file of functions over `NoteStore`."""
