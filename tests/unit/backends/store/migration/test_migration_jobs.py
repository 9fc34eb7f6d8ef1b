"""The migration of jobs from the old formats, state by state."""

from __future__ import annotations

import pytest

from callboard.backends.store.migration.jobs import (
    UNROUTABLE_FROM_MS,
    WAIT_LISTS_FROM_MS,
    WAITS_FROM_MS,
    End,
    LastRun,
    Life,
    OldJob,
    OldKeySpec,
    Scene,
    asked_ms,
    carried,
    counts_of,
    stays_in_feed,
    with_sound_texts,
)
from callboard.core.error_record import decode_error
from callboard.core.execution.run_entries import progress_in
from callboard.core.records import JobState, ProgressView, Step, Token, UniqueUntil
from callboard.core.storage.batches import BatchOptions
from callboard.core.storage.placement import Spot

NOW, DUE, PUSHED, RANK = 9_000, 2_000, 1_000, -77
SCENE = Scene(NOW, {"mail": 1.0}, stopping={8}, asked_ms={"flow~asked": 9_500})
JOB = OldJob(7, "one", JobState.READY, "mail", "send", priority=3, rank=RANK, due_ms=DUE, pushed_ms=PUSHED, body=b"b")
TAKEN = LastRun(Token(2, 41), "n1", 3_000, 3_001)
BEGUN = TAKEN._replace(started_ms=3_002)
STEP, LINE = ({"state": JobState.DELAYED, "due_ms": far + PUSHED} for far in (WAITS_FROM_MS, WAIT_LISTS_FROM_MS))
KEY_SPEC = b"about"


def can_expire(job):
    return job.stored(b"").ranges[0].can_expire


def made(**fields):
    return carried(JOB._replace(**fields), SCENE)


def limited(line, position=0, **fields):
    return made(limited=True, key_spec=OldKeySpec(line, position, KEY_SPEC), name="~send", **fields)


def running(run=BEGUN, *, life=None, **fields):
    return made(**{"state": JobState.RUNNING, "session": 5, "life": (life or Life())._replace(run=run), **fields})


def kinds(job):
    return [put.kind for put in job.entries]


@pytest.mark.parametrize(
    ("fields", "spot", "due_ms"),
    [
        ({}, ("mail", RANK), DUE),
        ({"life": Life(losses=2)}, ("/alone mail", RANK), DUE),
        ({"state": JobState.DELAYED}, ("/later", DUE), DUE),
        ({**STEP, "id": "flow~a"}, ("/wait job step mail", PUSHED), 0),
        ({**STEP, "name": "~workflow"}, ("/wait job flow mail", PUSHED), 0),
        ({"state": JobState.DELAYED, "due_ms": UNROUTABLE_FROM_MS + 5}, ("mail", NOW - 3_000), NOW),
    ],
)
def test_waiting_job_joins_its_wait_list_without_a_far_date(fields, spot, due_ms):
    job = made(**fields)
    assert (job.where, job.batch.due_ms, job.batch.number, job.in_feed, job.entries) == (spot, due_ms, 7, False, [])


def test_a_name_loses_its_tilde_and_keeps_it_for_its_seal():
    assert [
        (batch.name, batch.options.sealed_name)
        for batch in (made(name=name).batch for name in ("~send", "send", "~workflow"))
    ] == [("send", "~send"), ("send", ""), ("~workflow", "")]


def test_an_end_stays_what_it_was():
    done = made(
        state=JobState.COMPLETED,
        finished_ms=4_000,
        result=b"r",
        result_until_ms=8_000,
        unique="k",
        life=Life(attempts=1, run=BEGUN),
        id="flow~a",
    )
    assert done.where == End(JobState.COMPLETED, 4_000, b"r", 8_000)
    assert (done.has_life, done.in_feed, done.frees_key, can_expire(done)) == (False, False, False, False)
    flow = made(**STEP | {"state": JobState.COMPLETED}, name="~workflow", finished_ms=4_000)
    assert (flow.batch.due_ms, flow.has_life) == (0, True), "it had no attempt"
    assert made(state=JobState.FAILED, life=Life(attempts=1, error=b"e", run=BEGUN)).has_life


@pytest.mark.parametrize("free", [False, True])
def test_of_a_forgotten_job_only_its_id_stays(free):
    job = made(
        state=JobState.FORGOTTEN,
        finished_ms=4_000,
        cancel=free,
        life=Life(attempts=1, run=BEGUN),
        progress=ProgressView(0.5, "half", 3_500),
    )
    assert (job.where, job.batch.body, job.has_life, job.entries) == (
        End(JobState.FORGOTTEN, 4_000, free=free),
        b"",
        False,
        [],
    )


# What nodes held ------------------------------------------------------------------------------------------------------

ONCE, HOOK = BatchOptions(at_most_once=True), BatchOptions(at_most_once=True, has_failed_hook=True)


@pytest.mark.parametrize(
    ("fields", "state", "counts", "end"),
    [
        ({"state": JobState.ASSIGNED, "run": TAKEN}, JobState.READY, (0, 0), None),
        ({"run": TAKEN}, JobState.READY, (0, 1), "lose, perhaps never started"),
        ({}, JobState.READY, (1, 0), "lose"),
        ({"session": 8}, JobState.READY, (0, 0), "hand back"),
        ({"life": Life(losses=2)}, JobState.FAILED, (3, 0), "lose for the last time"),
        ({"options": ONCE}, JobState.FAILED, (1, 0), "lose, at most once"),
        ({"options": ONCE, "session": 8}, JobState.FAILED, (1, 0), "lose, at most once"),
        ({"cancel": True}, JobState.CANCELLED, (0, 0), "cancel"),
    ],
)
def test_a_held_job_is_released_as_when_its_session_ends(fields, state, counts, end):
    job = running(**fields)
    assert (job.state, (job.life.losses, job.life.doubts), job.last_run and job.last_run.end) == (state, counts, end)
    assert job.where == (Spot("mail", RANK) if state is JobState.READY else End(state, NOW))
    assert job.life.run.token == Token(2, 41)


def test_a_lost_job_says_why_and_its_failed_hook_is_due_now():
    job = running(options=HOOK, expires_ms=NOW + 1)
    assert (job.where, job.life.step, job.batch.due_ms, can_expire(job)) == (
        ("mail", NOW - 3_000),
        Step.FAILED_HOOK,
        NOW,
        False,
    )
    assert decode_error(job.life.error).message == "node n1 was lost: the store was migrated"
    assert running(life=Life(losses=1), expires_ms=NOW + 1).where.list_name == "/alone mail"
    assert can_expire(running(expires_ms=NOW + 1))


def test_job_ended_by_migration_enters_the_feed_frees_its_key_and_is_counted():
    period = ONCE._replace(unique_until=UniqueUntil.PERIOD)
    jobs = [
        running(options=ONCE, id="flow~a", unique="k"),
        running(options=period, unique="k"),
        running(options=period, unique="k", cancel=True),
        running(id="flow~a", unique="k"),
        made(state=JobState.CANCELLED),
        made(**STEP),
        made(state=JobState.FORGOTTEN),
    ]
    assert [(job.in_feed, job.frees_key) for job in jobs[:4]] == [
        (True, True),
        (False, False),
        (False, True),
        (False, False),
    ]
    assert counts_of(jobs) == {"mail": {"failed": 2, "finished": 2, "cancelled": 1, "ready": 1, "delayed": 1}}


def test_steps_stay_and_progress_does_unless_its_run_ends_now():
    fields = {"progress": ProgressView(0.5, "half", 3_500), "remembered": b"steps"}
    assert kinds(running(**fields)) == ["step"]
    job = made(life=Life(run=BEGUN), **fields)
    progress, steps = job.entries
    assert (progress_in(progress.data, progress.position, BEGUN.token), steps.data) == (fields["progress"], b"steps")
    assert (job.has_entries, progress.from_now, steps.from_now) == (True, False, False)


# Limits ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "fields", "spot"),
    [
        ("k:stripe", LINE, ("/wait gate key stripe", 55)),
        ("t:mail\nacme inc", LINE, ("/wait gate tenant mail acme inc", 55)),
        ("q:mail", LINE, ("/wait gate rests mail", 55)),
        ("later", LINE, ("/wait gate later", 55)),
        ("!", STEP | {"id": "flow~a"}, ("/wait job step mail", PUSHED)),
        ("!", STEP | {"id": "flow~asked"}, ("/wait gate later", 9_500)),  # its step has begun, and nobody has heard it
        ("k:stripe", STEP | {"id": "flow~a"}, ("/wait gate key stripe", 55)),
        ("!", LINE | {"id": "flow~a"}, ("/wait gate later", NOW)),  # it was retried
        ("", LINE, ("/wait gate later", NOW)),  # the same, and not even its end was heard
        ("k:\udcff", LINE, ("/wait gate later", NOW)),
    ],
)
def test_job_awaiting_admission_keeps_its_position_and_holds_nothing(line, fields, spot):
    job = limited(line, 55, **fields)
    assert (job.where, job.batch.key_spec, job.batch.due_ms, job.entries) == (spot, KEY_SPEC, 0, [])


@pytest.mark.parametrize(
    ("fields", "holds"),
    [
        ({}, True),
        ({"state": JobState.DELAYED}, True),
        ({"state": JobState.DELAYED, "due_ms": UNROUTABLE_FROM_MS}, True),
        ({"state": JobState.RUNNING, "life": Life(run=BEGUN)}, True),
        ({"state": JobState.RUNNING, "life": Life(run=BEGUN), "options": ONCE}, False),
        ({"state": JobState.COMPLETED}, False),
        ({"state": JobState.FAILED}, False),
    ],
)
def test_admitted_job_holds_its_keys_unless_finished(fields, holds):
    job = limited("", **fields)
    assert ([(put.kind, put.id, put.data) for put in job.entries], job.batch.key_spec) == (
        [("holds", "one", KEY_SPEC)] * holds,
        KEY_SPEC,
    )


def test_a_row_of_limits_that_an_earlier_job_of_the_id_left_says_nothing():
    job = made(key_spec=OldKeySpec("", 0, KEY_SPEC))
    assert (job.batch.key_spec, job.entries) == (None, [])


def test_admission_feed_keeps_only_items_of_key_holders():
    feed = [
        ("flow~a", 4, b"r"),
        ("~", 8, b"1 5 k:x"),
        ("~", 3, None),
        ("~a", 5, b"1"),
        ("~a", 8, b"12"),
        ("~b", 0, b"9"),
        ("~b", 3, b"9"),
        ("~c", 8, b"x"),
        ("flow", 8, None),
    ]
    assert [one[:2] for one in feed if stays_in_feed(*one[:2])] == [("flow~a", 4), ("~b", 0), ("~b", 3), ("flow", 8)]
    assert asked_ms(feed) == {"a": 12, "c": 0}


# Damage ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"id": "flow~\udcff"}, "its id in the store is not UTF-8"),
        ({"name": "\udcff"}, "its name"),
        ({"queue": "\udcff"}, "its queue"),
        ({"limited": True}, "the row that names its limits is gone"),
    ],
)
def test_a_damaged_job_goes_to_the_failed_list(fields, why):
    job = carried(with_sound_texts(JOB._replace(**{"id": "flow~a", **fields})), SCENE)
    error = decode_error(job.life.error)
    assert (job.where, error.kind, why in error.message, job.in_feed) == (
        End(JobState.FAILED, NOW),
        "DamagedRow",
        True,
        True,
    )
    assert (job.batch.id + job.batch.name + job.batch.queue).isascii()
