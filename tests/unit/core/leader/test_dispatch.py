"""The leader's states between two rounds, and what follows a round."""

from __future__ import annotations

import pytest
from assignmentkit import session

from callboard.core.leader.dispatch import Dispatch, NextAction, Phase
from callboard.core.records import Assignment, AssignReceipt, IsolatedJob, Plan, SessionId, Survey

OWN = SessionId(1)
SEEN = Survey((session(1, ({"a": 1}, 4, 20, 0)),), {})
ALONE = SEEN._replace(isolated=(IsolatedJob(1, "j", "a"),))
AHEAD = Plan((Assignment(OWN, "a", "a", 4),))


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
    assert Dispatch(phase, SEEN, single_node=True, ahead=AHEAD).assigned(receipt) == (after, SEEN, True, AHEAD)


@pytest.mark.parametrize(
    ("phase", "after"),
    [(Phase.BUSY, Phase.BUSY), (Phase.BLOCKED, Phase.BUSY), (Phase.IDLE, Phase.WOKEN), (Phase.WOKEN, Phase.WOKEN)],
)
def test_woken_leader_stops_waiting_and_a_new_term_voids_the_eager_plan(phase, after):
    state = Dispatch(phase, SEEN, single_node=True, ahead=AHEAD)
    assert state.woken() == (after, SEEN, True, AHEAD)
    assert state.begun() == (after, SEEN, True, Plan())
    assert not state.woken().waits


def test_only_an_idle_leader_rests_and_not_while_a_job_must_run_alone():
    assert [phase for phase in Phase if Dispatch(phase, SEEN).rests] == [Phase.IDLE]
    assert not Dispatch(Phase.IDLE).surveyed(ALONE, single_node=False).rests


def test_only_an_idle_leader_prepares_an_eager_plan():
    assert {phase: Dispatch(phase, SEEN).prepared(OWN).ahead for phase in Phase} == {
        Phase.IDLE: AHEAD,
        Phase.BUSY: Plan(),
        Phase.BLOCKED: Plan(),
        Phase.WOKEN: Plan(),
    }


@pytest.mark.parametrize(
    ("phase", "given"), [(Phase.WOKEN, AHEAD), (Phase.IDLE, AHEAD), (Phase.BUSY, Plan()), (Phase.BLOCKED, Plan())]
)
def test_eager_plan_applies_once_and_only_where_no_job_was_ready(phase, given):
    assert Dispatch(phase, SEEN, single_node=True, ahead=AHEAD).take_ahead() == ((phase, SEEN, True, Plan()), given)


@pytest.mark.parametrize(
    ("state", "ready", "then"),
    [
        (Dispatch(), 0, NextAction.WAIT),
        (Dispatch(), 5, NextAction.WAIT),
        (Dispatch(Phase.WOKEN, single_node=True), 0, NextAction.WAIT),
        (Dispatch(single_node=True), 5, NextAction.NOTHING),  # its own Workers tell of room
        (Dispatch(Phase.IDLE), 0, NextAction.NOTHING),
        (Dispatch(Phase.BLOCKED), 5, NextAction.NOTHING),
    ],
)
def test_idle_leader_requests_one_notification(state, ready, then):
    assert state.after_no_plan(ready) is then


@pytest.mark.parametrize(
    ("state", "planned", "given", "ready", "then"),
    [
        (Dispatch(), 3, 3, 3, NextAction.WAIT),
        (Dispatch(single_node=True), 10, 10, 10, NextAction.ROUND),  # the survey counted no further
        (Dispatch(), 3, 3, 5, NextAction.ROUND),
        (Dispatch(single_node=True), 3, 3, 5, NextAction.NOTHING),
        (Dispatch(single_node=True), 3, 2, 5, NextAction.ROUND),
        (Dispatch(seen=ALONE, single_node=True), 3, 3, 5, NextAction.ROUND),
        (Dispatch(), 3, 0, 5, NextAction.NOTHING),
    ],
)  # the store notifies, after a plan that gave nothing
def test_plan_result_decides_the_next_action(state, planned, given, ready, then):
    assert state.after_plan(planned=planned, given=given, ready=ready, most=10) is then


@pytest.mark.parametrize(
    ("single_node", "given", "then"),
    [
        (True, 1, NextAction.WAIT),
        (True, 0, NextAction.ROUND),
        (True, 4, NextAction.ROUND),
        (False, 1, NextAction.ROUND),
    ],
)
def test_single_node_leader_skips_the_poll_after_an_eager_plan_with_room_left(single_node, given, then):
    assert Dispatch(single_node=single_node).after_ahead(planned=4, given=given) is then
