"""A replay knows each method of a store: what is new there reads or writes, and somebody has to say which."""

from __future__ import annotations

from callboard.core.ports import JobStore
from callboard.fakes.read_only_store import READS, _ReadOnlyStore

REFUSED = {
    # an operator's
    "adopt",
    "cancel",
    "forget_failed",
    "lift_desired",
    "prune_finished",
    "purge",
    "retry_failed",
    "retry_all_failed",
    "retry_these",
    "set_desired",
    "set_draining",
    "set_limits",
    "set_paused",
    "set_queue",
    # a node's
    "assign",
    "beat",
    "begin_term",
    "close_session",
    "end_session",
    "finish",
    "subscribe_dispatch",
    "poll",
    "mark_started",
    "open_session",
    "promote_due",
    "prune",
    "remember",
    "report",
    "report_progress",
    "survey",
    "take",
    "erase",
    "tombstones",
    "drop_queue",
}


def test_each_method_of_a_store_is_read_answered_or_refused() -> None:
    answered = {name for name in vars(_ReadOnlyStore) if not name.startswith("_")}
    known = {name for name in dir(JobStore) if not name.startswith("_")}
    assert known - READS - answered == REFUSED, "a new read goes into READS, and what writes into REFUSED above"
    assert not READS & (answered | REFUSED) - {"job", "records", "await_end"}
