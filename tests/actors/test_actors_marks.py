"""G3, on the node: a start mark is stored after the start, or before it for a careful job."""

from __future__ import annotations

import threading
from collections import Counter
from types import SimpleNamespace

import pytest
from fake_host import FakeExecutor
from kit import eventually

from callboard.actors.pool.start_marks import StartMarks
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.runs import EndKind, RunEnd, RunningJob
from callboard.core.records import CancelResult, Epoch, Held, JobState, Token

SLOW_BEATS = {"session_ttl_s": 30.0}  # so that the mark meets an ended session before a heartbeat does


class Calls:
    """Counts the calls of the store's mark_started; `before` is done first, `sent` when they are on their way."""

    def __init__(self, store):
        self.real, self.before = store.mark_started, lambda _session, _jobs: None
        self.sent = lambda _meanwhile: None
        self.jobs = []
        store.mark_started = self

    def __call__(self, session, jobs, meanwhile):
        self.jobs.append([held.id for held in jobs])
        self.before(session, jobs)
        self.sent(meanwhile)
        return self.real(session, jobs)


class Latch:
    """A job that waits until it is let go."""

    def __init__(self):
        self.started, self.go = threading.Semaphore(0), threading.Event()

    def __call__(self, _job):
        self.started.release()
        assert self.go.wait(30)

    def wait(self, count):
        for _ in range(count):
            assert self.started.acquire(timeout=10)


@pytest.fixture
def calls(bench):
    return Calls(bench.store)


def end_sessions(store):
    """As the leader does with a node that is dead."""
    fence = store.fence()
    return [store.end_session(Epoch(fence.epoch, fence.owner), view.session, "test") for view in store.sessions()]


@pytest.mark.ci
def test_jobs_that_start_and_end_within_a_batch_cost_no_mark(bench, calls):
    bench.node()
    bench.push(1_000)
    bench.wait_runs(1_000)
    assert len(calls.jobs) <= 60, "a machine that stands still may make some of them look long"


def test_a_job_whose_own_code_has_not_begun_is_not_marked(bench, calls, monkeypatch):
    """Its worker process was preempted: if the node dies now, the job has not started."""
    begun, polls, real = threading.Event(), threading.Semaphore(0), FakeExecutor.running

    def running(pool):
        polls.release()
        return tuple(run._replace(begun=begun.is_set()) for run in real(pool))

    monkeypatch.setattr(FakeExecutor, "running", running)
    bench.node()
    bench.handler = latch = Latch()
    bench.push(1)
    latch.wait(1)
    for _ in range(10):
        assert polls.acquire(timeout=10)
    assert not calls.jobs
    begun.set()
    eventually(lambda: bench.store.job("j0").started_ms is not None, 5.0, "it is marked")
    latch.go.set()


def test_a_job_that_has_only_just_begun_is_not_marked_however_long_ago_its_process_had_it():
    """A worker process that a busy machine preempts may die before the job's first line."""
    token = Token(1, 1)
    held = {token: SimpleNamespace(held=Held(1, "j0", token))}
    running, calls = [], []
    marks = StartMarks(None, SimpleNamespace(running=lambda: running), None)
    for now_s, begun, sent in (100.1, False, 0), (100.2, True, 0), (100.202, True, 0), (100.205, True, 1):
        running[:] = [RunningJob(token, "j0", "job", 1, 100.0, begun)]
        marks.poll(1, SimpleNamespace(run=calls.append), held, now_s)
        assert len(calls) == sent, now_s


def test_a_job_that_goes_on_is_marked_once_and_soon(bench, calls):
    bench.node()
    bench.handler = latch = Latch()
    bench.push(1)
    latch.wait(1)
    eventually(lambda: bench.store.job("j0").started_ms is not None, 5.0, "it is marked")
    bench.push(50, prefix="k")  # polls go on
    latch.go.set()
    bench.wait_completed(51)
    assert [job for jobs in calls.jobs for job in jobs].count("j0") == 1


def test_job_queued_for_a_process_is_marked_at_its_start_without_a_report(bench):
    node = bench.node(slots=1)
    executor = node.parts.host.executors["default"]
    executor.slots, executor.capacity = 0, lambda _ahead_s: 2  # as before the first worker process is ready
    bench.handler = latch = Latch()
    bench.push(1)
    eventually(lambda: bench.store.counts(["default"])[0].running == 1, 5.0, "it is taken")
    polls = []
    real = executor.running
    executor.running = lambda: polls.append(1) or real()
    eventually(lambda: len(polls) > 4, 5.0, "polls go on")
    executor.resize(1)
    latch.wait(1)
    eventually(lambda: bench.store.job("j0").started_ms is not None, 5.0, "it is marked")
    latch.go.set()


def test_started_jobs_are_lost_and_others_unconfirmed(bench):
    check_begun_is_lost_and_the_rest_doubted(bench)


def check_begun_is_lost_and_the_rest_doubted(bench):
    bench.node(slots=2, per_slot=3)
    bench.handler = latch = Latch()
    bench.push(6)
    latch.wait(2)
    eventually(lambda: bench.store.counts(["default"])[0].running == 6, 5.0, "all are taken")
    eventually(lambda: sum(bench.store.job(f"j{n}").started_ms is not None for n in range(6)) >= 2, 5.0, "two marks")
    (released,) = end_sessions(bench.store)
    latch.go.set()
    assert (released.lost, released.doubted, released.handed_back) == (2, 4, 0)
    bench.wait_completed(6)
    records = [bench.store.job(f"j{n}") for n in range(6)]
    assert Counter((record.losses, record.doubts) for record in records) == {(1, 0): 2, (0, 1): 4}


def check_marked_before_it_starts(bench):
    seen = []
    bench.node()
    bench.handler = lambda job: seen.append(bench.store.job(job.id).started_ms)
    bench.push(20, at_most_once=True)
    bench.wait_completed(20)
    assert len(seen) == 20
    assert None not in seen


def test_an_at_most_once_job_has_its_mark_before_it_starts(bench):
    check_marked_before_it_starts(bench)


def test_a_doubted_job_has_its_mark_before_it_starts(bench):
    seen = []
    bench.node(slots=1, per_slot=8)
    bench.handler = latch = Latch()
    bench.push(8)
    latch.wait(1)
    eventually(lambda: bench.store.counts(["default"])[0].running == 8, 5.0, "all are taken")
    bench.handler = lambda job: seen.append((job.doubts, bench.store.job(job.id).started_ms))
    end_sessions(bench.store)
    latch.go.set()
    bench.wait_completed(8)
    doubted = [started_ms for doubts, started_ms in seen if doubts]
    assert len(doubted) >= 7  # the first one may have been too young for its mark
    assert None not in doubted


def doubt(bench, count, suspect):
    """Have the leader end the session of a node that has taken these jobs, and not begun them.

    `suspect` is what those do that start again, which may be before this returns.
    """
    latch = Latch()
    bench.handler = lambda job: suspect() if job.careful else latch(job)
    bench.push(1, prefix="first")
    latch.wait(1)
    eventually(lambda: bench.store.job("first0").started_ms is not None, 5.0, "it is marked")
    bench.push(count)
    eventually(lambda: bench.store.counts(["default"])[0].running == count + 1, 5.0, "all are taken")
    end_sessions(bench.store)
    return latch.go.set


def test_a_job_with_one_doubt_or_loss_starts_while_its_mark_is_on_its_way_to_a_server(bench, calls):
    ran, late = threading.Event(), []

    def on_its_way(meanwhile):
        if meanwhile is not None:
            ran.clear()
            meanwhile()
            late.append(not ran.wait(10))

    calls.sent = on_its_way
    bench.node(slots=1, per_slot=2)
    doubt(bench, 1, ran.set)()
    bench.wait_ran("j0")
    bench.wait_completed(2)
    assert late == [False, False]
    assert bench.store.job("j0").attempts == 1


def test_an_at_most_once_job_starts_when_its_mark_is_answered_and_not_before(bench, calls):
    began, early = threading.Event(), []

    def on_its_way(meanwhile):
        if meanwhile is not None:
            meanwhile()
        early.append(began.wait(0.3))  # what must not happen can't be awaited

    calls.sent = on_its_way
    bench.handler = lambda _job: began.set()
    bench.node()
    bench.push(1, at_most_once=True)
    bench.wait_ran("j0")
    assert early == [False]


def test_careful_jobs_run_side_by_side(bench):
    together = threading.Barrier(4)
    bench.node(slots=4)
    bench.handler = lambda _job: together.wait(10)
    bench.push(8, at_most_once=True)
    bench.wait_completed(8)


def test_the_others_go_on_while_a_mark_is_on_its_way(bench, calls):
    stuck = threading.Event()
    calls.before = lambda _session, _jobs: stuck.wait(20)
    bench.node(slots=2)
    bench.push(1, prefix="careful", at_most_once=True)
    bench.push(20)
    bench.wait_runs(20)
    assert all(job.id != "careful0" for job in bench.runs)
    stuck.set()
    bench.wait_ran("careful0")


def test_a_careful_job_whose_mark_is_refused_is_dropped(bench, calls):
    def end_the_session_first(_session, _jobs):
        calls.before = lambda _session, _jobs: None
        end_sessions(bench.store)

    calls.before = end_the_session_first
    node = bench.node(**SLOW_BEATS)
    bench.push(1, at_most_once=True)
    node.events.wait("job.stale_token")  # that it was given back came too late
    assert bench.runs == []
    record = bench.store.job("j0")
    assert (record.losses, record.doubts, record.attempts) == (0, 0, 0)


def test_a_running_job_whose_mark_is_refused_is_stopped(bench, calls):
    calls.before = lambda _session, _jobs: end_sessions(bench.store)
    node = bench.node(**SLOW_BEATS)
    bench.handler = latch = Latch()
    bench.push(1)
    latch.wait(1)
    (event,) = node.events.wait("job.stale_token")
    assert event["job"] == "j0"
    assert node.parts.host.executors["default"].running() == ()
    latch.go.set()


def test_marks_that_the_store_can_not_take_are_sent_again_and_careful_jobs_wait(bench, calls):
    def away(_session, _jobs):
        raise StoreUnavailable("away")

    calls.before = away
    node = bench.node()
    bench.push(1, prefix="careful", at_most_once=True)
    bench.push(5)
    bench.wait_runs(5)
    eventually(lambda: len(calls.jobs) > 2, 10.0, "it is tried again")
    assert all(job.id != "careful0" for job in bench.runs)
    calls.before = lambda _session, _jobs: None
    bench.wait_ran("careful0")
    assert len(node.events.named("worker.mark_failed")) == 1


def test_a_careful_job_is_cancelled_while_it_waits_for_its_mark(bench, calls):
    stuck, asked = threading.Event(), threading.Event()

    def wait(_session, _jobs):
        asked.set()
        stuck.wait(20)

    calls.before = wait
    node = bench.node()
    bench.push(1, at_most_once=True)
    assert asked.wait(10)
    assert bench.store.cancel("j0") is CancelResult.REQUESTED
    node.events.wait("job.cancelled")
    stuck.set()
    bench.push(1, prefix="k")
    bench.wait_ran("k0")
    assert [job.id for job in bench.runs] == ["k0"]
    assert bench.store.job("j0").state is JobState.CANCELLED


def test_a_running_at_most_once_job_is_cancelled_as_any_other(bench):
    node = bench.node()
    bench.handler = latch = Latch()
    bench.push(1, at_most_once=True)
    latch.wait(1)
    bench.store.cancel("j0")
    node.events.wait("job.cancelled")
    latch.go.set()
    record = bench.store.job("j0")
    assert (record.state, record.attempts, record.losses) == (JobState.CANCELLED, 0, 0)


@pytest.mark.parametrize("option", [{"retry_after_s": 0.0}, {"snooze_s": 0.0}, {}])
def test_an_at_most_once_job_that_fails_is_on_the_failed_list_after_one_start(bench, option):
    def fail(job):
        raise RuntimeError(RunEnd(job.token, EndKind.RAISED, **option))

    node = bench.node()
    bench.handler = fail
    bench.push(1, at_most_once=True)
    node.events.wait("job.failed")
    record = bench.store.job("j0")
    assert (record.state, record.attempts, record.losses) == (JobState.FAILED, 1, 0)


@pytest.mark.parametrize("careful", [False, True])
def test_jobs_stopped_at_the_deadline_are_released_and_at_most_once_jobs_fail(bench, careful):
    node = bench.node(slots=1)
    bench.handler = latch = Latch()
    bench.push(2, at_most_once=careful)
    latch.wait(1)
    node.stop(grace_s=0.1)
    assert node.wait(20.0) == 0
    latch.go.set()
    bench.nodes.remove(node)
    records = sorted((bench.store.job(f"j{n}") for n in range(2)), key=lambda record: record.losses)
    assert [record.losses for record in records] == [0, int(careful)]
    assert [record.state for record in records] == [JobState.READY, JobState.FAILED if careful else JobState.READY]


def test_a_mark_does_not_hold_up_what_ends(bench, calls):
    stuck, returned = threading.Event(), []
    calls.before = lambda _session, _jobs: returned.append(stuck.wait(30))
    bench.node(slots=2, session_ttl_s=60.0)  # a stall does not end the session
    bench.handler = latch = Latch()
    bench.push(1)
    latch.wait(1)
    eventually(lambda: calls.jobs, 5.0, "a mark is on its way")
    latch.go.set()
    bench.push(10, prefix="k")
    bench.wait_completed(11)
    assert not returned, "the mark is still on its way"
    stuck.set()


def test_a_result_goes_to_the_store(bench):
    bench.node()
    bench.handler = lambda _job: b"result"
    bench.push(1)
    bench.wait_completed(1)
    assert bench.store.job("j0").result == b"result"
