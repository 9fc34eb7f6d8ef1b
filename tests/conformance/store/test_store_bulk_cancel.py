"""A bulk cancel writes a page of waiting jobs at once, with the effects of a cancel of each."""

from __future__ import annotations

import pytest
from customerkit import before_write
from durable_rig import DAY_S, Days

import callboard
from callboard import current_job
from callboard.core.commands.reschedule import PAGE
from callboard.core.errors import CodecError
from callboard.core.monitoring.changes import read_changes
from callboard.core.records import JobState
from callboard.reads import step_search

LOG = []


@pytest.fixture
def days(rig):
    LOG.clear()
    return Days(rig)


@callboard.job(name="bulk_cancel.note")
def note(text):
    LOG.append(text)


def book():
    current_job().compensate("refund", note.bind("refund"))
    current_job().sleep("delivery", 30 * DAY_S)


saga = callboard.job(book, name="bulk_cancel.saga")
choosy_saga = callboard.job(book, name="bulk_cancel.choosy_saga", compensate_on=ValueError)


@pytest.mark.ci
def test_each_page_is_one_write_and_each_job_is_reported(days, monkeypatch):
    ids = days.queue.push_many([note.bind(n) for n in range(PAGE + 5)])
    other, store, moves, progress = days.queue.push(saga.bind()), days.rig.store, [], []
    write = store.apply_changes

    def counted(changes, *args, **options):
        moves.append(sum(len(change.moves) for change in changes))
        return write(changes, *args, **options)

    monkeypatch.setattr(store, "apply_changes", counted)
    report = days.queue.cancel_all(name="bulk_cancel.note", on_progress=progress.append)
    assert (list(filter(None, moves)), list(report.done), len(progress)) == ([PAGE, 5], list(ids), len(ids))
    assert store.job_states([*ids, other]) == {**dict.fromkeys(ids, JobState.CANCELLED), other: JobState.READY}
    assert [(one.what, one.number) for one in read_changes(store).changes] == [("CancelJob", len(ids))]


def test_running_and_debounced_jobs_are_cancelled_beside_waiting_ones(days):
    running = days.queue.push(note.bind("running"))
    days.take()
    debounced = days.queue.push(note.bind("debounced"), unique=callboard.Unique("d", debounce=60))
    waiting = days.queue.later(60, note.bind("waiting"))
    assert set(days.queue.cancel_all(ids=[running, debounced, waiting]).done) == {running, debounced, waiting}
    assert [days.queue.job(one).state for one in (running, debounced, waiting)] == ["running", "cancelled", "cancelled"]
    assert [one.id for one in days.rig.store.beat(days.session, ()).cancels] == [running]


@pytest.mark.parametrize("job", [saga, choosy_saga], ids=["saga", "compensate_on"])
def test_sleeping_sagas_are_undone_at_once(days, job):
    ids = [days.queue.push(job.bind()) for _ in range(2)]
    days.work()
    days.work(60)  # the leader has seen them asleep, and checks them no more
    assert list(days.queue.cancel_all(ids=ids).done) == ids
    days.work()
    assert LOG == ["refund"] * 2


def test_a_job_that_becomes_a_saga_after_it_was_read_is_undone(days, monkeypatch):
    job_id = days.queue.later(5, saga.bind())
    before_write(monkeypatch, days.rig.store, lambda: (days.work(5), days.work(60)))
    assert list(days.queue.cancel_all(ids=[job_id]).done) == [job_id]
    days.work()
    assert LOG == ["refund"]


def test_a_new_job_with_the_id_of_a_matching_one_stays(days, monkeypatch):
    def reuse():
        days.rig.store.purge("q")
        days.rig.clock.advance(1)
        days.queue.push(saga.bind(), id="a")

    days.queue.push(note.bind("old"), id="a")
    before_write(monkeypatch, days.rig.store, reuse)
    assert days.queue.cancel_all(name="bulk_cancel.note").skipped == {"a": "no longer matching"}
    assert days.rig.state("a") is JobState.READY


def test_keys_of_cancelled_jobs_are_free(days):
    for text in ("first", "second"):
        days.queue.push(note.bind(text), serial="s", unique=text)
    days.lead()
    assert len(days.queue.cancel_all(name="bulk_cancel.note").done) == 2
    days.queue.push(note.bind("again"), serial="s", unique="first")
    days.work()
    assert LOG == ["again"]


def test_a_workflow_ends_with_its_jobs(days):
    flow = days.queue.push(callboard.chain(note.bind("first"), note.bind("second")))
    days.lead()
    assert list(days.queue.cancel_all(ids=[flow]).done) == [flow]
    days.work()
    assert (days.queue.job(flow).state, LOG) == ("cancelled", [])
    assert not days.queue.jobs(state="waiting")


def test_jobs_of_a_paused_queue_and_of_one_tenant_are_cancelled(days):
    ours, theirs = (days.queue.push(note.bind(tenant), tenant=tenant) for tenant in ("acme", "other"))
    days.rig.store.set_paused("q", paused=True)
    assert list(days.queue.cancel_all(tenant="acme").done) == [ours]
    days.rig.store.set_paused("q", paused=False)
    days.work()
    assert (days.queue.job(theirs).state, LOG) == ("completed", ["other"])


def test_a_job_that_a_second_operator_cancels_meanwhile_is_skipped(days, monkeypatch):
    first, second = days.queue.push_many([note.bind(1), note.bind(2)])
    before_write(monkeypatch, days.rig.store, lambda: days.rig.store.cancel(first))
    report = days.queue.cancel_all(name="bulk_cancel.note")
    assert (list(report.done), report.skipped) == ([second], {first: "already ended"})


def test_an_unreadable_job_is_refused_alone(days, monkeypatch):
    broken, sound = ids = [days.queue.push(saga.bind()) for _ in range(2)]
    days.work()
    read_run = step_search.read_run

    def failing(store, job):
        if job.id == broken:
            raise CodecError("unreadable")
        return read_run(store, job)

    monkeypatch.setattr(step_search, "read_run", failing)
    report = days.queue.cancel_all(ids=ids, step="delivery")
    assert (list(report.done), report.refused) == ([sound], {broken: "unreadable"})
