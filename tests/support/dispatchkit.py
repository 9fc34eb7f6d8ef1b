"""Direct dispatch on a store, without a node."""

from __future__ import annotations

import queue
from contextlib import contextmanager
from typing import TYPE_CHECKING

from storeplaces import PLACES, sealed_place

from callboard.core.records import (
    AssignReceipt,
    DirectDispatch,
    JobState,
    Plan,
)

if TYPE_CHECKING:
    from storekit import Rig

RUNNING, READY = JobState.RUNNING, JobState.READY
CARRY_OUT = {name: place for name, place in PLACES.items() if name != "sqlite"} | {"sealed": sealed_place}


@contextmanager
def dispatches(rig: Rig, session, pool="q"):
    """Collect the jobs that pushes dispatch to a pool."""
    dispatched = queue.Queue()
    subscription = rig.store.subscribe_dispatch(session, pool, dispatched.put)
    try:
        yield dispatched
    finally:
        subscription.close()


def leave(rig: Rig, session, most=1, name="q", pool=None) -> AssignReceipt:
    """The leader waits, and leaves a dispatch rule."""
    getattr(rig.store, "_undispatched", set()).clear()  # else PostgreSQL learns of the rule only by the next push
    rig.store.assign(rig.epoch, Plan())
    return rig.store.assign(rig.epoch, Plan(dispatch_rules=(DirectDispatch(session, pool or name, name, most),)))


def waits(rig: Rig, job_id: str = "a", **options) -> None:
    """The job is pushed, and no rule dispatches it."""
    assert rig.push(job_id, **options).new == 1
    assert rig.state(job_id) is not RUNNING
