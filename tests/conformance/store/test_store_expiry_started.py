"""A job that expires after it has started fails: it is on the failed list, and its `on_failure` runs."""

from __future__ import annotations

import pytest
from durable_rig import Days

import callboard
from callboard import current_job
from callboard.core.error_record import encode_error
from callboard.core.limits.stored_admission import set_key_limit
from callboard.core.records import ErrorRecord, JobState, KeyLimit, OutcomeKind
from callboard.core.storage.end_errors import has_expired

LOG = []
WORKS = []


@pytest.fixture
def days(rig):
    LOG.clear()
    WORKS.clear()
    return Days(rig)


def send():
    LOG.append("attempt")
    if not WORKS:
        raise ConnectionError("the gateway is down")


OPTIONS = {"expires": 8, "retry_after": 12}
plain = callboard.job(send, name="expiry.plain", **OPTIONS)
hooked = callboard.job(send, name="expiry.hooked", on_failure=lambda error: LOG.append(error.kind), **OPTIONS)
JOBS = pytest.mark.parametrize(("job", "told"), [(plain, []), (hooked, ["Expired"])], ids=["plain", "on_failure"])


@callboard.job(name="expiry.note")
def note(text):
    LOG.append(text)


@callboard.job(name="expiry.nap")
def nap():
    LOG.append("child")
    if not WORKS:
        current_job().sleep("nap", 100)


@callboard.job(name="expiry.parent", strict=True, expires=8)
def parent():
    current_job().run("nap", nap.bind(), parent_close_policy="cancel")


def work(days, seconds):
    for after_s in (seconds, 1, 1):
        days.work(after_s)


@JOBS
@pytest.mark.parametrize("options", [{}, {"serial": "k"}, {"limit": "k"}], ids=["no key", "serial", "limit"])
def test_it_fails_while_it_waits_for_a_retry_and_can_be_retried(days, job, told, options):
    job_id = days.queue.push(job.bind(), **options)
    days.work()
    work(days, 9)
    assert ([one.id for one in days.queue.failed.list()], LOG) == ([job_id], ["attempt", *told])
    assert days.queue.job(job_id).error_kind == "Expired"
    WORKS.append(True)
    days.queue.failed.retry(job_id)
    days.queue.push(note.bind("next"), **options)
    work(days, 0)
    assert (days.queue.job(job_id).state, sorted(LOG[-2:])) == ("completed", ["attempt", "next"])


@JOBS
def test_an_assignment_that_finds_it_expired_fails_it_and_takes_the_next_job(days, rig, job, told):
    job_id = days.queue.push(job.bind())
    interrupted = encode_error(ErrorRecord("Interrupted", "its node stops"))
    rig.finish(days.session, rig.run_one(days.session), OutcomeKind.HANDED_BACK, error=interrupted)
    rig.clock.advance(9)
    other = days.queue.push(note.bind("other"))
    taken = days.take()
    assert taken.id == other
    days.finish(days.execute(taken))
    work(days, 0)
    counts = rig.counts()
    assert (rig.state(job_id), has_expired(rig.record(job_id)), LOG) == (JobState.FAILED, True, ["other", *told])
    assert (counts.ready, counts.delayed, counts.failed) == (0, 0, 1)


@JOBS
def test_it_fails_while_it_waits_for_its_key_and_others_get_the_key(days, rig, job, told):
    set_key_limit(rig.store, "k", KeyLimit(running=1))
    job_id = days.queue.push(job.bind(), limit="k", retry_after=2)
    days.work()
    days.queue.push(note.bind("holder"), limit="k")
    days.lead()
    holder = days.take()
    work(days, 3)
    days.queue.push(note.bind("next"), limit="k")
    assert rig.state(job_id) is JobState.WAITING
    work(days, 6)
    assert (rig.state(job_id), LOG) == (JobState.FAILED, ["attempt", *told])
    days.finish(days.execute(holder))
    work(days, 0)
    assert LOG[-2:] == ["holder", "next"]


@JOBS
def test_it_gives_up_a_unique_key_that_it_held_for_a_period(days, job, told):
    unique = callboard.Unique("code", period=3_600)
    job_id = days.queue.push(job.bind(), unique=unique)
    days.work()
    work(days, 9)
    assert days.queue.push(note.bind("again"), unique=unique) != job_id
    assert ["attempt", *told] == LOG


def test_one_that_has_never_run_is_cancelled_without_its_hook(days):
    job_id = days.queue.push(hooked.bind())
    work(days, 9)
    assert (days.queue.job(job_id).state, LOG) == ("cancelled", [])


def test_a_celery_task_is_cancelled_even_after_a_start(days, rig):
    rig.push("task", expires_s=8, has_failed_hook=True, cancels_at_expiry=True)
    rig.finish(days.session, rig.run_one(days.session), OutcomeKind.HANDED_BACK)
    work(days, 9)
    assert (rig.state("task"), rig.error_kind("task")) == (JobState.CANCELLED, "Expired")


def test_the_retry_of_an_expired_parent_restarts_its_cancelled_child(days):
    job_id = days.queue.push(parent.bind())
    days.work()
    work(days, 9)
    WORKS.append(True)
    days.queue.failed.retry(job_id)
    work(days, 0)
    assert (days.queue.job(job_id).state, LOG) == ("completed", ["child", "child"])
