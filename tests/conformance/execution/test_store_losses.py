"""Losses: a job that loses node after node is isolated, then quarantined; failed() is a step of its own."""

from __future__ import annotations

import pytest
from storekit import BOOM, Rig, ids, pools

from callboard.core.error_record import decode_error
from callboard.core.lifecycle import Event
from callboard.core.records import (
    IsolatedAssignment,
    IsolatedJob,
    JobState,
    OutcomeKind,
    Plan,
    Released,
    SessionId,
    Step,
)


def check_losses_are_counted_and_bounded(rig: Rig) -> None:
    rig.push("a")
    for losses in (1, 2):
        rig.lose("a", 1, hook=losses == 2)
        assert (rig.state("a"), rig.record("a").losses, rig.record("a").attempts) == (JobState.READY, losses, 0)
    session = rig.node("last")
    rig.run_alone(session, "a")
    assert rig.end(session) == Released(0, 1, ("a",))
    assert (rig.state("a"), rig.record("a").losses, rig.record("a").attempts) == (JobState.FAILED, 3, 0)
    assert rig.error_kind("a") == "NodeLost"
    assert rig.counts().failed == 1
    assert rig.store.survey(rig.epoch, 10).isolated == ()


def test_losses_are_counted_and_bounded(rig: Rig):
    check_losses_are_counted_and_bounded(rig)


def test_a_node_may_report_losses_of_its_own(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.LOST, error=BOOM)
    rig.succeed(session, rig.run_one(session), OutcomeKind.LOST, error=BOOM)
    receipt = rig.finish(session, rig.run_alone(session, "a"), OutcomeKind.LOST)
    assert (receipt.applied, receipt.stale, receipt.quarantined) == (1, (), ("a",))
    assert rig.state("a") is JobState.FAILED
    assert rig.error_kind("a") == "NodeLost"


def test_untaken_job_is_never_charged(rig: Rig):
    rig.push("a")
    for number in range(5):
        session = rig.node(f"n{number}")
        rig.assign(session)
        assert rig.end(session) == Released(1, 0)
    assert (rig.state("a"), rig.record("a").losses, rig.record("a").attempts) == (JobState.READY, 0, 0)


def test_losses_stay_counted_over_attempts(rig: Rig):
    rig.push("a")
    rig.lose("a", 1)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.RETRY, error=BOOM)
    assert (rig.record("a").losses, rig.record("a").attempts) == (1, 1)


# The death of a node that was stopping --------------------------------------------------------------------------------


def announce_stop(rig: Rig, session: SessionId) -> None:
    """As a node does when its stop begins: it has no slots any more."""
    rig.store.report(session, pools("q", capacity=0))


def check_a_planned_death_costs_nothing(rig: Rig, how: str = "the leader") -> None:
    rig.push("a")
    for number in range(4):  # three losses would end it
        session = rig.node(f"n{number}")
        rig.run_one(session)
        announce_stop(rig, session)
        released = rig.end(session) if how == "the leader" else rig.store.close_session(session)
        assert released == Released(1, 0)
        seen = rig.record("a")
        assert (seen.state, seen.attempts, seen.losses, seen.doubts) == (JobState.READY, 0, 0, 0)
    last = rig.record("a").history[-1]
    assert (last.end, decode_error(last.error).message) == (
        Event.RELEASE.value,
        "node n3 stopped before the job was done",
    )


@pytest.mark.parametrize("how", ["the leader", "itself"])
def test_the_death_of_a_node_that_was_stopping_costs_nothing(rig: Rig, how: str):
    check_a_planned_death_costs_nothing(rig, how)


@pytest.mark.parametrize("order", [1, -1])
def test_a_node_with_one_pool_scaled_to_zero_was_not_stopping(rig: Rig, order: int):
    rig.push("a")
    session = rig.node()
    rig.run_one(session)
    rig.store.report(session, (*pools("q"), *pools("idle", capacity=0))[::order])
    rig.end(session)
    assert rig.record("a").losses == 1


def test_unmarked_job_of_a_stopping_node_is_not_even_unconfirmed(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.get_one(session)
    announce_stop(rig, session)
    assert rig.end(session) == Released(1, 0)
    assert rig.record("a").doubts == 0


def test_at_most_once_job_fails_and_names_the_node_stop(rig: Rig):
    rig.push("a", at_most_once=True)
    session = rig.node()
    rig.run_one(session)
    announce_stop(rig, session)
    assert rig.end(session) == Released(0, 1)
    assert (rig.state("a"), rig.error_kind("a")) == (JobState.FAILED, "Interrupted")


def test_job_being_cancelled_ends_cancelled(rig: Rig):
    rig.push("a")
    session = rig.node()
    rig.run_one(session)
    rig.store.cancel("a")
    announce_stop(rig, session)
    rig.end(session)
    assert rig.state("a") is JobState.CANCELLED


def test_a_failed_step_runs_again(rig: Rig):
    rig.push("a", has_failed_hook=True)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)
    assert rig.run_one(session).step is Step.FAILED_HOOK
    announce_stop(rig, session)
    rig.end(session)
    assert (rig.state("a"), rig.record("a").losses) == (JobState.READY, 0)
    assert rig.run_one(rig.node("n2")).step is Step.FAILED_HOOK


# Isolation ------------------------------------------------------------------------------------------------------------


def test_after_two_losses_a_job_is_isolated(rig: Rig):
    rig.push("a")
    rig.lose("a", 2)
    rig.push("b")
    survey = rig.store.survey(rig.epoch, 10)
    assert survey.ready == {"q": 1}, "it is not among those that may run beside others"
    assert [(one.id, one.queue) for one in survey.isolated] == [("a", "q")]
    session = rig.node()
    assert rig.assign(session, 5).assigned == {session: 1}
    assert ids(rig.take(session)) == ["b"]
    assert rig.counts().ready == 1, "it is ready all the same"


def test_the_leader_decides_whether_an_isolated_job_has_company(rig: Rig):
    rig.push("a")
    rig.lose("a", 2)
    rig.push("b", "c")
    session = rig.node()
    rig.run_one(session)
    assert rig.assign_alone(session, "a").assigned == {session: 1}
    (view,) = rig.store.sessions()
    assert (view.isolating, view.held) == (True, 2)
    (taken,) = rig.take(session)
    assert taken.losses == 2
    assert rig.assign(session).assigned == {session: 1}
    rig.succeed(session, taken)
    (view,) = rig.store.sessions()
    assert (view.isolating, view.held) == (False, 2)


def test_two_isolated_jobs_never_share_a_node(rig: Rig):
    """The death of one would be the last loss of the other."""
    rig.push("a", "b")
    for _ in range(2):
        session = rig.node("doomed")
        rig.run(session, 2)
        rig.end(session)
    session = rig.node()
    jobs = rig.store.survey(rig.epoch, 10).isolated
    assert sorted(one.id for one in jobs) == ["a", "b"]
    both = Plan(isolated=tuple(IsolatedAssignment(session, "q", one) for one in jobs))
    assert rig.store.assign(rig.epoch, both).assigned == {session: 1}
    assert rig.store.assign(rig.epoch, both).assigned == {}


@pytest.mark.ci
@pytest.mark.parametrize("how", ["draining", "paused", "ended", "no room", "other queue", "other id"])
def test_an_isolated_job_keeps_to_the_rules_of_the_others(rig: Rig, how: str):
    rig.push("a")
    rig.lose("a", 2)
    session = rig.node("n1", "x" if how == "other queue" else "q", capacity=0 if how == "no room" else 5)
    (job,) = rig.store.survey(rig.epoch, 10).isolated
    if how == "draining":
        rig.store.set_draining("n1", draining=True)
    elif how == "paused":
        rig.store.set_paused("q", paused=True)
        assert rig.store.survey(rig.epoch, 10).isolated == ()
    elif how == "ended":
        rig.end(session)
    elif how == "other id":
        job = IsolatedJob(job.ref, "b", "q")
    pool = "x" if how == "other queue" else "q"
    plan = Plan(isolated=(IsolatedAssignment(session, pool, job),))
    assert rig.store.assign(rig.epoch, plan).assigned == {}
    assert rig.state("a") is JobState.READY


def test_a_job_that_is_not_isolated_is_not_assigned_as_one(rig: Rig):
    rig.push("a")
    rig.lose("a", 2)
    (job,) = rig.store.survey(rig.epoch, 10).isolated
    session, other = rig.node("n1"), rig.node("n2")
    rig.assign_alone(session, "a")
    late = rig.store.assign(rig.epoch, Plan(isolated=(IsolatedAssignment(other, "q", job),)))
    assert late.assigned == {}
    assert rig.record("a").node == "n1"


def test_isolated_and_taken_in_one_call(rig: Rig):
    rig.push("a")
    rig.lose("a", 2)
    session = rig.node()
    (job,) = rig.store.survey(rig.epoch, 10).isolated
    receipt = rig.store.assign(rig.epoch, Plan(isolated=(IsolatedAssignment(session, "q", job),)), session)
    assert ids(receipt.taken) == ["a"]
    rig.succeed(session, receipt.taken[0])


def test_an_isolated_job_can_be_cancelled_purged_and_put_off(rig: Rig):
    rig.push("a")
    rig.lose("a", 2)
    session = rig.node()
    rig.succeed(session, rig.run_alone(session, "a"), OutcomeKind.SNOOZED, delay_s=5.0)
    assert rig.store.survey(rig.epoch, 10).isolated == ()
    rig.clock.advance(5.0)
    rig.store.promote_due(rig.epoch, 10)
    assert len(rig.store.survey(rig.epoch, 10).isolated) == 1, "it is isolated for good"
    rig.store.cancel("a")
    assert rig.store.survey(rig.epoch, 10).isolated == ()
    assert rig.counts().ready == 0


# failed() -------------------------------------------------------------------------------------------------------------


def failed(rig: Rig) -> None:
    """A job with a failed() that has just failed permanently."""
    rig.push("a", has_failed_hook=True)
    session = rig.node("first")
    rig.succeed(session, rig.run_one(session), OutcomeKind.FAILED, error=BOOM)


def test_a_job_with_failed_runs_it_after_it_failed(rig: Rig):
    failed(rig)
    assert (rig.state("a"), rig.record("a").attempts) == (JobState.READY, 1)
    session = rig.node()
    taken = rig.run_one(session)
    assert (taken.step, taken.error, taken.attempt) == (Step.FAILED_HOOK, BOOM, 1)


@pytest.mark.ci
@pytest.mark.parametrize("kind", [OutcomeKind.COMPLETED, OutcomeKind.FAILED, OutcomeKind.RETRY, OutcomeKind.CANCELLED])
def test_whatever_comes_of_failed_the_job_has_failed_as_it_did(rig: Rig, kind: OutcomeKind):
    failed(rig)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), kind, error=b"another")
    seen = rig.record("a")
    assert (seen.state, seen.attempts, seen.error) == (JobState.FAILED, 1, BOOM)
    assert rig.counts().failed == 1
    assert rig.counts().completed == 0


@pytest.mark.parametrize("kind", [OutcomeKind.HANDED_BACK, OutcomeKind.SNOOZED])
def test_failed_that_did_not_run_is_still_due(rig: Rig, kind: OutcomeKind):
    failed(rig)
    session = rig.node()
    rig.succeed(session, rig.run_one(session), kind)
    taken = rig.run_one(session)
    assert (taken.step, taken.error, taken.attempt) == (Step.FAILED_HOOK, BOOM, 1)


def test_failed_that_loses_its_node_is_charged_and_bounded(rig: Rig):
    failed(rig)
    rig.lose("a", 2)
    assert (rig.state("a"), rig.record("a").losses) == (JobState.READY, 2)
    session = rig.node()
    assert rig.run_alone(session, "a").step is Step.FAILED_HOOK
    assert rig.end(session) == Released(0, 1, ("a",))
    seen = rig.record("a")
    assert (seen.state, seen.losses, seen.error) == (JobState.FAILED, 3, BOOM), "it keeps why it failed"


def test_a_quarantined_job_does_not_run_failed(rig: Rig):
    rig.push("a", has_failed_hook=True)
    rig.lose("a", 3)
    assert rig.state("a") is JobState.FAILED


def test_cancelling_failed_leaves_the_job_failed(rig: Rig):
    failed(rig)
    rig.store.cancel("a")
    assert (rig.state("a"), rig.record("a").error) == (JobState.FAILED, BOOM)


def test_an_operators_retry_starts_from_handle(rig: Rig):
    failed(rig)
    rig.lose("a", 1)
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    rig.store.retry_failed("a", None)
    taken = rig.run_one(session)
    assert (taken.step, taken.attempt, taken.losses, taken.error) == (Step.HANDLE, 1, 0, None)
