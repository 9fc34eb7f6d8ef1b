"""A leader that keeps the sessions' views, and reads those that changed, knows them as well as one that reads all."""

from __future__ import annotations

from functools import partial

import pytest
from storekit import Rig, info, pools

from callboard.core.leader.session_cache import CachedSessions, merge
from callboard.core.records import DirectDispatch, JobState, Plan, SessionId

CHANGES = ("redis", "memory")
"""Stores that tell which sessions changed; the others read them all at once."""


def read(rig: Rig, kept: CachedSessions) -> CachedSessions:
    """The leader's next survey; what it knows then must be all there is to know, but for the counters."""
    now = merge(kept, rig.store.survey(rig.epoch, 10, kept.number))
    if now is None:
        now = merge(CachedSessions(), rig.store.survey(rig.epoch, 10, 0))
    assert now is not None
    assert [view._replace(counter=0) for view in now.views.values()] == [
        view._replace(counter=0) for view in rig.store.sessions()
    ]
    return now


def begin(rig: Rig) -> tuple[SessionId, CachedSessions]:
    """Three nodes that the leader knows; the second one has a job, and more are ready."""
    rig.push("a", "b", "c")
    session = [rig.node(name) for name in ("n1", "n2", "n3")][1]
    rig.run(session)
    return session, read(rig, CachedSessions())


def order(rig: Rig, session: SessionId, **options: object) -> None:
    """A push gives a job to the node, by a dispatch rule of the waiting leader."""
    rig.store.purge("q")
    with_order = Plan(dispatch_rules=(DirectDispatch(session, "q", "q", 5),))
    subscription = rig.store.subscribe_dispatch(session, "q", lambda _job: None)
    try:
        for _ in range(2):
            rig.store.assign(rig.epoch, with_order)
        rig.push("lone", **options)
        assert rig.state("lone") is (JobState.RUNNING if rig.store.characteristics.direct_dispatch else JobState.READY)
    finally:
        subscription.close()


OPERATIONS = {
    "a job is assigned": lambda rig, session: rig.assign(session),
    "a job is taken at once": lambda rig, session: rig.run(session),
    "a job ends": lambda rig, session: rig.finish(session, *rig.take(session, holding=())),
    "jobs are withdrawn": lambda rig, session: (rig.assign(session), rig.store.set_paused("q", paused=True)),
    "a push carries an order out": order,
    "a push of more than the usual carries an order out": partial(order, expires_s=60.0),
    "the pool is another": lambda rig, session: rig.store.report(session, pools("q", capacity=7)),
    "a beat tells of another pool": lambda rig, session: rig.store.beat(session, pools("q", "r")),
    "the node is drained": lambda rig, _session: rig.store.set_draining("n2", draining=True),
    "the session is opened again": lambda rig, _session: rig.store.open_session(info("n2"), 9.0, pools("q")),
    "the session ends": lambda rig, session: rig.end(session),
    "another one ends": lambda rig, _session: rig.end(rig.store.sessions()[0].session),
    "one ends and one comes": lambda rig, session: (rig.end(session), rig.node("n4")),
    "a node comes": lambda rig, _session: rig.node("n4"),
}


@pytest.mark.ci
@pytest.mark.parametrize("what", OPERATIONS)
def test_leader_sees_the_changes_of_each_operation(rig: Rig, what: str):
    session, kept = begin(rig)
    OPERATIONS[what](rig, session)
    read(rig, read(rig, kept))


def test_only_what_changed_is_read(rig: Rig):
    session, kept = begin(rig)
    rig.store.beat(session, pools("q"))
    if rig.place.name not in CHANGES:
        assert rig.store.survey(rig.epoch, 10, kept.number).live is None
        return
    kept = read(rig, kept)
    assert rig.store.survey(rig.epoch, 10, kept.number)[:2] == ((), {"q": 2})
    rig.assign(session)
    survey = rig.store.survey(rig.epoch, 10, kept.number)
    assert ([view.session for view in survey.sessions], survey.live) == ([session], 3)


def test_poll_is_a_baseline_for_later_surveys(rig: Rig):
    session, _ = begin(rig)
    poll = rig.store.poll(rig.epoch)
    rig.assign(session)
    survey = rig.store.survey(rig.epoch, 10, poll.number)
    assert [view.session for view in survey.sessions if view.held == 2] == [session]
    assert survey.live == (3 if rig.place.name in CHANGES else None)


def test_survey_without_a_cache_reads_all_sessions(rig: Rig):
    _, kept = begin(rig)
    for _ in range(2):
        survey = rig.store.survey(rig.epoch, 10)
        assert (survey.sessions, survey.number, survey.live) == (rig.store.sessions(), 0, None)
    rig.assign(rig.store.sessions()[2].session)
    rig.store.survey(rig.epoch, 10, 0)
    read(rig, kept)  # from a number that may be too old to go on from
