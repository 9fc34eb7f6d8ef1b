"""The wait of one job, and of each of its runs."""

from __future__ import annotations

import pytest

from callboard.core.lifecycle import Event
from callboard.core.monitoring.job_waits import describe_duration, run_waits, waiting_since_ms
from callboard.core.records import JobRecord, JobState, RunRecord, Token
from callboard.core.storage.key_lists import KEY, position_of
from callboard.core.storage.key_spec import KeySpec
from callboard.core.storage.wait_lists import ADMIT_LATER, LATER, STEP

JOB = JobRecord(
    id="j1",
    name="app.work",
    queue="q",
    state=JobState.READY,
    priority=0,
    attempts=0,
    losses=0,
    max_attempts=None,
    pushed_ms=1_000,
    due_ms=2_000,
    finished_ms=None,
    token=None,
    node=None,
    body=b"",
    error=None,
)
RETRIED = RunRecord(Token(1, 1), "n1", 2_100, 2_200, 2_500, 3_000, Event.RETRY.value, b"why", due_ms=2_000)
DONE = JOB._replace(
    state=JobState.COMPLETED, token=Token(1, 2), assigned_ms=4_000, taken_ms=4_000, started_ms=8_000, finished_ms=9_000
)


@pytest.mark.parametrize(
    ("job", "waits_ms"),
    [
        (JOB, []),
        (DONE, [6_000]),
        (DONE._replace(started_ms=None), [7_000]),
        (DONE._replace(state=JobState.RUNNING, started_ms=None, finished_ms=None), []),
        (DONE._replace(history=(RETRIED,), due_ms=7_000), [500, 1_000]),
        (DONE._replace(history=(RETRIED._replace(due_ms=0),), due_ms=7_000), [None, 1_000]),
        (DONE._replace(history=(RETRIED._replace(end=Event.LOSE.value),)), [500, 5_000]),
        (DONE._replace(history=(RETRIED._replace(end=Event.RELEASE.value, started_ms=None, error=None),)), [6_000]),
    ],
    ids=["never ran", "one run", "brief", "on a node", "retried", "older version", "lost", "handed back"],
)
def test_each_run_waits_from_its_due_time_to_its_start(job: JobRecord, waits_ms: list[int | None]):
    assert [one.waited_ms for one in run_waits(job)] == waits_ms


@pytest.mark.parametrize(
    ("fields", "since_ms"),
    [
        ({}, 2_000),
        ({"state": JobState.ASSIGNED}, 2_000),
        ({"state": JobState.RUNNING}, 2_000),
        ({"state": JobState.RUNNING, "started_ms": 3_000}, None),
        ({"state": JobState.CANCELLED}, None),
        ({"state": JobState.DELAYED, "list_name": LATER, "due_ms": 99_000}, None),
        ({"state": JobState.WAITING, "list_name": f"{STEP}q", "due_ms": 0}, None),
        ({"state": JobState.WAITING, "list_name": ADMIT_LATER, "position": 99_000}, None),
        ({"state": JobState.WAITING, "list_name": f"{KEY}k", "position": position_of(KeySpec("q"), 4_000)}, 4_000),
        ({"state": JobState.WAITING, "list_name": f"{KEY}k", "position": 0, "due_ms": 0}, 1_000),
    ],
)
def test_only_a_due_job_that_has_not_started_waits(fields: dict[str, object], since_ms: int | None):
    assert waiting_since_ms(JOB._replace(**fields), 10_000) == since_ms


@pytest.mark.parametrize(
    ("taken_ms", "started_ms", "text"),
    [(9_976, 9_997, "≤ 24 ms"), (1_000, 9_997, "brief"), (9_997, None, "brief"), (1_000, 9_200, "0.8 s")],
)
def test_a_late_start_mark_does_not_shorten_a_short_run(taken_ms, started_ms, text):
    assert describe_duration(taken_ms, started_ms, 10_000) == text
