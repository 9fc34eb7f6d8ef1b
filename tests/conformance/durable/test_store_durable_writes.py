"""The short ways of steps and events decide as the general ones do."""

from __future__ import annotations

import asyncio

import pytest
from durable_rig import Days

import callboard
from callboard import current_job
from callboard.backends.durable.step_history import StepHistory, jobs_come_from
from callboard.backends.store.sql.kv import KvPart
from callboard.core.codec import decode
from callboard.core.durable.history import load_history
from callboard.core.durable.history_format import CHECKED
from callboard.core.kv.kinds import STEP, WAKES
from callboard.core.kv.values import InList
from callboard.core.records import JobState, Outcome, OutcomeKind

DONE = []


@pytest.fixture
def days(rig):
    DONE.clear()
    return Days(rig)


@callboard.job(name="writes.export")
def export(rows=0):
    job = current_job()
    for row in range(rows):
        job.step(f"row {row}", lambda row=row: DONE.append(row) or bytes(400))
    return job.receive("go")


@callboard.job(name="writes.parent")
async def parent():
    job = current_job()
    child = asyncio.ensure_future(job.arun("child", export.bind()))
    await job.asleep("let it begin", 1)
    child.cancel()
    return await job.areceive("go")


@pytest.mark.ci
def test_a_long_history_has_small_pages(days):
    store = days.rig.store
    job_id = days.queue.push(export.bind(10))
    days.work()
    pages = {entry.id: decode(entry.data) for entry in store.read_entries([InList(STEP, job_id)]).entries[0]}
    assert len(pages) == 3
    days.queue.send(job_id, "go", 7)
    days.work()
    assert (days.result(job_id), DONE) == (7, list(range(10)))


@pytest.mark.ci
@pytest.mark.commit("postgresql")
@pytest.mark.parametrize("jobs", [3, 1])
def test_a_later_step_is_fenced_and_expects_its_page(days, monkeypatch, jobs):
    def write(memory, name):
        memory.read()
        memory.add(name, b"\x01")
        memory.write()

    days.queue.push_many([export.bind()] * jobs)
    days.rig.assign(days.session)
    job = days.rig.take(days.session)[-1]
    own, late = StepHistory(job.id, job.token), StepHistory(job.id, job.token)
    with jobs_come_from(days.rig.store):
        with monkeypatch.context() as patch:
            if days.rig.place.name == "postgresql" and jobs == 1:
                patch.delattr(KvPart, "apply_changes")
            write(own, "first")
        late.read()
        with monkeypatch.context() as patch:
            if days.rig.place.name == "postgresql":
                patch.delattr(KvPart, "apply_changes")
            write(own, "second")
        write(late, "third")
        epoch, seq = job.token
        for token in ((epoch + 1, seq), (epoch, seq - 1), (epoch, seq + 4096)):
            with pytest.raises(callboard.StaleToken):
                write(StepHistory(job.id, callboard.Token(*token)), "of another run")
        days.finish(Outcome(job.held, OutcomeKind.SNOOZED))
        with pytest.raises(callboard.StaleToken):
            write(late, "after the run")
    assert list(load_history(days.rig.store, job.id)) == [CHECKED, "first", "second", "third"]


@pytest.mark.ci
def test_the_sender_wakes_a_job_that_sleeps_for_its_event(days):
    job_id = days.queue.push(export.bind())
    days.work()
    assert days.queue.send(job_id, "another")
    assert days.work() == 0
    assert (days.queue.send(job_id, "go", 1), days.queue.send(job_id, "go", 2)) == (True, False)
    assert (days.rig.state(job_id), days.rig.store.read_entries([], lengths_of=WAKES).lengths) == (JobState.READY, {})
    assert (days.work(), days.result(job_id)) == (1, 1)


def test_an_event_for_a_sleeper_costs_its_sender_and_the_job_one_read_each(days, monkeypatch):
    job_id, store, reads = days.queue.push(export.bind()), days.rig.store, []
    days.work()
    for read in (store.read_entries, store.job, store.records):
        monkeypatch.setattr(store, read.__name__, lambda *args, _read=read: reads.append(args) or _read(*args))
    assert days.queue.send(job_id, "go", 1)
    assert len(reads) == 1
    outcome = days.execute(days.take())
    assert (outcome.kind, len(reads)) == (OutcomeKind.COMPLETED, 2)


@pytest.mark.ci
def test_the_sender_leaves_a_job_that_still_holds_its_key_to_the_leader(days):
    job_id = days.queue.push(export.bind(), limit="k")
    days.lead()
    days.finish(days.execute(days.take()))
    assert days.queue.send(job_id, "go", 1)
    assert days.rig.state(job_id) is JobState.DELAYED
    days.work()
    days.work(1)
    assert days.result(job_id) == 1


@pytest.mark.ci
def test_a_job_gets_its_event_before_a_child_that_waits_for_the_same(days):
    job_id = days.queue.push(parent.bind())
    days.work()
    days.work(1)
    days.queue.send(job_id, "go", 7)
    days.work()
    assert (days.result(job_id), days.queue.children(job_id)[0].state) == (7, "delayed")


@pytest.mark.ci
def test_a_first_step_is_deleted_with_its_job(days):
    rig = days.rig
    ids = [days.queue.push(export.bind()) for _ in range(8)]
    jobs = rig.run(days.session, len(ids))
    with jobs_come_from(rig.store):
        for job in jobs:
            history = StepHistory(job.id, job.token)
            history.read()
            history.add("first", b"\x01")
            history.write()
    rig.store.finish(days.session, [Outcome(job.held, OutcomeKind.COMPLETED) for job in jobs])
    for job_id in ids:
        assert (rig.record(job_id).attempts, list(load_history(rig.store, job_id))) == (1, [CHECKED, "first"])
    rig.clock.advance(1)
    rig.store.prune_finished()
    assert rig.store.read_entries([], lengths_of=STEP).lengths == {}
