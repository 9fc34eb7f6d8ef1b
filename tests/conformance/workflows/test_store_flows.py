"""Workflows: jobs that wait for others. core/workflows/progress.py decides; here a store carries it out."""

from __future__ import annotations

from dataclasses import replace

import pytest
from leaderwrites import advance_flows
from storekit import BOOM, Rig, job
from workflowkit import jobs_of, settle, step

from callboard.actors.leader import workflows
from callboard.core.errors import Conflict
from callboard.core.records import CancelResult, JobState, Outcome, OutcomeKind, Token
from callboard.core.workflows.progress import CHECK_ENDED_S, CHECK_S, pack_addition
from callboard.core.workflows.stored_plans import NEW_MANY, add_steps, read_feed, read_step_results

S = JobState


def run(rig: Rig, session, *job_ids: str, kind: OutcomeKind = OutcomeKind.COMPLETED, result: bytes | None = None):
    """Run these jobs, which must be all that are ready."""
    found = rig.run(session, len(job_ids))
    assert sorted(one.id for one in found) == sorted(job_ids)
    for one in found:
        rig.succeed(session, one, kind, result=result, error=BOOM if kind is OutcomeKind.FAILED else None)


def test_a_chord_runs_its_callback_once_all_parts_are_done(rig: Rig):
    rig.store.push(jobs_of("f", step("parts", jobs=3, many=True), step("total", "parts")))
    session = rig.node()
    assert [rig.state(one) for one in ("f", "f~parts~0", "f~total")] == [S.WAITING, S.READY, S.WAITING]
    assert (rig.counts().delayed, rig.counts().ready) == (2, 3)
    assert settle(rig) == 0
    run(rig, session, "f~parts~0", "f~parts~1", "f~parts~2", result=b"x")
    assert settle(rig) == 1
    run(rig, session, "f~total", result=b"sum")
    assert rig.state("f") is S.WAITING
    assert settle(rig) == 0
    assert rig.state("f") is S.COMPLETED
    assert read_step_results(rig.store, "f~parts") == {0: b"x", 1: b"x", 2: b"x"}
    assert read_step_results(rig.store, "f~total") == {-1: b"sum"}
    assert read_step_results(rig.store, "f~part") == {}
    assert (rig.counts().delayed, rig.counts().ready, rig.counts().completed) == (0, 0, 5)


def test_a_workflow_whose_key_is_held_writes_none_of_its_jobs(rig: Rig):
    first = rig.store.push(jobs_of("f", step("a"), unique="nightly"))
    assert (first.ids, first.new) == (("f", "f~a"), 2)
    second = rig.store.push(jobs_of("g", step("a"), step("b", "a"), unique="nightly"))
    assert (second.ids[0], second.new) == ("f", 0)
    assert rig.store.job("g~a") is None
    assert rig.store.push(jobs_of("f", step("a"), step("other"))).new == 0, "known already"
    assert rig.store.job("f~other") is None


def test_one_that_goes_on_has_its_key_again_unless_another_has_it(rig: Rig):
    session = rig.node()

    def fails(flow: str) -> None:
        run(rig, session, f"{flow}~a", kind=OutcomeKind.FAILED)
        settle(rig)
        assert rig.state(flow) is S.FAILED

    def goes_on(flow: str) -> None:
        rig.store.retry_failed(f"{flow}~a", None)
        settle(rig)
        assert rig.state(flow) is S.WAITING

    def holder(of: str) -> str:
        return rig.store.push(jobs_of(of, step("a"), unique="nightly")).ids[0]

    assert holder("f") == "f"
    fails("f")
    goes_on("f")
    assert holder("g") == "f"
    fails("f")
    assert holder("g") == "g"
    goes_on("f")
    assert holder("h") == "g"
    for one in rig.run(session, 2):
        if one.id == "f~a":
            rig.succeed(session, one, OutcomeKind.FAILED, error=BOOM)
    settle(rig)
    assert holder("h") == "g"


def test_dependent_step_starts_after_the_failed_step_is_retried(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("b", "a")))
    session = rig.node()
    run(rig, session, "f~a", kind=OutcomeKind.FAILED)
    assert settle(rig) == 0
    assert (rig.state("f"), rig.state("f~b")) == (S.FAILED, S.WAITING)
    assert rig.error_kind("f") == "StepFailed"
    rig.store.retry_failed("f~a", None)
    settle(rig)
    assert rig.state("f") is S.WAITING
    run(rig, session, "f~a")
    assert settle(rig) == 1
    run(rig, session, "f~b")
    settle(rig)
    assert rig.state("f") is S.COMPLETED
    assert rig.record("f").error is None


def test_it_completes_if_its_retried_job_ends_before_the_leader_hears_of_the_retry(rig: Rig):
    rig.store.push(jobs_of("f", step("a")))
    session = rig.node()
    run(rig, session, "f~a", kind=OutcomeKind.FAILED)
    settle(rig)
    assert rig.state("f") is S.FAILED
    rig.store.retry_failed("f~a", None)
    run(rig, session, "f~a")
    settle(rig)
    assert (rig.state("f"), rig.record("f").error) == (S.COMPLETED, None)


def test_workflow_retry_restarts_failed_steps(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("c"), step("b", "a"), expires_s=60.0))
    session = rig.node()
    first = rig.run(session, 2)
    rig.succeed(session, first[0], OutcomeKind.FAILED, error=BOOM)
    rig.succeed(session, first[1])
    settle(rig)
    rig.clock.advance(61)
    rig.store.retry_failed("f", None)
    assert rig.state("f") is S.WAITING
    assert settle(rig) == 1
    run(rig, session, "f~a")
    settle(rig)
    run(rig, session, "f~b")
    settle(rig)
    assert rig.state("f") is S.COMPLETED


def test_cancelling_it_cancels_what_has_not_ended_and_stops_what_runs(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("r"), step("b", "a"), step("clean", "a", "r", always=True)))
    session = rig.node()
    running = rig.run_one(session)
    assert rig.store.cancel("f") is CancelResult.CANCELLED
    settle(rig)
    assert rig.state("f") is rig.state("f~r") is rig.state("f~b") is S.CANCELLED
    assert [one.id for one in rig.store.beat(session, ()).cancels] == [running.id]
    rig.succeed(session, running, OutcomeKind.CANCELLED)
    assert settle(rig) == 1
    assert rig.state("f~clean") is S.READY


def test_deadline_cancels_the_workflow(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("b", "a"), expires_s=10.0))
    rig.clock.advance(11)
    assert rig.store.promote_due(rig.epoch, 10).expired == 1
    settle(rig)
    assert rig.state("f") is rig.state("f~a") is rig.state("f~b") is S.CANCELLED


def test_forgetting_it_takes_along_what_waits_and_the_results(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("b"), step("c", "a", "b")))
    session = rig.node()
    first, second = rig.run(session, 2)
    rig.succeed(session, first, result=b"1")
    rig.succeed(session, second, OutcomeKind.FAILED, error=BOOM)
    settle(rig)
    step_id = first.id
    assert read_step_results(rig.store, step_id) == {-1: b"1"}
    assert rig.store.forget_failed(["f"]) == 1
    settle(rig)
    assert rig.state("f~c") is S.CANCELLED
    assert read_step_results(rig.store, step_id) == {}
    assert read_feed(rig.store, rig.epoch, 10).flows == ()


def test_poll_finds_changes_missing_from_the_feed(rig: Rig):
    """As in a migrated store, where an end was never reported: here the leader drops its feed entries."""
    rig.store.push(jobs_of("f", step("a"), step("b", "a")))
    session = rig.node()
    settle(rig)
    run(rig, session, "f~a", result=b"7")
    found = read_feed(rig.store, rig.epoch, 10)
    (row,) = found.flows
    from callboard.core.records import FlowMove  # noqa: PLC0415

    without_acks = FlowMove("f", row.version, row.plan, CHECK_S, acks=tuple(one.n for one in found.feed))
    assert advance_flows(rig.store, rig.epoch, [without_acks]).moved == 1
    assert settle(rig) == 0
    rig.clock.advance(CHECK_S + 1)
    assert settle(rig) == 1
    assert read_step_results(rig.store, "f~a") == {-1: b"7"}


def test_results_and_plans_go_with_the_workflow_when_that_is_pruned(rig: Rig):
    rig.store.push(jobs_of("f", step("a")))
    session = rig.node()
    run(rig, session, "f~a", result=b"7")
    settle(rig)
    rig.store.prune_finished()
    assert rig.store.job("f") is None
    assert read_step_results(rig.store, "f~a") == {-1: b"7"}
    rig.clock.advance(CHECK_ENDED_S + 1)
    settle(rig)
    assert read_step_results(rig.store, "f~a") == {}


def test_a_late_copy_of_a_move_changes_nothing(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("b", "a")))
    session = rig.node()
    settle(rig)
    run(rig, session, "f~a")
    found = read_feed(rig.store, rig.epoch, 10)
    from callboard.core.workflows.progress import move_of  # noqa: PLC0415

    move = move_of(found.flows[0], found.feed, 10)
    assert advance_flows(rig.store, rig.epoch, [move]) == (1, 1)
    assert advance_flows(rig.store, rig.epoch, [move]) == (0, 0)
    assert [one.id for one in rig.run(session)] == ["f~b"]


def test_nothing_rests_on_a_failure_that_was_retried_meanwhile(rig: Rig):
    rig.store.push(jobs_of("f", step("a")))
    session = rig.node()
    run(rig, session, "f~a", kind=OutcomeKind.FAILED)
    found = read_feed(rig.store, rig.epoch, 10)
    from callboard.core.workflows.progress import move_of  # noqa: PLC0415

    move = move_of(found.flows[0], found.feed, 10)
    assert move.rests
    rig.store.retry_failed("f~a", None)
    assert advance_flows(rig.store, rig.epoch, [move]) == (0, 0)
    settle(rig)
    assert rig.state("f") is S.WAITING


def test_feed_longer_than_one_read_is_processed_despite_a_failed_step(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("parts", jobs=6), step("tell", "a", always=True)))
    session = rig.node()
    for one in rig.run(session, 7):
        rig.succeed(session, one, OutcomeKind.FAILED if one.id == "f~a" else OutcomeKind.COMPLETED)
    again: frozenset[str] = frozenset()
    for _ in range(10):
        again = workflows.advance(rig.store, rig.epoch, 2, again).again
    assert rig.state("f~tell") is S.READY


def test_a_running_job_adds_steps_that_those_after_it_wait_for(rig: Rig):
    rig.store.push(jobs_of("f", step("a"), step("b", "a")))
    session = rig.node()
    first = rig.run_one(session)
    more = [step("more", jobs=2)]
    for one in more:
        one.jobs[:] = bytes(len(one.jobs))
    waiting = [replace(job(f"f~more~{place}"), waits=True) for place in range(2)]
    wrong = Token(first.token.epoch, first.token.seq + 1)
    assert not add_steps(rig.store, "f~a", wrong, waiting, pack_addition(more))
    assert rig.store.job("f~more~0") is None
    assert add_steps(rig.store, "f~a", first.token, waiting, pack_addition(more))
    rig.succeed(session, first)
    assert not add_steps(rig.store, "f~a", first.token, waiting, pack_addition(more))
    assert settle(rig) == 2
    run(rig, session, "f~more~0", "f~more~1")
    assert settle(rig) == 1
    run(rig, session, "f~b")


def test_fresh_jobs_are_added_atomically(rig: Rig):
    """Two jobs that add steps of one name at once: the second one hears of it, and none of its jobs is left behind."""
    rig.store.push(jobs_of("f", step("a", jobs=2)))
    first, second = rig.run(rig.node(), 2)
    waiting = [replace(job(f"f~more~{place}"), waits=True) for place in range(3)]
    more = step("more", jobs=2)
    more.jobs[:] = bytes(2)
    assert add_steps(rig.store, first.id, first.token, waiting[:2], pack_addition([more]), fresh=True)
    with pytest.raises(Conflict):
        add_steps(rig.store, second.id, second.token, waiting, pack_addition([more]), fresh=True)
    assert rig.store.job("f~more~2") is None
    assert len([one for one in read_feed(rig.store, rig.epoch, 10).feed if one.data]) == 1
    assert settle(rig) == 2


def test_only_jobs_that_returned_something_leave_a_result(rig: Rig):
    rig.store.push(jobs_of("f", step("a", jobs=3), step("b", "a")))
    session = rig.node()
    for one, result in zip(rig.run(session, 3), (b"\x00large", None, b"\xc0"), strict=True):
        rig.succeed(session, one, result=result)
    assert [len(one.data or b"") for one in read_feed(rig.store, rig.epoch, 10).feed] == [0, 1, 0, 1]
    assert settle(rig) == 1
    assert read_step_results(rig.store, "f~a") == {0: b"\x00large", 2: b"\xc0"}


@pytest.mark.ci
@pytest.mark.commit("redis")
def test_ends_during_the_read_of_many_new_workflows_go_into_their_first_plans(rig: Rig, monkeypatch):
    rig.store.push([one for n in range(NEW_MANY) for one in jobs_of(f"f{n}", step("a"), step("b", "a"))])
    session, store = rig.node(capacity=200), getattr(rig.store, "_inner", rig.store)
    first, records = rig.run(session, NEW_MANY), store.records

    def slowly(job_ids):
        monkeypatch.undo()
        rig.store.finish(session, [Outcome(one.held, OutcomeKind.COMPLETED) for one in first])
        rig.store.push(jobs_of("late", step("none", jobs=0), step("a", "none")))
        return records(job_ids)

    monkeypatch.setattr(store, "records", slowly)
    done = workflows.advance(rig.store, rig.epoch, NEW_MANY + 1)
    assert (done.ready, done.goes_on, settle(rig)) == (NEW_MANY, True, 1)


def test_a_deposed_leader_moves_nothing(rig: Rig):
    from callboard.core.errors import StaleEpoch  # noqa: PLC0415

    rig.store.push(jobs_of("f", step("a")))
    old = rig.depose()
    with pytest.raises(StaleEpoch):
        read_feed(rig.store, old, 10)
    with pytest.raises(StaleEpoch):
        advance_flows(rig.store, old, [])


def test_plain_job_writes_no_feed_item(rig: Rig):
    rig.push("a", "b", "c")
    session = rig.node()
    rig.succeed(session, rig.run_one(session))
    rig.store.cancel("c")
    assert read_feed(rig.store, rig.epoch, 10)._replace(now_ms=0) == ((), (), False, frozenset(), (), 0, None, ())


def test_states_are_returned_for_existing_jobs(rig: Rig):
    rig.store.push([*jobs_of("f", step("a"), step("b", "a")), job("x")])
    assert rig.store.job_states(["f", "f~a", "f~b", "x", "nobody"]) == {
        "f": S.WAITING,
        "f~a": S.READY,
        "f~b": S.WAITING,
        "x": S.READY,
    }
    assert [one.id for one in rig.store.jobs(S.WAITING, "q", 10)] == ["f~b", "f"]
    assert rig.store.jobs(S.DELAYED, "q", 10) == ()


def test_feed_items_notify_the_leader(rig: Rig):
    from threading import Event  # noqa: PLC0415

    from storekit import WAIT_S as DEADLINE_S  # noqa: PLC0415

    notified = Event()
    subscription = rig.store.listen("flows", notified.set)
    try:
        rig.store.push(jobs_of("f", step("a")))
        assert notified.wait(DEADLINE_S)
    finally:
        subscription.close()
