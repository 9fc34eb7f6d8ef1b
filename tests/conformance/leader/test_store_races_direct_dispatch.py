"""Direct dispatch races with another operation: the job is assigned once, or waits for the leader."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import pytest
from dispatchkit import CARRY_OUT, RUNNING, dispatches, leave
from racekit import ROUNDS, race
from storekit import WAIT_S, claim, info, job
from storeplaces import rigs

from callboard.core.records import Assignment, JobState, LeaderWait, Plan, PoolReport, QueueShare, Released


@pytest.fixture(params=CARRY_OUT)
def rounds(request, tmp_path):
    """A rig and a second client, for each round; names with the round's number keep the rounds apart."""
    with ExitStack() as cleanup:
        rig = rigs(CARRY_OUT[request.param], tmp_path, cleanup)
        other = rig.another()
        yield [(number, rig, other) for number in range(ROUNDS)]


def test_two_pushes_share_the_room_of_an_order(rounds):
    for number, rig, other in rounds:
        session = rig.node(f"n{number}")
        with dispatches(rig, session) as dispatched:
            leave(rig, session, most=1)
            race(*(partial(store.push, [job(f"{name}{number}")]) for name, store in (("a", rig.store), ("b", other))))
            states = sorted(rig.state(f"{name}{number}") for name in "ab")
            assert states in ([JobState.READY] * 2, [JobState.READY, RUNNING])
            if RUNNING in states:
                given = dispatched.get(timeout=WAIT_S)
                rig.begin(session, given)
                rig.succeed(session, given)
        rig.end(session)
        rig.store.purge("q")


def test_a_push_and_the_end_of_the_session(rounds):
    for number, rig, other in rounds:
        session = rig.node(f"n{number}")
        with dispatches(rig, session):
            leave(rig, session)
            epoch = rig.epoch
            _, released = race(
                partial(rig.store.push, [job(f"a{number}")]), partial(other.end_session, epoch, session, "x")
            )
        assert released in (Released(0, 0), Released(0, 0, doubted=1))
        assert rig.state(f"a{number}") is JobState.READY, "nothing stays with a session that is over"
        rig.store.purge("q")


def test_a_push_and_a_new_term(rounds):
    for number, rig, other in rounds:
        session = rig.node(f"n{number}")
        with dispatches(rig, session):
            leave(rig, session)
            old = rig.epoch

            def begin(number=number, other=other):
                other.begin_term(claim(number + 2, "next"))
                return other.job(f"a{number}")

            _, seen = race(partial(rig.store.push, [job(f"a{number}")]), begin)
            now = rig.record(f"a{number}")
            assert now.state is JobState.READY or now == seen, "an order was carried out in a later term"
            assert now.token is None or now.token.epoch == old.number
        rig.depose(number + 2, "next")
        rig.end(session)
        rig.store.purge("q")


def test_a_push_and_an_assign_share_the_capacity(rounds):
    both = (PoolReport("q", (QueueShare("q"), QueueShare("r")), 1, 1),)
    for number, rig, other in rounds:
        session = rig.store.open_session(info(f"n{number}"), 5.0, both)
        rig.push(f"b{number}", queue="r")
        with dispatches(rig, session):
            leave(rig, session)
            plan, epoch = Plan((Assignment(session, "q", "r", 1),), wait=LeaderWait.END), rig.epoch
            race(partial(rig.store.push, [job(f"a{number}")]), partial(other.assign, epoch, plan))
            assert len(rig.take(session, "q", "r", holding=())) == 1
        rig.end(session)
        for queue in "qr":
            rig.store.purge(queue)


def test_a_push_and_a_pause(rounds):
    for number, rig, other in rounds:
        session = rig.node(f"n{number}")
        with dispatches(rig, session):
            leave(rig, session)

            def pause(number=number, other=other):
                other.set_paused("q", paused=True)
                return other.job(f"a{number}")

            _, seen = race(partial(rig.store.push, [job(f"a{number}")]), pause)
            now = rig.record(f"a{number}")
            assert now.state is JobState.READY or now == seen, "it was given after the pause"
        rig.end(session)
        rig.store.purge("q")
        rig.store.set_paused("q", paused=False)
