"""Listening for a store's notifications."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from storekit import WAIT_S, Rig

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord


class Ear:
    """Listens to a topic of a store."""

    def __init__(self, store: JobStore, topic: str) -> None:
        self._notified = threading.Semaphore(0)
        self.store = store
        self.thread: threading.Thread | None = None
        self.subscription = store.listen(topic, self._receive)

    def _receive(self) -> None:
        self.thread = threading.current_thread()
        self._notified.release()

    def wait_notified(self) -> bool:
        """Return whether a notification arrives before the deadline."""
        return self._notified.acquire(timeout=WAIT_S)

    def was_notified(self) -> bool:
        """Return whether a notification has arrived since the last call."""
        return self._notified.acquire(blocking=False)


def await_end(rig: Rig, job_id: str = "a") -> tuple[Ear, JobRecord | None]:
    """Listen from another client, then ask."""
    store = rig.another()
    ear = Ear(store, f"job-{job_id}")
    return ear, store.await_end(job_id)


def silent(rig: Rig, ear: Ear) -> bool:
    """No notification has come, although a later one of another topic has."""
    after = Ear(ear.store, "after")
    rig.store.notify("after")
    return after.wait_notified() and not ear.was_notified()
