"""The leader's states between two rounds, and what follows a round."""

from __future__ import annotations

import pytest
from assignmentkit import session

from callboard.core.leader.dispatch import FEW_JOBS, Dispatch, NextAction, Phase
from callboard.core.records import Assignment, AssignReceipt, IsolatedJob, Plan, SessionId, Survey

OWN = SessionId(1)
SEEN = Survey((session(1, ({"a": 1}, 4, 20, 0)),), {})
ALONE = SEEN._replace(isolated=(IsolatedJob(1, "j", "a"),))
TWO_NODES = Survey((*SEEN.sessions, session(2, ({"a": 1}, 4, 20, 0))), {})


@pytest.mark.parametrize("phase", Phase)
@pytest.mark.parametrize(
    ("receipt", "after"),
    [
        (AssignReceipt({OWN: 1}), Phase.BUSY),
        (AssignReceipt({}), Phase.BLOCKED),
        (AssignReceipt({OWN: 0}), Phase.BLOCKED),
        (AssignReceipt({}, idle=True), Phase.IDLE),
    ],
)
def test_the_stores_receipt_alone_says_what_follows_an_assign(phase, receipt, after):
    assert Dispatch(phase, SEEN).assigned(receipt) == (after, SEEN)


@pytest.mark.parametrize("phase", Phase)
def test_woken_leader_stops_waiting(phase):
    assert not Dispatch(phase, SEEN).woken().waits


def test_only_an_idle_leader_rests_and_not_while_a_job_must_run_alone():
    assert [phase for phase in Phase if Dispatch(phase, SEEN).rests] == [Phase.IDLE]
    assert not Dispatch(Phase.IDLE).surveyed(ALONE).rests


@pytest.mark.parametrize(
    ("seen", "planned", "given", "ready", "then"),
    [
        (TWO_NODES, 3, 3, 3, NextAction.WAIT),
        (SEEN, 10, 10, 10, NextAction.ROUND),  # the survey counted no further
        (TWO_NODES, 3, 3, 5, NextAction.ROUND),
        (SEEN, 3, 3, 5, NextAction.NOTHING),  # its own Workers tell of room
        (SEEN, 3, 2, 5, NextAction.ROUND),
        (ALONE, 3, 3, 5, NextAction.ROUND),
        (TWO_NODES, 3, 0, 5, NextAction.NOTHING),  # the store notifies, after a plan that gave nothing
    ],
)
def test_plan_result_decides_the_next_action(seen, planned, given, ready, then):
    assert Dispatch(seen=seen).after_plan(planned=planned, given=given, ready=ready, most=10, own=OWN) is then


@pytest.mark.parametrize(
    ("seen", "planned", "ready", "left"),
    [
        (TWO_NODES, 2, {"a": 2}, set()),
        (TWO_NODES, 2, {"a": 3, "b": 1}, {"a", "b"}),
        (TWO_NODES, FEW_JOBS + 1, {"a": 99}, None),
        (SEEN, 2, {"a": 2}, set()),
        (SEEN, 2, {"a": 3}, None),  # its own Workers tell it of free slots
        (ALONE, 2, {"a": 2}, None),
    ],
)
def test_a_wait_may_outlast_a_small_round(seen, planned, ready, left):
    plan = Plan((Assignment(OWN, "a", "a", planned),))
    assert Dispatch(Phase.BUSY, seen._replace(ready=ready)).left_by(plan, most=100, own=OWN) == left
