"""One node, and two: jobs go round through the actors; messages are encoded and decoded on their way."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from kit import eventually

from callboard.actors.pool.recalls import Recalls
from callboard.core.execution.prefetch import Supply
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.messages import AskStatus, CancelJobs, Freed, NodeStatus, Refused, Scale
from callboard.core.monitoring.work_tally import Stopwatch
from callboard.core.records import CancelResult, Desired, JobState, Token


def test_jobs_run_once_each_and_are_completed(bench):
    node = bench.node()
    bench.push(500)
    bench.wait_runs(500)
    node.events.wait("worker.finished")
    assert sorted({job.id for job in bench.runs}) == sorted(f"j{n}" for n in range(500))
    assert len(bench.runs) == 500


def test_two_nodes_share_the_work_and_one_leads(bench):
    barrier = threading.Barrier(2)
    nodes = [bench.node(name, slots=1, per_slot=1) for name in ("n1", "n2")]
    nodes[1].events.wait("heartbeat.session_opened")
    bench.handler = lambda _job: barrier.wait(10)  # passes only when two jobs run at once
    bench.push(10)
    bench.wait_runs(10)
    assert sum(len(node.events.named("elector.elected")) for node in nodes) == 1


def test_a_slot_that_another_node_frees_is_noticed_at_once(bench):
    leader = bench.node("n1", queue="other", lease_ttl_s=6.0, session_ttl_s=6.0)
    leader.events.wait("elector.elected")
    bench.node("n2", slots=1, per_slot=1, lease_ttl_s=6.0, session_ttl_s=6.0)
    bench.push(100)
    bench.wait_runs(100, timeout_s=10.0)  # by the slow polls alone, a few jobs a second


def test_a_job_that_raises_is_retried_and_then_on_the_failed_list(bench):
    def fail(job):
        raise RuntimeError(RunEnd(job.token, EndKind.RAISED, retry_after_s=0.0))

    node = bench.node()
    bench.handler = fail
    bench.push(1, max_attempts=3)
    node.events.wait("job.failed")
    record = bench.store.job("j0")
    assert (record.state, record.attempts, record.losses) == (JobState.FAILED, 3, 0)


def test_scale_is_durable_and_reaches_the_pool(bench):
    node = bench.node(slots=2)
    answer = node.parts.directory.ref("dispatcher").ask(Scale("default", 7), timeout=5)
    assert answer.count == 7
    assert node.events.wait("worker.scaled")[0]["slots"] == 7
    late = bench.node("n2", slots=2)
    assert late.events.wait("worker.scaled")[0]["slots"] == 7


def test_an_override_for_one_node_beats_the_one_for_all(bench):
    bench.store.set_desired(Desired("default", "*", 3))
    bench.store.set_desired(Desired("default", "n1", 5))
    first, second = bench.node("n1"), bench.node("n2")
    assert first.events.wait("worker.scaled")[0]["slots"] == 5
    assert second.events.wait("worker.scaled")[0]["slots"] == 3


def test_a_running_job_is_cancelled_on_request(bench):
    barrier = threading.Event()
    started = threading.Event()

    def wait(_job):
        started.set()
        barrier.wait(20)

    node = bench.node()
    bench.handler = wait
    bench.push(1)
    assert started.wait(10)
    assert bench.store.cancel("j0") is CancelResult.REQUESTED
    node.events.wait("worker.cancelling")
    node.events.wait("job.cancelled")
    barrier.set()
    assert bench.store.job("j0").state is JobState.CANCELLED


def test_a_cancel_that_heartbeats_repeat_is_logged_once():
    first, second = (SimpleNamespace(id=f"j{number}", token=Token(1, number)) for number in range(2))
    logged = []
    worker = SimpleNamespace(
        _pool=SimpleNamespace(held={first.token, second.token}),
        _cancelling=set(),
        _cancel=lambda _: None,
        emit=lambda _event, job: logged.append(job),
    )
    for cancels in ((first,), (first, second), (first, second)):
        Recalls.cancel_jobs(worker, CancelJobs(cancels))
    assert logged == ["j0", "j1"]
    worker._pool.held = {second.token}
    Recalls.cancel_jobs(worker, CancelJobs((second,)))
    assert worker._cancelling == {second.token}, "what has ended is forgotten"


def test_status_shows_node_activity(bench):
    barrier = threading.Event()
    started = threading.Event()

    def wait(_job):
        started.set()
        barrier.wait(20)

    node = bench.node(slots=3)
    bench.handler = wait
    bench.push(1)
    assert started.wait(10)
    status = node.parts.directory.ref("dispatcher").ask(AskStatus(), timeout=5)
    barrier.set()
    assert isinstance(status, NodeStatus)
    assert (status.node, status.leading, status.epoch, status.pools[0].slots) == ("n1", True, 1, 3)
    assert [job[0] for job in status.running] == ["j0"]


def test_a_command_that_fails_is_refused_with_the_reason(bench):
    from callboard.core.messages import CancelJob  # noqa: PLC0415 - one test's

    node = bench.node()
    answer = node.parts.directory.ref("dispatcher").ask(CancelJob("nobody"), timeout=5)
    assert isinstance(answer, Refused)
    assert answer.error == "NotFound"
    assert "nobody" in answer.text


def test_a_paused_queue_waits_and_goes_on(bench):
    node = bench.node()
    node.events.wait("heartbeat.session_opened")
    bench.store.set_paused("default", paused=True)
    bench.push(3)
    bench.node("n2", queue="other")
    bench.push(1, prefix="o", queue="other")
    bench.wait_runs(1)
    assert [job.queue for job in bench.runs] == ["other"]
    bench.store.set_paused("default", paused=False)
    bench.wait_runs(4)


def test_delayed_jobs_become_due(bench):
    bench.node()
    bench.push(5, delay_s=0.2)
    bench.wait_runs(5)


def test_jobs_behind_a_long_job_move_to_a_node_with_a_free_slot(bench):
    """Short jobs have a pool take more than its slots; then the first of the next ones takes long."""
    barrier = threading.Event()
    bench.handler = lambda job: barrier.wait(20) if job.id == "long0" else None
    bench.node("n1", slots=1, per_slot=10, poll_s=0.1)
    bench.push(1, prefix="long")
    eventually(lambda: bench.store.job("long0").state is JobState.RUNNING, 10.0, "it runs")
    bench.push(5)
    eventually(lambda: bench.store.counts()[0].running == 6, 10.0, "the others wait in the node")
    bench.node("n2", slots=1, poll_s=0.1)
    bench.wait_completed(5)
    assert not barrier.is_set()
    assert {(bench.store.job(f"j{n}").attempts, bench.store.job(f"j{n}").losses) for n in range(5)} == {(1, 0)}
    barrier.set()
    bench.wait_completed(6)


def test_jobs_prefetched_while_jobs_were_quick_move_to_a_node_with_a_free_slot(bench, monkeypatch):
    """All end in time, but one by one: the last would wait for as long as all the others take."""
    goes_on = threading.Semaphore(0)
    bench.handler = lambda _job: goes_on.acquire(timeout=20)
    stuck = Supply.stuck

    def one_ends_per_check(*arguments):
        goes_on.release()
        return stuck(*arguments)

    monkeypatch.setattr(Supply, "stuck", one_ends_per_check)
    bench.node("n1", slots=1, per_slot=50)
    bench.push(40)
    eventually(lambda: (row := bench.store.counts()[0]).completed and row.ready, 10.0, "most are back in the store")
    other = bench.node("n2", slots=1)
    eventually(
        lambda: (pool := other.parts.host.executors.get("default")) and pool.current, 10.0, "the other node runs one"
    )
    goes_on.release(40)
    bench.wait_completed(40)
    assert {bench.store.job(f"j{n}").node for n in range(40)} == {"n1", "n2"}
    assert {(bench.store.job(f"j{n}").attempts, bench.store.job(f"j{n}").losses) for n in range(40)} == {(1, 0)}


@pytest.mark.parametrize("prefetched", [0, 4])
def test_pool_with_slow_jobs_releases_prefetched_ones_and_asks_for_no_more(bench, prefetched):
    may_end = threading.Event()
    bench.handler = lambda job: job.id != "j0" or may_end.wait(20)
    bench.push(1 + prefetched)
    bench.node(slots=1, per_slot=5)

    def capacity():
        return [pool.report.capacity for view in bench.store.sessions() for pool in view.pools]

    try:
        eventually(lambda: capacity() == [1] and bench.store.counts()[0].ready == prefetched, 10.0, "it holds one")
        bench.push(1, "urgent", priority=1)
    finally:
        may_end.set()
    bench.wait_completed(2 + prefetched)
    assert [job.id for job in bench.runs] == ["j0", "urgent0", *["j1", "j2", "j3", "j4"][:prefetched]]


@pytest.mark.parametrize("jobs", [1, 2], ids=["dispatched", "assigned"])
def test_executor_gets_the_expiry_by_its_own_clock(bench, jobs):
    node = bench.node()
    node.events.wait("dispatcher.term_begun")
    before_s = bench.clock.boot_s()
    bench.push(jobs, expires_s=3_600.0)
    bench.wait_runs(jobs)
    assert bench.runs[0].start_by_s == pytest.approx(before_s + 3_600.0, abs=60.0)


def test_job_does_not_expire_early_after_the_stores_clock_has_stepped_back(bench, monkeypatch):
    def expire_as_a_process_would(job):
        if job.expires_ms and job.start_by_s <= bench.clock.boot_s():
            raise RuntimeError(RunEnd(job.token, EndKind.NOT_STARTED))

    bench.handler = expire_as_a_process_would
    compared, compare_clocks = threading.Event(), Stopwatch.compare_clocks
    monkeypatch.setattr(Stopwatch, "compare_clocks", lambda *reading: compare_clocks(*reading) or compared.set())
    monkeypatch.setattr("callboard.actors.worker.to_next_minute_s", lambda _: 600.0)  # each minute has a reading, too
    bench.node()
    assert compared.wait(10), "the reading at the pool's start must not be the one that sees the step"
    now_ms = bench.store._now_ms
    monkeypatch.setattr(bench.store, "_now_ms", lambda: now_ms() - 3_600_000)
    bench.push(1, expires_s=600.0)
    bench.wait_completed(1)
    assert [job.id for job in bench.runs] == ["j0"]


def test_pool_with_enough_jobs_does_not_report_each_completion_to_the_leader(bench):
    """Of 31 ends one after the other: of each fifth, and of the last, when nothing else waits."""
    ends = threading.Semaphore(0)
    bench.handler = lambda _job: ends.acquire(timeout=20)
    node = bench.node(slots=1, per_slot=11)
    node.events.wait("dispatcher.term_begun")
    directory, reported = node.parts.directory, []
    tell = directory.tell
    directory.tell = lambda name, message: (reported.append(message), tell(name, message))[1]
    bench.push(31)
    for ended in range(1, 32):
        ends.release()
        bench.wait_completed(ended)
    eventually(lambda: Freed() in reported, 10.0, "the message to the leader")
    assert reported.count(Freed()) <= 16
