"""The leader's states between two rounds, and what follows a round."""

from __future__ import annotations

import pytest
from assignmentkit import session

from callboard.core.kv.values import WriteResult
from callboard.core.leader.dispatch import FEW_JOBS, Conditions, Dispatch, NextAction, Phase
from callboard.core.leader.placement import Admitted
from callboard.core.leader.round_writes import RoundWrite
from callboard.core.records import Assignment, AssignReceipt, IsolatedJob, LeaderWait, Plan, SessionId, Survey

OWN = SessionId(1)
SEEN = Survey((session(1, ({"a": 1}, 4, 20, 0)),), {})
ALONE = SEEN._replace(isolated=(IsolatedJob(1, "j", "a"),))
TWO_NODES = Survey((*SEEN.sessions, session(2, ({"a": 1}, 4, 20, 0))), {})


@pytest.mark.parametrize("phase", Phase)
def test_woken_leader_stops_waiting(phase):
    assert not Dispatch(phase, SEEN).woken().waits


def test_only_an_idle_leader_rests_and_not_while_a_job_must_run_alone():
    assert [phase for phase in Phase if Dispatch(phase, SEEN).rests] == [Phase.IDLE]
    assert not Dispatch(Phase.IDLE).surveyed(ALONE).rests


def planned(state, jobs, ready, **conditions):
    plan = Plan((Assignment(OWN, "a", "a", jobs),) if jobs else ())
    return state.with_wait(plan, {"a": ready}, Conditions(100, OWN, **conditions))


@pytest.mark.parametrize(
    ("seen", "jobs", "ready", "wait", "phase", "then"),
    [
        (TWO_NODES, 0, 0, "BEGIN", "IDLE", "NOTHING"),
        (TWO_NODES, 99, 99, "BEGIN", "IDLE", "NOTHING"),
        (TWO_NODES, 0, 5, "BEGIN", "BLOCKED", "SURVEY"),
        (TWO_NODES, 3, 5, "BEGIN", "BLOCKED", "SURVEY"),
        (TWO_NODES, FEW_JOBS + 1, 99, "END", "BUSY", "ROUND"),
        (SEEN, 100, 100, "END", "BUSY", "ROUND"),  # the survey counted no further
        (SEEN, 3, 5, "END", "BUSY", "NOTHING"),  # its own Workers tell of room
        (SEEN, 0, 5, "BEGIN", "BLOCKED", "NOTHING"),
        (ALONE, 3, 3, "END", "BUSY", "ROUND"),
    ],
)
def test_what_a_round_leaves_decides_on_the_wait(seen, jobs, ready, wait, phase, then):
    state = Dispatch(seen=seen)
    plan = planned(state, jobs, ready)
    receipt = AssignReceipt({OWN: jobs}, idle=wait == "BEGIN" and jobs == ready)
    state = state.after(plan, receipt)
    action = state.next_action(plan, receipt, Conditions(100, OWN, has_just_assigned=True))
    assert (plan.wait.name, state.phase.name, action.name) == (wait, phase, then)


@pytest.mark.parametrize(
    ("ready", "receipt", "then"),
    [
        (5, AssignReceipt({OWN: 3}, still_waits=True), NextAction.NOTHING),
        (5, AssignReceipt({OWN: 2}), NextAction.ROUND),
        (5, AssignReceipt({}), NextAction.ROUND_SOON),
        (3, AssignReceipt({OWN: 3}, idle=False), NextAction.ROUND),
    ],
)
def test_the_receipt_decides_on_the_next_round(ready, receipt, then):
    state = Dispatch(seen=TWO_NODES)
    assert state.next_action(planned(state, 3, ready), receipt, Conditions(100, OWN, has_just_assigned=True)) is then


def test_a_wait_is_kept_until_its_backlogs_or_rules_change_or_the_leader_is_woken():
    state = Dispatch(seen=TWO_NODES)
    state = state.after(planned(state, 0, 5), AssignReceipt({}))
    assert planned(state, 1, 5).wait is LeaderWait.KEEP
    others = planned(state, 5, 5), planned(state, 1, 5, without_rules=frozenset("a")), planned(state.woken(), 1, 5)
    assert {plan.wait for plan in others} == {LeaderWait.BEGIN}


def test_a_lone_node_that_drains_a_backlog_begins_no_wait():
    assert planned(Dispatch(seen=SEEN), 0, 5, has_just_assigned=True).wait is LeaderWait.KEEP
    assert planned(Dispatch(Phase.IDLE, SEEN), 0, 5, has_just_assigned=True).wait is LeaderWait.BEGIN


@pytest.mark.parametrize(
    ("is_surveyed", "is_applied", "ready", "assigned", "leaves_jobs"),
    [
        (True, True, 1, 0, False),  # the plan knew that no slot was free
        (True, True, 2, 1, True),  # a job has woken, too
        (False, True, 2, 2, False),
        (False, True, 1, 0, True),
        (False, False, 0, 0, True),
    ],
)
def test_jobs_that_a_plan_did_not_foresee_get_another_round(is_surveyed, is_applied, ready, assigned, leaves_jobs):
    receipt = AssignReceipt({OWN: assigned}, written=WriteResult((is_applied,), 1, 0, ready))
    assert RoundWrite(admitted=[Admitted("j", "a", 0)]).leaves_jobs(receipt, is_surveyed=is_surveyed) == leaves_jobs
