"""A round stores its wake-ups, workflows and admissions, and assigns their jobs, in one write."""

from __future__ import annotations

import pytest
from durable_rig import Days

import callboard
from callboard.actors.leader import wakeups, workflows
from callboard.core.durable.events import WakeRequest, put_call
from callboard.core.kv.kinds import AWAITS, WAKES
from callboard.core.kv.values import ByIds, Change, InList, Put
from callboard.core.limits.stored_admission import read_holders
from callboard.core.records import Assignment, Plan
from callboard.core.records import JobState as S
from callboard.core.workflows.stored_plans import read_feed


@callboard.job(name="mixed_rounds.plain")
def plain():
    pass


@callboard.job(name="mixed_rounds.keyed", limit="key")
def keyed():
    pass


@callboard.job(name="mixed_rounds.parent")
def parent():
    callboard.current_job().run("child", plain.bind())


@callboard.job(name="mixed_rounds.sleeper")
def sleeper():
    callboard.current_job().receive("go")


@pytest.fixture
def days(rig):
    return Days(rig)


def finish_ready(days):
    days.lead()
    days.rig.assign(days.session, 100)
    days.rig.store.finish(days.session, [days.execute(job) for job in days.rig.take(days.session)])


def one_round(days, before_write=list):
    """Return the jobs that a round's write has assigned, if it makes any ready."""
    store, epoch = days.rig.store, days.rig.epoch
    feed = workflows.FeedRound(store, epoch, read_feed(store, epoch, 500), days.admission_control)
    feed.advance_workflows(500)
    feed.update_holders(None)
    feed.admit(store.survey(epoch, 500))
    before_write()
    write = feed.writer.pending
    receipt = store.assign(epoch, Plan((Assignment(days.session, "q", "q", 10),), changes=write.changes), days.session)
    feed.finish(receipt.written)
    return [{job.id for job in receipt.taken}] if write.admitted or write.readies_others else []


def request_wake_up(days, job_id):
    days.rig.store.apply_changes([Change([put_call(WakeRequest(job_id, "go"))])])


def rewrite(days, kind, entry_id):
    """Give an entry a new version."""
    ((entry,),) = days.rig.store.read_entries([ByIds(kind, [entry_id])]).entries
    put = Put(kind, entry.id, None, entry.list_name, entry.position)
    assert days.rig.store.apply_changes([Change([put], owner=entry.list_name)]).done[0]


def wake_up_calls(days):
    return days.rig.store.read_entries([InList(WAKES)]).entries[0]


@pytest.mark.ci
def test_one_write_wakes_advances_admits_and_assigns(days, monkeypatch):
    parent_id, sleeper_id = days.queue.push(parent.bind()), days.queue.push(sleeper.bind())
    finish_ready(days)
    child = days.execute(days.take())
    flow = days.queue.push(callboard.chain(plain.bind(), plain.bind()))
    _, next_of_key = (days.queue.push(plain.bind(), limit="key") for _ in range(2))
    days.lead()
    others = [days.execute(job) for job in iter(days.take, None)]
    days.finish(child)
    assert one_round(days) == []
    days.rig.store.finish(days.session, others)
    request_wake_up(days, sleeper_id)
    feed = read_feed(days.rig.store, days.rig.epoch, 500).feed
    monkeypatch.setattr(days.admission_control, "_clean_up", lambda *_: None)
    monkeypatch.setattr(workflows, "RoundWriter", lambda _store, *more, make=workflows.RoundWriter: make(None, *more))
    (assigned,) = one_round(days)
    assert {job_id.partition("~")[0] for job_id in assigned} == {parent_id, sleeper_id, flow, next_of_key}
    assert not {one.n for one in feed} & {one.n for one in read_feed(days.rig.store, days.rig.epoch, 500).feed}
    assert wake_up_calls(days) == ()


@pytest.mark.ci
@pytest.mark.parametrize("job", [sleeper, parent], ids=["event", "child"])
def test_refused_wake_up_is_repeated(days, job):
    job_id = days.queue.push(job.bind())
    finish_ready(days)
    if job is sleeper:
        request_wake_up(days, job_id)
    else:
        finish_ready(days)
        assert one_round(days) == []
    assert one_round(days, lambda: rewrite(days, AWAITS, job_id)) == [set()]
    days.rig.clock.advance(1)
    assert (one_round(days), wake_up_calls(days)) == ([{job_id}], ())


def test_job_that_its_workflow_cancels_is_not_admitted_by_the_same_round(days):
    days.queue.push(plain.bind(), limit="key")
    flow = days.queue.push(callboard.group([keyed.bind()]))
    finish_ready(days)
    (member,) = [job.id for job in days.rig.store.jobs(S.WAITING, None, 10) if job.id != flow]
    days.rig.store.cancel(flow)
    assert one_round(days) == [set()]
    assert (days.rig.state(member), read_holders(days.rig.store, [member])) == (S.CANCELLED, ())


def test_many_wake_ups_take_several_writes(days, monkeypatch):
    ids = [days.queue.push(sleeper.bind()) for _ in range(3)]
    finish_ready(days)
    for job_id in ids:
        request_wake_up(days, job_id)
    monkeypatch.setattr(wakeups, "in_parts", lambda items, size=2, split=wakeups.in_parts: split(items, size))
    ready_early = []
    assigned = one_round(days, lambda: ready_early.append(days.rig.counts().ready))
    assert (ready_early, assigned, wake_up_calls(days)) == ([2], [set(ids)], ())
