"""On PostgreSQL, one round trip completes single jobs. It has the same effects as the other stores' general path."""

from __future__ import annotations

import pytest
from admissionkit import Leader, limited
from notificationkit import Ear, await_end, silent
from workflowkit import jobs_of, step

from callboard.backends.store.sql.node import NodePart
from callboard.core.records import FinishReceipt, JobState, Outcome, OutcomeKind, UniqueUntil
from callboard.core.storage.change_feed import COMPLETIONS_TOPIC
from callboard.core.workflows.stored_plans import read_feed

pytestmark = pytest.mark.parametrize("rig", ["memory", "postgresql"], indirect=True)


def completed(jobs):
    return [Outcome(job.held, OutcomeKind.COMPLETED, result=job.id.encode()) for job in jobs]


def test_keys_are_freed_and_waiters_and_the_leader_are_notified(rig, monkeypatch):
    rig.push("plain", "awaited")
    rig.push("unique", unique="done")
    rig.push("period", unique="period", unique_until=UniqueUntil.PERIOD, unique_period_s=60.0)
    rig.store.push([*limited("keyed"), *jobs_of("flow", step("a"))])
    Leader(rig).settle()
    session = rig.node()
    jobs = sorted(rig.run(session, 6), key=lambda job: job.id, reverse=True)
    subscriptions = await_end(rig, "awaited")[0], Ear(rig.another(), "flows")
    monkeypatch.delattr(NodePart, "finish")
    assert rig.store.finish(session, completed(jobs)) == FinishReceipt(6, (), awaited=True)
    assert all(one.wait_notified() for one in subscriptions)
    assert [one.job_id for one in read_feed(rig.store, rig.epoch, 10).feed] == ["~keyed", "flow~a"]
    assert {(job.state, job.attempts) for job in rig.store.records([job.id for job in jobs])} == {
        (JobState.COMPLETED, 1)
    }
    assert (rig.counts().running, rig.counts().completed, rig.store.sessions()[0].held) == (0, 6, 0)
    assert (rig.push("next", unique="done").new, rig.push("early", unique="period").new) == (1, 0)


@pytest.mark.parametrize("is_local", [False, True], ids=["other process", "same process"])
def test_completions_are_told_apart_from_other_changes_for_a_leader_that_listens_for_them(rig, is_local):
    rig.store.push([*limited("first"), *limited("second", keys=("other",)), *jobs_of("flow", step("a"))])
    Leader(rig).settle()
    session = rig.node()
    first, member, second = sorted(rig.run(session, 3), key=lambda job: job.id)
    leader = rig.store if is_local else rig.another()
    flows = Ear(leader, "flows")
    rig.succeed(session, first)
    assert flows.wait_notified()
    completions = Ear(leader, COMPLETIONS_TOPIC)
    rig.succeed(session, second)
    if rig.store.characteristics.name == "postgresql":
        assert completions.wait_notified()
        assert silent(rig, flows)
    else:
        assert flows.wait_notified()
    rig.succeed(session, member)
    assert flows.wait_notified()


def test_stale_job_is_reported_and_the_others_complete_once(rig):
    rig.push("a", "b")
    session = rig.node()
    first, second = rig.run(session, 2)
    second = second._replace(token=second.token._replace(epoch=second.token.epoch + 1))
    assert rig.store.finish(session, completed([first, second])).stale == (second.held,)
    assert (rig.counts().completed, rig.state("b")) == (1, JobState.RUNNING)


def test_each_result_is_kept_for_its_own_time_however_many_options_there_are(rig, monkeypatch):
    for ttl_s in range(20):
        rig.push(str(ttl_s), result_ttl_s=ttl_s * 1_000.0)
    session = rig.node(capacity=20)
    jobs = rig.run(session, 20)
    monkeypatch.delattr(NodePart, "finish")
    rig.store.finish(session, completed(jobs))
    assert rig.record("0").result is None
    rig.clock.advance(17_500)
    assert [result for job in jobs if (result := rig.record(job.id).result)] == [b"18", b"19"]
