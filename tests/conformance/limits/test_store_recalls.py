"""A purge and the stop of a key reach jobs that are prefetched, debounced, asleep or on their way back."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from admissionkit import Leader, limited
from storekit import job

from callboard.actors.admin.commands import execute, obey
from callboard.core.commands.recalls import RECALL, recalls_for
from callboard.core.execution.outcome import not_admitted
from callboard.core.kv.kinds import DEBOUNCED
from callboard.core.kv.values import Change, InList, Put
from callboard.core.limits.start_permits import take_permits
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.limits.stored_stops import stopped
from callboard.core.messages import Done, PurgeQueue, PurgeTenant, StopKey
from callboard.core.monitoring.changes import read_changes
from callboard.core.records import JobState, KeyLimit, OutcomeKind
from callboard.core.scheduling import debounce

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


def obeying(rig: Rig, session, held):
    """In place of a pause: the node gives up what is recalled from it."""

    def sleep(_pause_s: float) -> None:
        recalled = recalls_for(rig.store, "n1")
        for one in held:
            if one.token in recalled:
                rig.finish(session, one, OutcomeKind.PURGED if recalled[one.token] else OutcomeKind.HANDED_BACK)

    return sleep


def test_a_purge_deletes_prefetched_jobs_and_leaves_started_and_later_ones(rig: Rig):
    rig.push("runs", "held", "ready")
    session = rig.node()
    runs, held = rig.get(session, 2)
    rig.begin(session, runs)

    def meanwhile(_jobs: int) -> None:
        if rig.state("later") is None:
            rig.clock.advance(1.0)
            rig.push("later")

    assert execute(rig.store, PurgeQueue("q"), meanwhile, obeying(rig, session, [runs, held])) == Done(2)
    assert [rig.state(one) for one in ("runs", "held", "later")] == [JobState.RUNNING, None, JobState.READY]
    assert (rig.counts().running, rig.store.sessions()[0].held) == (1, 1)
    assert rig.store.read_entries([InList(RECALL, "n1")]).entries == ((),)
    assert rig.push("held").new == 1, "its id is free"
    assert rig.record("held").history == ()


def test_purge_deletes_jobs_that_an_older_node_releases(rig: Rig):
    rig.push("a")
    held = rig.get_one(session := rig.node())
    done = execute(rig.store, PurgeQueue("q"), None, lambda _: rig.finish(session, held, OutcomeKind.HANDED_BACK))
    assert (done, rig.state("a")) == (Done(1), None)


def test_a_purge_says_what_a_silent_node_still_holds(rig: Rig):
    rig.push("a")
    held = rig.get_one(rig.node())
    done = execute(rig.store, PurgeQueue("q"), None, lambda _: None)
    assert (done.count, done.text[:36]) == (0, "1 prefetched job(s) may still start:")
    assert recalls_for(rig.store, "n1") == {held.token: True}, "it stays for a slow node"


def test_a_purge_deletes_a_job_that_is_sent_back_behind_its_scan(rig: Rig, monkeypatch):
    rig.store.push(limited("a"))
    (leader := Leader(rig)).settle()
    held, purge = rig.get_one(session := rig.node()), rig.store.purge

    def overtaken(*arguments, **named):
        jobs = purge(*arguments, **named)
        rig.finish(session, held, OutcomeKind.SNOOZED, delay_s=5.0)
        leader.settle()
        return jobs

    monkeypatch.setattr(rig.store, "purge", overtaken)
    assert (execute(rig.store, PurgeQueue("q")), rig.state("a")) == (Done(1), None)


@pytest.mark.commit("sqlite")
def test_the_purge_of_a_tenant_reaches_all_its_jobs_and_no_others(rig: Rig):
    whose = {
        tenant: limited(*(f"{tenant}-{kind}" for kind in ("asleep", "held", "debounced")), keys=(), tenant=tenant)
        for tenant in ("acme", "globex")
    }
    session, leader = rig.node(), Leader(rig)
    for tenant, (asleep, held, debounced) in whose.items():
        rig.store.push([asleep, held])
        debounce.push(rig.store, tenant, debounced, 30.0)
    leader.settle()
    taken = rig.get(session, 4)
    for one in taken:
        if one.id.endswith("asleep"):
            rig.succeed(session, one, OutcomeKind.ASLEEP, delay_s=600.0)
    leader.settle()
    assert execute(rig.store, PurgeTenant("q", "acme"), None, obeying(rig, session, taken)) == Done(3)
    left = [one.id for jobs in whose.values() for one in jobs if debounce.record_of(rig.store, one.id, rig.store.job)]
    assert left == ["globex-asleep", "globex-held", "globex-debounced"]


@pytest.mark.commit("sqlite")
def test_a_debounced_job_whose_tenant_cannot_be_read_is_kept_and_named(rig: Rig):
    debounce.push(rig.store, "key", job("a"), 30.0)
    rig.store.apply_changes([Change([Put(DEBOUNCED, "a", b"\x01", "key")])])
    assert execute(rig.store, PurgeTenant("q", "acme")).text.startswith("1 debounced job(s) were kept")
    assert execute(rig.store, PurgeQueue("q")) == Done(1)


@pytest.mark.parametrize("once", [False, True])
def test_a_stop_takes_back_a_job_that_waits_for_a_slot(rig: Rig, once):
    set_key_limit(rig.store, "k", KeyLimit(2))
    rig.store.push([*limited("a", at_most_once=once), *limited("other", keys=("x",))])
    (leader := Leader(rig)).settle()
    taken = rig.get(session := rig.node(), 2)
    assert len(take_permits(rig.store, taken).free) == 2
    assert execute(rig.store, StopKey("k"), None, obeying(rig, session, taken)) == Done(1)
    assert (rig.state("a"), rig.state("other")) == (JobState.READY, JobState.RUNNING)
    again = rig.get_one(session)  # before the leader has heard of the stop
    assert take_permits(rig.store, [again]).refused
    rig.store.finish(session, [not_admitted(again)])
    leader.settle()
    assert (rig.state("a"), rig.record("a").attempts) == (JobState.WAITING, 0)
    execute(rig.store, StopKey("k", stopped=False))
    leader.settle()
    assert take_permits(rig.store, [rig.get_one(session)]).free


@pytest.mark.parametrize("first_s", [None, 3_600])
def test_a_shorter_stop_leaves_a_longer_one(rig: Rig, first_s):
    now_ms = rig.store.store_now_ms()
    first, short = StopKey("k", until_ms=first_s and now_ms + first_s * 1000), now_ms + 60_000
    execute(rig.store, first)
    done = obey(rig.store, StopKey("k", until_ms=short), "script", pytest.fail)
    assert (done.count, stopped(rig.store)["k"].until_ms) == (0, first.until_ms)
    assert "replace=True" in done.text
    assert not read_changes(rig.store, 0).changes
    assert execute(rig.store, StopKey("k", until_ms=short, replace=True)) == Done(1)
    assert stopped(rig.store)["k"].until_ms == short


@pytest.mark.parametrize("tenant", [None, "acme"])
def test_a_purge_deletes_a_job_that_a_node_returns_while_it_scans(rig: Rig, tenant):
    rig.store.push(limited("a", "b", keys=(), tenant="acme"))
    session = rig.node()
    Leader(rig).settle()
    held = rig.get_one(session)

    def meanwhile(jobs: int) -> None:
        if jobs and rig.state("a") is JobState.RUNNING:
            rig.succeed(session, held, OutcomeKind.PUT_OFF, delay_s=5.0)
            rig.store.push(limited("later", keys=(), tenant="acme"))

    assert rig.store.purge("q", meanwhile, tenant=tenant) == 2
    assert (rig.state("a"), rig.state("later")) == (None, JobState.WAITING)
