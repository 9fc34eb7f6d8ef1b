"""Direct dispatch: while the leader waits, a single push assigns its own job, but only where `assign` would."""

from __future__ import annotations

from contextlib import ExitStack, nullcontext
from dataclasses import replace
from typing import TYPE_CHECKING

import pytest
from dispatchkit import CARRY_OUT, READY, RUNNING, dispatches, leave, waits
from storekit import BOOM, WAIT_S, Rig, held, ids, job, pools
from storeplaces import PLACES, rigs
from workflowkit import jobs_of, settle, step

from callboard.core.errors import Conflict
from callboard.core.execution.run_entries import put_steps
from callboard.core.kv.values import Change
from callboard.core.leader.direct_dispatch import BODY_MAX_BYTES
from callboard.core.leader.dispatch_rules import JOBS_MAX
from callboard.core.records import (
    Assignment,
    Backoff,
    DirectDispatch,
    FinishReceipt,
    JobState,
    OutcomeKind,
    Plan,
    Released,
    UniqueUntil,
)
from callboard.core.workflows.stored_plans import read_step_results

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(params=CARRY_OUT)
def rig(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each store that has direct dispatch."""
    with ExitStack() as cleanup:
        found = rigs(CARRY_OUT[request.param], tmp_path, cleanup)
        assert found.store.characteristics.direct_dispatch
        yield found


@pytest.mark.parametrize("place", [name for name in PLACES if name not in CARRY_OUT])
def test_other_stores_leave_the_job_to_their_leader(place: str, tmp_path: Path):
    with ExitStack() as cleanup:
        rig = rigs(PLACES[place], tmp_path, cleanup)
        assert not rig.store.characteristics.direct_dispatch
        session = rig.node()
        leave(rig, session)
        assert rig.push("a").notified
        assert rig.state("a") is READY


def check_single_job_runs_at_once(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        assert leave(rig, session).idle
        receipt = rig.push("a", at_most_once=True, unique="k", expires_s=60.0)
        assert (receipt.ids, receipt.new, receipt.notified) == (("a",), 1, False)
        given = dispatched.get(timeout=WAIT_S)
        seen = rig.record("a")
        assert (seen.state, seen.node, seen.token) == (RUNNING, "n1", given.token)
        assert (given.id, given.queue, given.name, given.body, given.attempt, given.careful) == (
            "a",
            "q",
            "app.work",
            job("a").body,
            1,
            True,
        )
        assert seen.assigned_ms == seen.taken_ms == seen.pushed_ms
        assert seen.started_ms is None
        assert given.expires_ms == seen.expires_ms
        assert given.token.epoch == rig.epoch.number
        assert (rig.counts().running, rig.counts().ready) == (1, 0)
        assert rig.take(session) == ()
        assert rig.take(session, holding=()) == (given,), "a lost ring heals"
        assert rig.push("b", unique="k").ids == ("a",)
        rig.begin(session, given)
        rig.succeed(session, given)
        assert rig.push("c", unique="k").ids == ("c",), "and the order holds again"
        assert dispatched.get(timeout=WAIT_S).token > given.token
        assert [view.held for view in rig.store.sessions()] == [1]


def test_single_job_is_dispatched_at_once(rig: Rig):
    check_single_job_runs_at_once(rig)


def test_another_program_s_job_comes_as_whole(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        new = job(
            "a: ü\n1",
            unique="k",
            timeout_s=0.1,
            max_attempts=3,
            backoff=Backoff(1.5, 2.0, 60.0, 0.1),
            at_most_once=True,
            has_failed_hook=True,
            result_ttl_s=0.0,
            priority=3,
        )
        object.__setattr__(new, "body", bytes(range(256)) * (BODY_MAX_BYTES // 256 - 1))
        assert not rig.another().push([new]).notified
        given = dispatched.get(timeout=WAIT_S)
        assert rig.take(session, holding=()) == (given,)


@pytest.mark.commit("redis")
def run_next(rig: Rig, session):
    """Begin a job as the leader's own node does. One that listens elsewhere may get it only by a notification."""
    (taken,) = rig.store.assign(rig.epoch, Plan((Assignment(session, "q", "q", 1),)), session).taken
    rig.begin(session, taken)
    return taken


def test_tokens_continue_after_direct_dispatch(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        rig.push("a")
        given = dispatched.get(timeout=WAIT_S)
        rig.push("b")
        assert run_next(rig, session).token > given.token


def test_a_job_that_was_given_so_runs_alone_after_two_losses(rig: Rig):
    first = rig.node("n1")
    with dispatches(rig, first) as dispatched:
        leave(rig, first)
        rig.push("a")
        rig.begin(first, dispatched.get(timeout=WAIT_S))
    rig.end(first)
    second = rig.node("n2")
    rig.run_one(second)
    rig.end(second)
    rig.push("b", "c")
    third = rig.node("n3")
    rig.store.assign(rig.epoch, Plan((Assignment(third, "q", "q", 3),)))
    assert sorted(one.id for one in rig.take(third)) == ["b", "c"]


def test_up_to_as_many_as_the_order_says(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session, most=2)
        rig.push("a")
        rig.push("b")
        assert [dispatched.get(timeout=WAIT_S).id for _ in "ab"] == ["a", "b"]
        waits(rig, "c")


def test_a_push_goes_to_the_least_loaded_pool(rig: Rig):
    busy, idle = rig.node("n1"), rig.node("n2")
    rig.push("long")
    rig.run_one(busy)
    rules = tuple(DirectDispatch(session, "q", "q", 4) for session in (busy, idle))
    with dispatches(rig, busy), dispatches(rig, idle) as dispatched:
        rig.store.assign(rig.epoch, Plan(dispatch_rules=rules))
        rig.another().push([job("a")])
        assert rig.record("a").node == "n2"
        assert dispatched.get(timeout=WAIT_S).id == "a"


@pytest.mark.commit("mariadb")
def test_never_beyond_the_pools_capacity(rig: Rig):
    session = rig.node(capacity=1)
    with dispatches(rig, session):
        leave(rig, session, most=5)
        rig.push("a")
        waits(rig, "b")


def end(rig: Rig, session) -> None:
    assert rig.end(session) == Released(0, 0)


def depose(rig: Rig, _session) -> None:
    rig.depose()


def depose_and_wait(rig: Rig, _session) -> None:
    rig.depose()
    rig.poll()


def ring(rig: Rig, _session) -> None:
    """Another queue's backlog, for which the same slots may be."""
    assert rig.push(*(f"other{number}" for number in range(JOBS_MAX + 1)), queue="r").notified


def wait_without(rig: Rig, _session) -> None:
    rig.poll()


def pause(rig: Rig, _session) -> None:
    rig.store.set_paused("q", paused=True)


def drain(rig: Rig, _session) -> None:
    rig.store.set_draining("n1", draining=True)


def other_pools(rig: Rig, session) -> None:
    rig.store.report(session, pools("r"))


def no_room(rig: Rig, session) -> None:
    rig.store.report(session, pools("q", capacity=0))


def silence(rig: Rig, _session) -> None:
    rig.clock.advance(2.5)


ENDS = {
    ending.__name__: ending
    for ending in (end, depose, depose_and_wait, ring, wait_without, pause, drain, other_pools, no_room, silence)
}


def check_it_ends(rig: Rig, how: str):
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session)
        ENDS[how](rig, session)
        waits(rig)


@pytest.mark.parametrize("how", ENDS)
def test_dispatch_rule_ends_when_invalidated(rig: Rig, how: str):
    check_it_ends(rig, how)


@pytest.mark.commit("sealed")
def test_a_beat_keeps_it(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        for _ in range(3):
            rig.clock.advance(2.0)
            rig.store.beat(session, pools("q"))
        rig.push("a")
        assert dispatched.get(timeout=WAIT_S).id == "a"


def check_non_subscriber_gets_nothing(rig: Rig):
    session = rig.node()
    leave(rig, session)
    waits(rig)
    assert ids(rig.get(session)) == ["a"]


@pytest.mark.commit("mariadb")
def test_unsubscribed_session_gets_no_dispatch(rig: Rig):
    check_non_subscriber_gets_nothing(rig)


def check_no_job_overtakes_one_that_is_ready(rig: Rig):
    """The leader has made one ready, and has not given it away yet."""
    session = rig.node()
    rig.push("first", delay_s=1.0)
    with dispatches(rig, session):
        leave(rig, session)
        rig.clock.advance(1.0)
        assert rig.store.promote_due(rig.epoch, 10).moved == 1
        waits(rig, "second")
        waits(rig, "third", priority=-5)


def test_no_job_overtakes_one_that_is_ready(rig: Rig):
    check_no_job_overtakes_one_that_is_ready(rig)


def check_no_job_overtakes_one_that_the_leader_left(rig: Rig):
    """Nobody had room for it."""
    rig.push("first")
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session)
        waits(rig, "second")


def test_no_job_overtakes_one_that_the_leader_left(rig: Rig):
    check_no_job_overtakes_one_that_the_leader_left(rig)


def test_none_while_one_waits_to_run_alone(rig: Rig):
    rig.push("poison")
    rig.lose("poison", 2)
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session)
        waits(rig)


UNFIT = {
    "delayed": {"delay_s": 5.0},
    "frees its key as it starts": {"unique": "k", "unique_until": UniqueUntil.STARTED},
}


def test_a_batch_goes_the_usual_way(rig: Rig):
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session, most=5)
        rig.push("a", "b")
        assert [rig.state(one) for one in "ab"] == [READY, READY]


@pytest.mark.parametrize("root_queue", ["q", "other"])
def test_the_only_job_of_a_workflow_runs_at_once_and_the_workflow_ends_with_it(rig: Rig, root_queue: str):
    session, (root, only) = rig.node(), jobs_of("f", step("a"))
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        assert rig.store.push([replace(root, queue=root_queue), only]) == (("f", "f~a"), 2, False)
        given = dispatched.get(timeout=WAIT_S)
    assert (given.id, rig.state("f~a"), rig.state("f")) == ("f~a", RUNNING, JobState.WAITING)
    assert (rig.counts().running, rig.counts().ready, rig.counts(root_queue).delayed) == (1, 0, 1)
    assert [(one.job_id, one.state) for one in rig.store.read_entries([], feed_max=5).feed] == [("f", JobState.WAITING)]
    rig.succeed(session, given, result=b"7")
    settle(rig)
    assert (rig.state("f"), read_step_results(rig.store, "f~a")) == (JobState.COMPLETED, {-1: b"7"})


@pytest.mark.commit("postgresql")
def test_write_of_a_parent_dispatches_its_child_and_marks_its_own_start(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session, most=5)
        rig.push("p")
        parent = dispatched.get(timeout=WAIT_S)
        change = Change([put_steps("p", b"page", 0)], run=("p", parent.token), jobs=jobs_of("f", step("a")))
        assert rig.store.apply_changes([change], durable=True).done == (True,)
        assert (rig.state("f~a"), rig.counts().running) == (RUNNING, 2)
        assert dispatched.get(timeout=WAIT_S).id == "f~a"
    assert rig.record("p").started_ms is not None


@pytest.mark.parametrize(
    ("steps", "states"),
    [
        ([step("a"), step("b")], [READY, READY]),
        ([step("a"), step("b", "a")], [READY, JobState.WAITING]),
        ([step("none", jobs=0), step("a", "none")], [JobState.WAITING]),
    ],
)
def test_other_workflows_go_the_usual_way(rig: Rig, steps, states):
    session, jobs = rig.node(), jobs_of("f", *steps)
    with dispatches(rig, session):
        leave(rig, session, most=5)
        rig.store.push(jobs)
        assert [rig.state(one.id) for one in jobs] == [JobState.WAITING, *states]


@pytest.mark.parametrize("known", ["f", "f~a"])
def test_nothing_is_given_of_a_workflow_that_is_not_all_new(rig: Rig, known: str):
    session = rig.node()
    rig.push(known, delay_s=60.0)
    with dispatches(rig, session):
        leave(rig, session)
        with nullcontext() if known == "f" else pytest.raises(Conflict, match="earlier workflow"):
            rig.store.push(jobs_of("f", step("a")))
        assert (rig.counts().running, rig.state(known)) == (0, JobState.DELAYED)


@pytest.mark.parametrize("why", UNFIT)
def test_job_that_is_not_simply_ready_takes_the_usual_path(rig: Rig, why: str):
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session)
        waits(rig, **UNFIT[why])


def test_large_arguments_go_the_usual_way(rig: Rig):
    session = rig.node()
    with dispatches(rig, session):
        leave(rig, session)
        large = job("a")
        object.__setattr__(large, "body", bytes(BODY_MAX_BYTES + 1))
        rig.store.push([large])
        assert rig.state("a") is READY


def test_a_node_that_dies_before_it_starts_the_job_is_not_charged(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        rig.push("a")
        dispatched.get(timeout=WAIT_S)
    assert rig.end(session) == Released(0, 0, doubted=1)
    assert (rig.state("a"), rig.record("a").attempts, rig.record("a").losses) == (READY, 0, 0)


def test_dispatched_job_finishes_like_any_other(rig: Rig):
    session = rig.node()
    with dispatches(rig, session) as dispatched:
        leave(rig, session)
        rig.push("a", expires_s=60.0)
        given = dispatched.get(timeout=WAIT_S)
        rig.begin(session, given)
        assert rig.finish(session, given, OutcomeKind.RETRY, error=BOOM) == FinishReceipt(1, ())
        assert (rig.state("a"), rig.record("a").attempts) == (READY, 1)
        assert rig.finish(session, held(given)).stale == (held(given),)
        assert run_next(rig, session).id == "a"
        rig.clock.advance(60.0)
        assert rig.store.promote_due(rig.epoch, 10).expired == 0
