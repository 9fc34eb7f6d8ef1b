"""Concurrent transactions: each harmful interleaving is forced step by step."""

from __future__ import annotations

from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from concurrencykit import Background, before_commit, give, was_notified
from notificationkit import Ear
from storekit import WAIT_S, Rig, claim, held, ids, job
from storeplaces import PLACES, rigs

from callboard.core.errors import StaleEpoch
from callboard.core.records import Assignment, FinishReceipt, JobState, LeaderWait, Outcome, OutcomeKind, Plan

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


@pytest.fixture(params=[name for name in ("postgresql", "mariadb", "mysql") if name in PLACES])
def side_by_side(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Rig]:
    """A rig on each store whose transactions go on side by side."""
    with ExitStack() as cleanup:
        yield rigs(PLACES[request.param], tmp_path, cleanup)


# The fence ------------------------------------------------------------------------------------------------------------


def check_no_term_begins_within_an_operation(rig: Rig) -> None:
    rig.push("a")
    session, other = rig.node(), rig.another()
    began: list[Background] = []
    rig.epoch  # noqa: B018 - the first term begins

    def begin() -> None:
        began.append(Background(lambda: other.begin_term(claim(2, "boot-2"))))
        assert not began[0].is_done(), "the old leader's act is not done, and the new term has begun"

    with before_commit(rig.store, begin):
        assert give(rig, session).assigned == {session: 1}
    assert began[0].is_done(WAIT_S)
    assert began[0].result == (2, "boot-2")
    with pytest.raises(StaleEpoch):
        give(rig, session)


def test_no_term_begins_within_a_leader_operation(side_by_side: Rig):
    check_no_term_begins_within_an_operation(side_by_side)


def check_operation_behind_a_new_term_is_refused(rig: Rig) -> None:
    rig.push("a")
    session, other = rig.node(), rig.another()
    rig.epoch  # noqa: B018 - as above
    operations: list[Background] = []

    def late() -> None:
        operations.append(Background(lambda: give(rig, session)))
        assert not operations[0].is_done(), "it acts on an epoch that is about to end"

    with before_commit(other, late):
        other.begin_term(claim(2, "boot-2"))
    assert operations[0].is_done(WAIT_S)
    assert isinstance(operations[0].result, StaleEpoch)
    assert rig.state("a") is JobState.READY


def test_operation_that_waited_for_a_new_term_is_refused(side_by_side: Rig):
    check_operation_behind_a_new_term_is_refused(side_by_side)


# Assigning ------------------------------------------------------------------------------------------------------------


def check_an_assign_passes_by_what_others_change(rig: Rig) -> None:
    rig.push("first", priority=5)
    rig.push("second")
    session, other = rig.node(), rig.another()
    rig.epoch  # noqa: B018 - as above

    def assign() -> None:
        operation = Background(lambda: give(rig, session))
        assert operation.is_done(2.0), "an operator's act holds it up"
        assert operation.result.assigned == {session: 1}

    with before_commit(other, assign):
        other.cancel("first")
    assert ids(rig.take(session)) == ["second"]
    assert rig.state("first") is JobState.CANCELLED


def test_an_assign_passes_by_what_others_change(side_by_side: Rig):
    check_an_assign_passes_by_what_others_change(side_by_side)


def check_two_assigns_do_not_exceed_the_capacity(rig: Rig) -> None:
    session, other = rig.node(capacity=3), rig.another()
    rig.push(*"abcdef")
    plan, epoch = Plan((Assignment(session, "q", "q", 2),), wait=LeaderWait.END), rig.epoch
    second: list[Background] = []

    def assign() -> None:
        second.append(Background(lambda: other.assign(epoch, plan)))
        second[0].is_done()

    with before_commit(rig.store, assign):
        assert rig.store.assign(epoch, plan).assigned == {session: 2}
    assert second[0].is_done(WAIT_S)
    assert second[0].result.assigned == {session: 1}
    assert rig.counts().assigned == 3


def test_two_assigns_do_not_exceed_the_capacity(side_by_side: Rig):
    check_two_assigns_do_not_exceed_the_capacity(side_by_side)


def check_nothing_is_assigned_to_a_session_that_ends_meanwhile(rig: Rig) -> None:
    rig.push("a")
    session, other = rig.node(), rig.another()
    epoch = rig.epoch
    ended: list[Background] = []

    def end() -> None:
        ended.append(Background(lambda: other.end_session(epoch, session, "x")))
        ended[0].is_done()

    with before_commit(rig.store, end):
        assert give(rig, session).assigned == {session: 1}
    assert ended[0].is_done(WAIT_S)
    assert ended[0].result.handed_back == 1
    assert (rig.state("a"), rig.counts().assigned) == (JobState.READY, 0)


def test_nothing_is_assigned_to_a_session_that_ends_meanwhile(side_by_side: Rig):
    check_nothing_is_assigned_to_a_session_that_ends_meanwhile(side_by_side)


def check_nothing_is_assigned_from_a_queue_that_is_paused_meanwhile(rig: Rig) -> None:
    rig.push("a")
    session, other = rig.node(), rig.another()
    rig.epoch  # noqa: B018 - as above
    paused: list[Background] = []

    def pause() -> None:
        paused.append(Background(lambda: other.set_paused("q", paused=True)))
        paused[0].is_done()

    with before_commit(rig.store, pause):
        assert give(rig, session).assigned == {session: 1}
    assert paused[0].is_done(WAIT_S)
    assert (rig.state("a"), rig.counts().assigned) == (JobState.READY, 0)


def test_nothing_is_assigned_from_a_queue_that_is_paused_meanwhile(side_by_side: Rig):
    check_nothing_is_assigned_from_a_queue_that_is_paused_meanwhile(side_by_side)


# Finishing ------------------------------------------------------------------------------------------------------------


def check_a_large_batch_holds_nothing_while_it_waits_for_a_job(rig: Rig) -> None:
    rig.push("keyed", unique="k")  # the first: whoever wants several begins with it
    rig.push(*"abcdefgh")
    session, other, third = rig.node(), rig.another(), rig.another()
    outcomes = [Outcome(held(taken), OutcomeKind.COMPLETED) for taken in rig.run(session, 9)]
    finished: list[Background] = []

    def finish() -> None:
        finished.append(Background(lambda: rig.store.finish(session, outcomes)))
        assert not finished[0].is_done(), "somebody has locked one of them"
        assert Background(lambda: third.cancel("a")).is_done(2.0), (
            "whoever has locked the first could wait for this one"
        )

    with before_commit(other, finish):
        other.cancel("keyed")
    assert finished[0].is_done(WAIT_S)
    assert finished[0].result == FinishReceipt(9, ())
    assert rig.counts().completed == 9


def test_a_large_batch_holds_nothing_while_it_waits_for_a_job(side_by_side: Rig):
    check_a_large_batch_holds_nothing_while_it_waits_for_a_job(side_by_side)


# Pushes and notifications ---------------------------------------------------------------------------------------------


def check_a_push_waits_for_the_key_that_another_is_taking(rig: Rig) -> None:
    other = rig.another()
    operations: list[Background] = []

    def push() -> None:
        operations.append(Background(lambda: other.push([job("b", unique="k")])))
        operations[0].is_done()

    with before_commit(rig.store, push):
        assert rig.push("a", unique="k").new == 1
    assert operations[0].is_done(WAIT_S)
    assert (operations[0].result.ids, operations[0].result.new) == (("a",), 0)
    assert rig.counts().ready == 1


def test_a_push_waits_for_the_key_that_another_is_taking(side_by_side: Rig):
    check_a_push_waits_for_the_key_that_another_is_taking(side_by_side)


def check_a_job_that_is_given_away_as_it_expires_keeps_its_key(rig: Rig) -> None:
    rig.push("a", unique="k", expires_s=5.0)
    session, other = rig.node(), rig.another()
    rig.epoch  # noqa: B018 - as above
    rig.clock.advance(4.9)

    def push() -> None:
        rig.clock.advance(0.1)
        # is asked to push again, if it does not wait that long
        operation = Background(lambda: other.push([job("b", unique="k")]))
        assert operation.is_done(WAIT_S)

    with before_commit(rig.store, push):
        assert give(rig, session).assigned == {session: 1}
    assert rig.state("b") is None
    assert rig.push("b", unique="k").ids == ("a",), "which runs"


def test_a_job_that_is_given_away_as_it_expires_keeps_its_key(side_by_side: Rig):
    check_a_job_that_is_given_away_as_it_expires_keeps_its_key(side_by_side)


def check_leader_that_begins_to_wait_in_a_push_is_notified(rig: Rig) -> None:
    leader, ear, epoch = rig.another(), Ear(rig.store, "leader"), rig.epoch

    def poll() -> None:
        assert leader.assign(epoch, Plan()).idle, "it does not see what is not committed"

    rig.node()
    with before_commit(rig.store, poll):
        assert rig.store.push([job("a"), job("b")]).notified is True  # one alone may be written and committed at once
    assert was_notified(rig, ear)


def test_leader_that_begins_to_wait_within_a_push_is_notified(side_by_side: Rig):
    check_leader_that_begins_to_wait_in_a_push_is_notified(side_by_side)


def check_push_within_the_leaders_poll_notifies(rig: Rig) -> None:
    other, session = rig.another(), rig.node()
    rig.push("a")
    rig.run_one(session)  # it found something: it is awake
    ear = Ear(rig.store, "leader")

    def push() -> None:
        assert other.push([job("b")]).notified is False, "it does not wait yet"

    with before_commit(rig.store, push):
        assert rig.store.assign(rig.epoch, Plan()).idle is True
    assert was_notified(rig, ear)


def test_push_within_the_leaders_poll_notifies_it(side_by_side: Rig):
    check_push_within_the_leaders_poll_notifies(side_by_side)
