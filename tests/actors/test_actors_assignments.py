"""A node passes its assignments on, and reports their ends as runs; each job is seen as if it had come alone."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from fake_host import FakeExecutor
from kit import eventually

from callboard.actors import worker
from callboard.actors.pool.completion_log import CompletionLog
from callboard.actors.pool.completions import CompletionBuffer
from callboard.actors.pool.outbox import Outbox, frees_nothing
from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.execution.meter import Meter
from callboard.core.execution.runs import ChildEvent, EndKind, RunEnd
from callboard.core.messages import Taken
from callboard.core.records import (
    AssignedRange,
    Completed,
    ErrorRecord,
    FinishReceipt,
    Held,
    JobState,
    Outcome,
    OutcomeKind,
    Step,
    TakenJob,
    Token,
)

ASSIGNMENT = AssignedRange(
    TakenJob(
        4096,
        f"{0:012x}f{7:015x}0000",
        Token(3, 8192),
        "work",
        "q",
        b"",
        1,
        0,
        Step.HANDLE,
        None,
        None,
        None,
        None,
        has_failed_hook=False,
        pushed_ms=0,
        due_ms=99_000,
    ),
    (b"",) * 5,
)
RUN = Completed(ASSIGNMENT.held(0), 5)
SLOW_BEATS = {"lease_ttl_s": 30.0, "session_ttl_s": 30.0}


@pytest.fixture
def submitted(monkeypatch):
    assignments, submit = [], FakeExecutor.submit
    monkeypatch.setattr(FakeExecutor, "submit", lambda self, some: (assignments.extend(some), submit(self, some)))
    return assignments


@pytest.mark.parametrize("leads", [True, False], ids=["the leader's own node", "another one"])
def test_batch_reaches_the_executor_as_one_assignment(bench, submitted, leads):
    if not leads:
        bench.node("leader", queue="other", **SLOW_BEATS).events.wait("dispatcher.term_begun")
    ids = bench.push_batch(40)
    bench.node(per_slot=10, **SLOW_BEATS)
    bench.wait_completed(40)
    assert [len(assignment.bodies) for assignment in submitted] == [40]
    assert sorted(job.id for job in bench.runs) == list(ids)
    assert [bench.store.job(job.id).token for job in bench.runs] == [job.token for job in bench.runs]


def test_jobs_of_one_assignment_fail_and_return_separately(bench):
    ids = bench.push_batch(8)

    def handle(job):
        if job.id == ids[3]:
            raise RuntimeError(RunEnd(job.token, EndKind.RAISED, ErrorRecord("ValueError", "no"), permanent=True))
        return b"\x92\x00\x05" if job.id == ids[5] else None

    bench.handler = handle
    node = bench.node()
    assert [line["job"] for line in node.events.wait("job.failed")] == [ids[3]]
    assert sorted(line["job"] for line in node.events.wait("job.completed", 7)) == [*ids[:3], *ids[4:]]
    assert [bench.store.job(one).result is not None for one in ids] == [place == 5 for place in range(8)]


def test_late_dispatch_restarts_no_job_of_a_reconciled_assignment(bench, submitted):
    node = bench.node(**SLOW_BEATS)
    node.events.wait("dispatcher.term_begun")
    directory, late = node.parts.directory, []
    tell = directory.tell
    directory.tell = lambda name, message: (
        late.append(message) or True if type(message) is Taken else tell(name, message)
    )
    bench.push_batch(6)
    bench.wait_completed(6)  # the Worker has found them by itself
    directory.tell = tell
    for message in late:
        tell("worker:default", message)
    bench.push(1)
    bench.wait_ran("j0")
    assert late
    assert sum(len(assignment.bodies) for assignment in submitted) == 7


@pytest.mark.parametrize(
    ("gather_s", "pushed", "reported"),
    [(3_600.0, "batch", 0), (0.02, "batch", 2), (3_600.0, "one", 2), (3_600.0, "once", 0), (0.02, "once", 2)],
)
def test_batch_completions_are_briefly_coalesced_in_a_backlog(bench, monkeypatch, gather_s, pushed, reported):
    monkeypatch.setattr(worker, "CAREFUL_GATHER_S" if pushed == "once" else "GATHER_S", gather_s)
    turns, go = threading.Semaphore(2), threading.Event()
    bench.handler = lambda _job: turns.acquire(blocking=False) or go.wait(30)
    bench.push_batch(20) if pushed == "batch" else bench.push(20, at_most_once=pushed == "once")
    bench.node(slots=1, per_slot=20, **SLOW_BEATS)
    eventually(lambda: any(job.started_ms for job in bench.store.jobs(JobState.RUNNING, None, 20)), 10, "a third runs")
    bench.wait_completed(reported)
    assert bench.store.counts()[0].completed == reported
    go.set()
    bench.wait_completed(20)


@pytest.mark.parametrize(("gather_s", "reported"), [(3_600.0, 0), (0.02, 2)])
def test_single_completions_are_coalesced_while_steps_share_commits(bench, monkeypatch, gather_s, reported):
    monkeypatch.setattr(worker, "SHARED_GATHER_S", gather_s)
    turns, go = threading.Semaphore(2), threading.Event()
    bench.handler = lambda _job: turns.acquire(blocking=False) or go.wait(30)
    node = bench.node(slots=1, per_slot=20, **SLOW_BEATS)
    node._relay = SimpleNamespace(shares_commits=lambda: True, close=lambda: None)
    bench.push(8)  # less than half of the prefetch
    eventually(lambda: bench.store.job("j2").started_ms, 10, "a third runs")
    bench.wait_completed(reported)
    assert bench.store.counts()[0].completed == reported
    go.set()
    bench.wait_completed(8)


def test_no_outcome_that_a_reader_limit_or_workflow_waits_for_is_buffered():
    def may_wait(end, **fields):
        outbox = Outbox(None, print, held=lambda _: ASSIGNMENT.job._replace(**fields))
        outbox.add([end], buffers_singles=True)
        return outbox.may_wait

    single = RUN.each()[0]._replace(held=Held(1, "single", Token(1, 1)))
    urgent = [
        single._replace(result=b"x"),
        single._replace(kind=OutcomeKind.RETRY),
        single._replace(held=Held(1, "flow~step", Token(1, 1))),
    ]
    assert [may_wait(end) for end in (RUN, single, *urgent)] == [True, True, False, False, False]
    assert not may_wait(single, limited=True)


def test_only_what_frees_nothing_may_wait():
    plain = RUN.each()[0]
    urgent = [
        plain._replace(result=b"x"),
        plain._replace(kind=OutcomeKind.RETRY),
        plain._replace(held=Held(1, "flow~step", Token(1, 1))),
    ]
    assert [frees_nothing(end) for end in (RUN, plain, *urgent)] == [True, True, False, False, False]


def settle(*, detail, stale=()):
    """A run of five has ended at 100 s, of which the third was seen running; the store answers."""
    events, minutes, meter, held = [], [], Meter(), HeldJobs()
    reported = CompletionLog(
        lambda event, **fields: events.append((event, fields)),
        lambda: detail,
        SimpleNamespace(count=lambda _queue, _name, _kind, jobs, _error="": minutes.append(jobs)),
        meter,
    )
    held.add(ASSIGNMENT)
    reported.ended([RUN], [], {ASSIGNMENT.at(2).token: 99.5}, 100.0)
    reported.settled([RUN], held, FinishReceipt(5 - len(stale), stale))
    assert not held
    assert not reported._ran_s
    assert sum(minutes) == reported.tally.take()["completed"] == meter.ended["q", "work", "completed"] == 5 - len(stale)
    assert (sum(meter.took["q", "work"].counts), meter.took["q", "work"].total_s) == (5 - len(stale), 0.5)
    return events


def test_a_run_is_counted_as_its_jobs():
    assert settle(detail=False) == [("worker.completed", {"jobs": 5})]


def test_job_follower_gets_an_event_for_each_job_of_a_range():
    reported = [(fields["job"], fields["duration_s"]) for _, fields in settle(detail=True)]
    assert reported == [(job.id, 0.5 if place == 2 else 0.0) for place, job in enumerate(ASSIGNMENT.each())]


def test_stale_job_of_a_range_is_reported_and_not_counted():
    stale = ASSIGNMENT.held(4)
    assert settle(detail=False, stale=(stale,)) == [
        ("job.stale_token", {"job": stale.id, "token": list(stale.token)}),
        ("worker.completed", {"jobs": 4}),
    ]


def test_last_progress_of_a_job_in_a_range_is_stored_with_its_outcome():
    ends = CompletionBuffer(lambda: None, lambda: None, lambda: None, lambda *_: None)
    ends.on_events([ChildEvent("job.progress", 1, ASSIGNMENT.at(1).token, {"fraction": 0.5, "message": "half"})])
    other = Completed(ASSIGNMENT.held(2), 3)
    assert ends.with_progress([Completed(ASSIGNMENT.held(0), 2), other]) == [
        Outcome(ASSIGNMENT.held(0), OutcomeKind.COMPLETED),
        Outcome(ASSIGNMENT.held(1), OutcomeKind.COMPLETED, progress=(0.5, "half")),
        other,
    ]


def test_a_completion_in_a_stream_goes_with_the_next_start_mark(bench, monkeypatch):
    monkeypatch.setattr(worker, "DELAY_MAX_S", 3_600.0)
    monkeypatch.setattr(worker.EndBatching, "allows", lambda *_: True)
    waiting, go = threading.Event(), threading.Event()
    gather_s = worker.Worker._gather_s
    monkeypatch.setattr(worker.Worker, "_gather_s", lambda self: waiting.set() or gather_s(self))
    bench.handler = lambda _job: not waiting.is_set() or go.wait(30)
    bench.node(slots=4, **SLOW_BEATS)
    bench.push(1)
    assert waiting.wait(10)
    assert bench.store.counts()[0].completed == 0
    bench.push(1, prefix="next")
    bench.wait_completed(1)
    assert bench.store.job("next0").started_ms
    go.set()


def test_an_at_most_once_completion_in_a_stream_waits_for_no_other_write(bench, monkeypatch):
    """If the node died meanwhile, the job would fail although it has completed."""
    monkeypatch.setattr(worker, "DELAY_MAX_S", 3_600.0)
    monkeypatch.setattr(worker.EndBatching, "allows", lambda *_: True)
    bench.node(slots=4, **SLOW_BEATS)
    bench.push(1, at_most_once=True)
    bench.wait_completed(1)
