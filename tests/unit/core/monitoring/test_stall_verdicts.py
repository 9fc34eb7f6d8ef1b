"""core/monitoring/stalls.py: when a queue is stalled, and which slots count as idle."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from callboard.core.execution.readiness import Readiness
from callboard.core.messages import NodeStatus
from callboard.core.monitoring.stalls import (
    DueJob,
    Facts,
    IdlePool,
    NodeReport,
    Stall,
    by_queue,
    idle_pool,
    stalls,
    waits_for_turn,
)
from callboard.core.records import NodeInfo, PoolReport, PoolView, QueueShare, SessionId, SessionView

NOW_MS = 1_000_000
LONG_AGO_MS, LATELY_MS = NOW_MS - 90_000, NOW_MS - 29_000
READY = DueJob("mail", "j1", LONG_AGO_MS, "slot")
POOL = IdlePool("n1", frozenset({"mail", "sms"}), 0)
STALLED = Facts(NOW_MS, [READY], [POOL])


@pytest.mark.parametrize(
    ("changes", "seconds"),
    [
        pytest.param({}, 90, id="nothing starts"),
        pytest.param({"due": []}, None, id="an idle night"),
        pytest.param({"due": [READY._replace(since_ms=LATELY_MS)]}, None, id="just due on a long idle queue"),
        pytest.param({"due": [READY._replace(since_ms=NOW_MS - 30_000)]}, 30, id="the bound"),
        pytest.param({"idle": []}, None, id="busy slots"),
        pytest.param({"idle": [POOL._replace(queues=frozenset({"sms"}))]}, None, id="another queue's slot"),
        pytest.param({"idle": [POOL._replace(since_ms=LATELY_MS)]}, None, id="a node that has just started"),
        pytest.param({"idle": [POOL, POOL._replace(since_ms=LATELY_MS)]}, 90, id="beside an older one"),
        pytest.param({"active_ms": {"mail": LATELY_MS}, "has_leader": False}, None, id="a failover under a backlog"),
        pytest.param({"active_ms": {"sms": LATELY_MS}}, None, id="a shared slot has just got free"),
        pytest.param({"active_ms": {"other": NOW_MS, "mail": NOW_MS - 40_000}}, 40, id="other pools work"),
        pytest.param(
            {"due": [READY._replace(needs="leader")], "active_ms": {"mail": NOW_MS}}, 90, id="only delayed jobs stay"
        ),
    ],
)
def test_queue_is_stalled_only_if_a_job_should_long_have_started(changes, seconds):
    found = by_queue(stalls(STALLED._replace(**changes)).values())
    assert [(one.queue, one.seconds) for one in found] == ([] if seconds is None else [("mail", seconds)])


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({}, "slots are idle on n1. The store may be locked"),
        ({"has_leader": False}, "slots are idle on n1, but no node leads"),
        ({"idle": [POOL._replace(trouble="node n1 does not report")]}, "node n1 does not report"),
        ({"due": [READY._replace(needs="node", node="n2")]}, "node n2 holds one"),
    ],
)
def test_known_cause_explains_a_stall(changes, cause):
    (stall,) = stalls(STALLED._replace(**changes)).values()
    assert stall.cause.startswith(cause)


def test_each_queue_has_its_longest_stall():
    found = by_queue([Stall("b", 31, ""), Stall("a", 90, ""), Stall("a", 40, "")])
    assert [(one.queue, one.seconds) for one in found] == [("a", 90), ("b", 31)]


def says(running=0, **unready):
    jobs = (("j", "send", "mail", 1, 1.0),) * running
    rest = {"leading": False, "epoch": 0, "session": 1, "actors": {}, "pools": ()}
    return NodeReport(NodeStatus("n1", "boot", 1, running=jobs, unready=unready, **rest))


def idle(report=None, *, held=0, unstarted=0, capacity=4, draining=False):
    pool = PoolView(PoolReport("mail", (QueueShare("mail"),), 2, capacity), held)
    view = SessionView(SessionId(1), NodeInfo("n1", "boot", started_ms=5), 1, 10.0, (pool,), draining)
    return idle_pool(view, pool, report, unstarted)


def test_store_says_which_slots_are_idle_unless_the_node_does():
    assert idle(held=2) is None
    assert idle(held=2, unstarted=1) == IdlePool("n1", frozenset({"mail"}), 5)
    assert idle(says(running=1), held=2) is not None, "the store has not taken the end of a job"
    assert idle(says(running=2), held=1) is None


def test_slots_of_a_silent_node_count_as_idle_since_it_was_heard():
    assert idle(NodeReport(None, 700), held=2).since_ms == 700
    assert idle(NodeReport(None, 700)).since_ms == 5, "a leader that waits for a lock misses some reports"


def test_draining_and_starting_nodes_have_no_idle_slot():
    assert idle(draining=True) is None
    assert idle(capacity=0) is None
    assert idle(says(running=1, mail=Readiness(2, 1, 90.0))) is None


def test_slots_whose_processes_fail_to_start_are_idle():
    pool = idle(says(mail=Readiness(2, 0, 90.0, "ImportError: secret")), capacity=0)
    assert pool.trouble.endswith("worker processes fail to start: ImportError")


@pytest.mark.parametrize(
    ("changes", "is_chosen"), [({}, True), ({"losses": 0}, False), ({"node": "n2"}, False), ({"queue": "sms"}, False)]
)
def test_only_a_lost_job_in_a_pool_with_turns_waits_by_choice(changes, is_chosen):
    job = SimpleNamespace(**{"losses": 1, "node": "n1", "queue": "mail"} | changes)
    status = NodeStatus(
        "n1", "boot", 1, leading=True, epoch=1, session=1, actors={}, pools=(), running=(), turns=("mail",)
    )
    assert waits_for_turn(job, [NodeReport(None), NodeReport(status)]) is is_chosen
