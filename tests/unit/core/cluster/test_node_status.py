"""A node's stored status and requests: their signatures, their age, and what a client makes of them."""

from __future__ import annotations

from contextlib import closing

import pytest

from callboard.backends.store.memory import MemoryStore
from callboard.core.cluster import node_requests
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.cluster.node_status import put_status, read_statuses
from callboard.core.errors import CodecError
from callboard.core.kv.values import Change
from callboard.core.messages import AskStatus, NodeStatus, PurgeQueue
from callboard.core.records import FenceView, JobRecord, JobState, NodeInfo, PoolReport, QueueShare, SessionView
from callboard.testing import FakeClock

KEYS, OTHER, NONE = ClusterKeys(["a" * 32]), ClusterKeys(["b" * 32]), ClusterKeys()
VIEW = SessionView(1, NodeInfo("n", "boot"), 1, 10.0, ())
FENCE = FenceView(5, "boot", "c", "b", 1)
STATUS = NodeStatus(
    "n",
    "boot",
    1,
    leading=False,
    epoch=0,
    session=1,
    actors={},
    pools=(PoolReport("q", (QueueShare("q"),), 2, 9),),
    running=(("of-acme", "send", "q", 7, 1.0), ("ended", "send", "q", 8, 1.0)),
)


def read(put, age_s=0.0, keys=KEYS):
    with closing(MemoryStore(clock=(clock := FakeClock()))) as store:
        store.apply_changes([Change([put])])
        clock.advance(age_s)
        return read_statuses(store, [VIEW], keys).get("boot")


def row(job_id, **times):
    return JobRecord(job_id, "send", "q", JobState.RUNNING, 0, 0, 0, None, 0, 0, None, None, "n", b"", None, **times)


@pytest.mark.parametrize(("age_s", "is_fresh"), [(4.9, True), (5.1, False)])
def test_a_status_is_fresh_for_two_heartbeats(age_s, is_fresh):
    assert read(put_status(STATUS, 0, KEYS), age_s).is_fresh is is_fresh


@pytest.mark.parametrize(("writer", "reader"), [(KEYS, OTHER), (KEYS, NONE), (NONE, KEYS)])
def test_a_status_under_another_key_is_ignored(writer, reader):
    assert read(put_status(STATUS, 0, writer), keys=reader) is None


@pytest.mark.parametrize("data", [b"", b"\xc1", NONE.signed(b"\x01", "")])
def test_a_damaged_status_is_ignored(data):
    assert read(put_status(STATUS, 0, NONE)._replace(data=data), keys=NONE) is None


def test_running_jobs_are_brought_up_to_date_and_their_ids_are_not_stored():
    stored = read(put := put_status(STATUS, 0, KEYS), 2.0)
    rows = [row("of-acme"), row("begun", started_ms=stored.now_ms - 500), row("prefetched")]
    assert stored.current(FENCE, rows).running == (("of-acme", "send", "q", 7, 3.0), ("begun", "send", "q", 0, 0.5))
    assert b"acme" not in put.data


@pytest.mark.parametrize(("last_epoch", "leads"), [(4, True), (5, False)])
def test_a_node_leads_if_it_was_elected_since_but_not_if_it_has_stepped_down(last_epoch, leads):
    assert read(put_status(STATUS, last_epoch, KEYS)).current(FENCE, []).leading is leads


@pytest.mark.parametrize(
    ("message", "keys", "changed", "reason"),
    [
        (PurgeQueue("q"), KEYS, {}, "not allowed"),
        (AskStatus(), NONE, {}, "not signed"),
        (AskStatus(), OTHER, {}, "not authentic"),
        (AskStatus(), KEYS, {"list_name": "requests-2"}, "not authentic"),
    ],
)
def test_requests_are_refused(message, keys, changed, reason):
    (put,) = node_requests.asking({"a": 1}, message, keys).writes
    with pytest.raises(CodecError, match=reason):
        node_requests.request_in(put._replace(**changed), KEYS)
