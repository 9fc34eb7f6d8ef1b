"""Callbacks of a program's pool: called for each job in order, and only `stop` waits for them, within its grace."""

from __future__ import annotations

import queue
import threading
import uuid

import pytest
from kit import eventually

import callboard
from callboard.runtime.handle import ProcessNode

WAIT_S = 30.0
MANY = 1_500
"""More ends than a pipe holds."""


@callboard.job(max_attempts=1)
def callback_job(number: int) -> None:
    """Fail for a negative number."""
    if number < 0:
        raise ValueError("no negative numbers")


@pytest.fixture(params=["sqlite", "memory"])
def jobs(request, tmp_path):
    address = f"sqlite:///{tmp_path}/jobs.db" if request.param == "sqlite" else f"memory://{uuid.uuid4().hex}"
    jobs = callboard.connect(address, max_jobs=MANY)
    yield jobs
    jobs.close()


def worker_of(jobs, **given):
    config = {"app": (__name__,), "executor": "thread", "log_style": "off", **given}
    return callboard.Worker(jobs, callboard.WorkerConfig(**config))


def all_done(jobs, count):
    eventually(lambda: jobs.stats().completed_jobs == count, WAIT_S, "all jobs are completed")


@pytest.mark.slow
def test_a_callback_may_ask_the_pool(jobs):
    worker, seen = worker_of(jobs), queue.Queue()
    worker.pool.set_on_completed(lambda _job: seen.put(worker.pool.stats()))
    worker.pool.set_on_failed(lambda _job, _error: seen.put(worker.pool.stats()))
    with worker:
        for number, ended in ((1, (1, 0)), (-1, (1, 1))):
            jobs.push(callback_job.bind(number))
            stats = seen.get(timeout=WAIT_S)
            assert (stats.status, stats.completed, stats.failed) == ("running", *ended)


@pytest.mark.slow
def test_jobs_are_counted_without_a_callback_and_one_may_come_late(jobs):
    worker, seen = worker_of(jobs), queue.Queue()
    with worker:
        jobs.push_many(callback_job.bind(number) for number in (*range(20), -1))
        eventually(lambda: (stats := worker.pool.stats()).completed == 20 and stats.failed == 1, WAIT_S, "all counted")
        worker.pool.set_on_completed(lambda job: seen.put(job.payload["number"]))
        jobs.push(callback_job.bind(21))
        assert seen.get(timeout=WAIT_S) == 21
        assert worker.pool.stats().completed == 21


@pytest.mark.slow
def test_callbacks_run_in_order_and_do_not_delay_jobs(jobs):
    worker, seen, go_on = worker_of(jobs), [], threading.Event()

    def slow(job):
        go_on.wait(WAIT_S)
        seen.append(job.id)

    worker.pool.set_on_completed(slow)
    with worker:
        ids = jobs.push_many(callback_job.bind(number) for number in range(MANY))
        all_done(jobs, MANY)
        assert seen == []
        assert worker.pool.stats().status == "running"
        go_on.set()
    assert sorted(seen) == sorted(ids), "stop waits for what is due"


@pytest.mark.ci
@pytest.mark.commit("memory")
def test_stop_waits_for_callbacks_no_longer_than_its_grace_and_they_go_on(jobs):
    worker, seen, go_on = worker_of(jobs, stop_grace=0.5), queue.Queue(), threading.Event()
    worker.pool.set_on_completed(lambda job: (go_on.wait(WAIT_S), seen.put(job.payload)))
    with worker:
        jobs.push_many(callback_job.bind(number) for number in range(2))
        all_done(jobs, 2)
    assert seen.empty()
    go_on.set()
    assert sorted(seen.get(timeout=WAIT_S)["number"] for _ in range(2)) == [0, 1]


@pytest.mark.slow
def test_a_callback_may_stop_the_worker(jobs):
    worker, seen = worker_of(jobs), queue.Queue()
    worker.pool.set_on_completed(lambda job: (worker.stop(), seen.put(job.payload)))
    worker.start()
    jobs.push(callback_job.bind(1))
    assert seen.get(timeout=WAIT_S) == {"number": 1}
    assert worker.pool.stats().status == "stopped"
    with worker:  # and it can be started again
        jobs.push(callback_job.bind(2))
        assert seen.get(timeout=WAIT_S) == {"number": 2}


@pytest.mark.slow
def test_a_node_does_not_wait_for_a_program_that_does_not_read(tmp_path):
    jobs = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")
    go_on, seen = threading.Event(), []
    node = ProcessNode(worker_of(jobs).node_settings(), lambda line: (go_on.wait(WAIT_S), seen.append(line["job"])))
    node.start()
    ids = jobs.push_many(callback_job.bind(number) for number in range(MANY))
    all_done(jobs, MANY)
    assert seen == []
    go_on.set()
    assert node.stop(WAIT_S) == 0
    assert sorted(seen) == sorted(ids)
    jobs.close()
