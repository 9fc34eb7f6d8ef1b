"""Holds on each store: heartbeats bring them, and released jobs return to their places."""

from __future__ import annotations

import pytest

from callboard.actors.leader.held_jobs import release_some
from callboard.core.commands.pause_name import pause_name, resume_name
from callboard.core.definitions.job_spec import JobSpec
from callboard.core.definitions.ownership import App
from callboard.core.errors import Conflict
from callboard.core.leader.circuit_breaker import Evidence, opened
from callboard.core.leader.holds import was_held
from callboard.core.leader.stored_holds import NAMES_MAX, holds_in, read_holds, read_unroutable, update_holds
from callboard.core.records import Desired, JobState, NodeInfo
from callboard.runtime.declarations import store_declarations


def hold(rig, session, count):
    holds = read_holds(rig.store)
    rig.store.finish(session, [holds.outcome_for(job, has_breaker=False) for job in rig.get(session, count)])


def test_each_heartbeat_brings_the_holds_beside_the_slot_overrides(rig):
    session = rig.node()
    (view,) = rig.store.sessions()
    pools = [pool.report for pool in view.pools]
    pause_name(rig.store, "app.work", None)
    rig.store.set_desired(Desired("q", "*", 3))
    for _ in range(2):  # a store may have a shorter way for a repeated one
        reply = rig.store.beat(session, pools)
        assert list(holds_in(reply.holds).paused) == ["app.work"]
        assert (reply.desired, reply.unreadable) == ((Desired("q", "*", 3),), "")
    assert rig.store.desired() == reply.desired


def test_released_jobs_rank_as_before_their_pause(rig):
    session = rig.node()
    rig.push("a", "b")
    rig.push("urgent", priority=5)
    due_ms = rig.record("a").due_ms
    pause_name(rig.store, "app.work", None)
    hold(rig, session, 3)
    assert was_held(rig.record("a"))
    assert read_unroutable(rig.store).groups == ()
    found, has_released = release_some(rig.store, rig.epoch, rig.store.unroutable_jobs())
    assert (found.groups, has_released, rig.counts().ready) == ((), False, 0)

    rig.clock.advance(5.0)
    rig.push("later")
    resume_name(rig.store, "app.work")
    assert release_some(rig.store, rig.epoch, rig.store.unroutable_jobs())[1]
    assert [job.id for job in rig.store.in_order(JobState.READY, "q", 10).jobs] == ["urgent", "a", "b", "later"]
    job = rig.record("a")
    assert (job.due_ms, job.attempts, job.error) == (due_ms, 0, None)


def test_a_deploy_that_turns_a_circuit_breaker_off_closes_it(rig):
    breaker = opened(Evidence(None, 0, "OSError"), 0, rig.store.store_now_ms())
    update_holds(rig.store, lambda holds, _: holds._replace(breakers={"poll": breaker, "mail": breaker}))
    pause_name(rig.store, "poll", None)
    specs = [JobSpec("poll", circuit_breaker=False), JobSpec("mail", circuit_breaker=True)]
    store_declarations(rig.store, App("app:shop", specs), lambda *_, **__: None)
    holds = read_holds(rig.store)
    assert (list(holds.breakers), list(holds.paused)) == (["mail"], ["poll"])


def test_an_unknown_job_is_no_held_one(rig):
    session = rig.node()
    pause_name(rig.store, "other", None)
    rig.push("a")
    rig.mark_unroutable(session, rig.get_one(session))
    found = rig.store.unroutable_jobs()
    assert release_some(rig.store, rig.epoch, found) == (found, False)


@pytest.mark.parametrize(("beats", "warning"), [(2, "jobs may still start on slow"), (3, "")])
def test_a_pause_is_confirmed_only_when_each_node_has_heard_of_it(rig, beats, warning):
    quick, slow = rig.node("quick"), rig.node("slow")
    slow_beats = iter(range(beats))

    def sleep(_seconds):
        rig.store.beat(quick, ())
        if next(slow_beats, None) is not None:
            rig.store.beat(slow, ())

    assert pause_name(rig.store, "app.work", sleep).partition(":")[0] == warning


@pytest.mark.store_agnostic
def test_a_pause_is_refused_beside_a_node_of_version_1_and_beyond_its_limit(rig):
    session = rig.store.open_session(NodeInfo("old", "boot-old", version="1.5.0"), 5.0, ())
    with pytest.raises(Conflict, match=r"nodes of version 1 run \(old\)"):
        pause_name(rig.store, "app.work", None)
    rig.store.close_session(session)
    update_holds(rig.store, lambda holds, _: holds._replace(paused={f"job{n}": 1 for n in range(NAMES_MAX)}))
    assert pause_name(rig.store, "job0", None) == ""
    with pytest.raises(Conflict, match="100 names are paused"):
        pause_name(rig.store, "app.work", None)
