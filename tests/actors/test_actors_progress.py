"""Progress reports: the first is written at once, then each job's newest twice a second."""

from __future__ import annotations

import threading
import time

import pytest
from kit import eventually

from callboard.actors.pool.completions import progress_of
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.runs import ChildEvent
from callboard.core.messages import Adjust
from callboard.core.records import Epoch, JobState, Token


class Calls:
    """Counts the calls of the store's report_progress; `before` is done first."""

    def __init__(self, store):
        self.real, self.before = store.report_progress, lambda: None
        self.calls = []
        store.report_progress = self

    def __call__(self, session, reports):
        self.calls.append((time.monotonic(), [(report.held.id, report.fraction) for report in reports]))
        self.before()
        self.real(session, reports)


@pytest.fixture
def calls(bench):
    return Calls(bench.store)


@pytest.fixture
def job(bench):
    """A running job that reports progress."""
    node, started, go = bench.node(), threading.Event(), threading.Event()

    def wait(_job):
        started.set()
        assert go.wait(30)

    bench.handler = wait
    bench.push(1)
    assert started.wait(10)
    executor = node.parts.host.executors["default"]
    (token,) = executor.current

    def report(**fields):
        executor.events.on_events([ChildEvent("job.progress", 1, token, fields)])

    report.end = go.set
    yield report
    go.set()


def shown(bench):
    progress = bench.store.job("j0").progress
    return None if progress is None else (progress.fraction, progress.message)


def test_the_first_report_is_stored_at_once_and_a_flood_as_the_newest_now_and_then(bench, calls, job):
    job(fraction=0.25, message="begun")
    eventually(lambda: shown(bench) == (0.25, "begun"), 0.4, "the first report, before half a second")
    for number in range(1_000):
        job(fraction=number / 1_000, message="flood")
    job(fraction=1.0, message="last")
    eventually(lambda: shown(bench) == (1.0, "last"), 5.0, "the newest")
    assert len(calls.calls) == 2
    assert calls.calls[1][0] - calls.calls[0][0] > 0.4


def test_progress_just_before_the_end_is_stored_with_the_outcome(bench, calls, job):
    job(fraction=0.25, message="begun")
    eventually(lambda: shown(bench) == (0.25, "begun"), 5.0, "the first report")
    job(fraction=1.0, message="last")
    job.end()
    eventually(lambda: bench.store.job("j0").state is JobState.COMPLETED, 5.0, "it is done")
    assert shown(bench) == (1.0, "last")
    assert len(calls.calls) == 1


def test_progress_in_flight_is_also_sent_with_the_outcome(bench, calls, job):
    under_way, go_on = threading.Event(), threading.Event()
    calls.before = lambda: under_way.set() or go_on.wait(10)
    job(fraction=1.0, message="last")
    assert under_way.wait(10)
    job.end()
    eventually(lambda: bench.store.job("j0").state is JobState.COMPLETED, 5.0, "it is done")
    go_on.set()
    assert shown(bench) == (1.0, "last")


def test_unstored_progress_is_resent_unless_superseded(bench, calls, job):
    def away():
        raise StoreUnavailable("away")

    calls.before = away
    job(fraction=0.5, message="old")
    eventually(lambda: calls.calls, 5.0, "it is tried")
    calls.before = lambda: None
    eventually(lambda: shown(bench) == (0.5, "old"), 5.0, "it is said again")
    calls.before = away
    job(fraction=0.6, message="lost")
    eventually(lambda: len(calls.calls) > 2, 5.0, "it is tried")
    job(fraction=0.7, message="newer")
    calls.before = lambda: None
    eventually(lambda: shown(bench) == (0.7, "newer"), 5.0, "the newer one")


def test_progress_between_sessions_does_not_delay_the_next_session(bench, job):
    open_session, open_it = bench.store.open_session, threading.Event()
    again, done = threading.Event(), threading.Event()

    def open_late(*args, **more):
        assert open_it.wait(10)
        return open_session(*args, **more)

    node = bench.nodes[0]
    bench.store.open_session = open_late
    fence = bench.store.fence()
    (session,) = bench.store.sessions()
    bench.store.end_session(Epoch(fence.epoch, fence.owner), session.session, "test")
    node.events.wait("worker.abandoned")
    job(fraction=0.1, message="too late")
    node.tell("worker:default", Adjust(slots=1))
    node.events.wait("worker.scaled")  # it has processed both
    bench.handler = lambda _job: again.set() or done.wait(10)
    open_it.set()
    assert again.wait(10)
    executor = node.parts.host.executors["default"]
    eventually(lambda: executor.current, 5.0, "it runs again")
    (token,) = executor.current
    executor.events.on_events([ChildEvent("job.progress", 1, token, {"fraction": 0.9, "message": "again"})])
    eventually(lambda: shown(bench) == (0.9, "again"), 2.0, "the next session's report")
    done.set()


@pytest.mark.usefixtures("job")
@pytest.mark.parametrize(
    ("sent", "logged"),
    [({"of_name": "mail", "of_queue": "emails"}, {"name": "mail", "queue": "emails"}), ({}, {})],
    ids=["of the job", "of its program"],
)
def test_a_line_that_arrives_after_its_job_has_ended_names_the_job(bench, sent, logged):
    (node,) = bench.nodes
    fields = {"stream": "stdout", "line": "late", "of_job": "ended", "of_attempt": 1, **sent}
    node.parts.host.executors["default"].events.on_events([ChildEvent("job.output", 1, Token(1, 99), fields)])
    (line,) = node.events.wait("job.output")
    about_job = {key: value for key, value in line.items() if key in {"job", "token", "name", "queue", *sent}}
    assert about_job == {"job": "ended", "token": [1, 99], **logged}


@pytest.mark.parametrize(
    ("fields", "reported"),
    [
        ({"fraction": 0.5, "message": "m"}, (0.5, "m")),
        ({}, (None, "")),
        ({"fraction": 2.0}, (None, "")),
        ({"fraction": "x", "message": 7}, (None, "")),
        ({"fraction": float("nan")}, (None, "")),
        ({"message": "m" * 900}, (None, "m" * 500)),
        ({"message": "\0" * 900}, (None, "\\x00" * 125)),
        ({"message": "a\0b\udcff\n\xa0"}, (None, "a\\x00b\\udcff\n\xa0")),
    ],
)
def test_progress_from_a_worker_process_is_bounded(fields, reported):
    assert progress_of(fields) == reported
