"""Injected faults for G4: leaders' operations are logged, one may be delayed, and an old leader accepted."""

import functools
import os
import time
from pathlib import Path

from callboard.actors import scheduler
from callboard.backends.cluster.base import ClusterBase
from callboard.backends.store.sql import SqlStore, leader
from callboard.backends.store.sql.tx import Tx
from callboard.core.errors import QueueError, StaleEpoch
from callboard.core.limits import prefetch

OPERATIONS = ("survey", "assign", "promote_due", "end_session", "prune")


def leader_operations():
    """A line of acts-NODE.txt for each: `act epoch sent_s answered_s outcome jobs`, by the boot clock.

    An assign that has something to give is held on its way to the store for as long as there is a file hold-NODE, as
    in a thread that the kernel stops just there; held-NODE tells that there is one.
    """
    from callboard.backends.store.redis.store import RedisStore  # noqa: PLC0415 - only where it is planted

    for store in (SqlStore, RedisStore):
        store.begin_term = _recorded("begin_term", store.begin_term)
        for name in OPERATIONS:
            setattr(store, name, _recorded(name, getattr(store, name)))
    scheduler.fire_ticks = _recorded("fire_ticks", scheduler.fire_ticks)


def _recorded(name, operation):
    @functools.wraps(operation)
    def call(self, epoch, *args):
        if name == "assign" and not args[0].empty:
            _hold()
        sent_s, outcome, answer = boot_s(), "ok", None
        try:
            answer = operation(self, epoch, *args)
        except QueueError as error:
            outcome = type(error).__name__
            raise
        finally:
            number = epoch.number if name != "begin_term" else answer.number if answer else 0
            jobs = sum(answer.assigned.values()) if name == "assign" and answer else 0
            _record(f"{name} {number} {sent_s:.6f} {boot_s():.6f} {outcome} {jobs}\n")
        return answer

    return call


def boot_s():
    """Seconds of CLOCK_BOOTTIME, as in all evidence."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def _place(what, suffix=""):
    return Path(os.environ["FAULT_FOLDER"]) / f"{what}-{os.environ['FAULT_NODE']}{suffix}"


def _hold():
    hold = _place("hold")
    if hold.exists():
        _place("held").touch()
    while hold.exists():
        time.sleep(0.002)


def _record(line):
    """One write with O_APPEND: whole lines, or none."""
    file = os.open(_place("acts", ".txt"), os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    os.write(file, line.encode())
    os.close(file)


# Mutants, each planted behind `leader_operations`
# ---------------------------------------------------------------------------


def no_epoch_check():
    """G4: any leader may act."""
    Tx.fenced = lambda _self, _epoch: None


def epoch_checked_apart():
    """G4: the fence is read in a statement of its own, and the operation does not check it again."""
    assign = SqlStore.assign

    def apart(self, epoch, *args):
        if self.fence()[:2] != epoch:
            raise StaleEpoch("not the store's epoch")
        return assign(self, epoch, *args)

    SqlStore.assign = apart
    no_epoch_check()


def any_cluster_leads():
    """G4: a store takes leaders from whichever cluster they come."""
    next_epoch = leader._next_epoch

    def blind(row, claim, now_ms):
        if claim.cluster_id == row.cluster_id:
            return next_epoch(row, claim, now_ms)
        return row.epoch + 1

    leader._next_epoch = blind


def keeps_its_lease():
    """G7: who leaves in good order lets its lease run out."""
    ClusterBase.resign = lambda _self, _term: None


def all_jobs_are_brief():
    """No bug: a key gets prefetched jobs however slow the machine is."""
    prefetch.BRIEF_MS = 600_000


LEADER_PLANTS = (
    leader_operations,
    no_epoch_check,
    epoch_checked_apart,
    any_cluster_leads,
    keeps_its_lease,
    all_jobs_are_brief,
)
