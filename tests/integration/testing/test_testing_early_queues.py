"""Queues that a module has opened before the test began."""

from __future__ import annotations

import asyncio

import pytest

import callboard
from callboard import testing
from callboard.connections.state import process


@callboard.job
def early_double(number: int) -> int:
    return 2 * number


@pytest.fixture
def url(tmp_path, monkeypatch):
    address = f"sqlite:///{tmp_path}/real.db"
    monkeypatch.setenv("CALLBOARD_STORE", address)
    monkeypatch.setattr(process, "configured", None)
    yield address
    callboard.connect(address).close()


def configured(url):
    callboard.configure(url)
    return callboard.connect()


OPENERS = {
    "connect": lambda _: callboard.connect(),
    "queue": lambda _: callboard.connect(queue="emails"),
    "named": lambda _: callboard.connect().named("emails"),
    "driver": lambda _: callboard.driver("database"),
    "client": lambda _: callboard.Client().queue,
    "distributed": lambda _: callboard.DistributedQueue(),
    "configured": configured,
}
each_opener = pytest.mark.parametrize("opener", OPENERS.values(), ids=OPENERS)


@each_opener
def test_a_queue_without_an_address_uses_each_tests_queue_and_then_its_own_store(url, opener):
    early = opener(url)
    push = early.push
    push(early_double.bind(0), id="same")
    for _ in range(2):
        with testing.as_default(testing.memory_queue()) as queue:
            push(early_double.bind(1), id="same")
            early.push_many([early_double.bind(2)])
            asyncio.run(early.apush(early_double.bind(3)))
            early.named(early.name).push(early_double.bind(4))
            early.cancel("same")
            assert [job.queue for job in testing.pushed(queue)] == [early.name] * 4
            assert queue.job("same").state == "cancelled"
            assert callboard.connect(url).stats().total_jobs == 1
    assert early.job("same").state == "ready"


@each_opener
def test_a_queue_opened_within_a_test_uses_its_queue(url, opener):
    with testing.as_default(testing.memory_queue()) as queue:
        opener(url).push(early_double.bind(1))
    testing.assert_pushed(queue, early_double, count=1)


@each_opener
def test_inline_runs_the_pushes_of_an_early_queue(url, opener):
    early = opener(url)
    with testing.inline() as queue:
        early.push(early_double.bind(1))
        assert len(queue.report.completed) == 1
        asyncio.run(early.apush(early_double.bind(2)))
        assert len(queue.report.completed) == 2


def test_a_drained_job_pushes_to_its_own_queue_through_an_early_one(url):
    early = callboard.connect()

    @callboard.job
    def early_parent() -> None:
        early.push(early_double.bind(1))

    queue = testing.memory_queue()
    queue.push(early_parent.bind())
    assert len(testing.drain(queue).completed) == 2
    assert callboard.connect(url).stats().total_jobs == 0


def test_a_queue_with_an_address_stays_there(url):
    real = callboard.connect(url)
    callboard.connect()
    with testing.as_default(testing.memory_queue()) as queue:
        real.push(early_double.bind(1))
    assert (real.stats().total_jobs, queue.stats().total_jobs) == (1, 0)


@pytest.mark.parametrize("order", ["address first", "address last"])
def test_a_queue_with_the_configured_address_stays_there(url, order):
    real = callboard.connect(url) if order == "address first" else None
    early = configured(url)
    real = real or callboard.connect(url)
    with testing.as_default(testing.memory_queue()) as queue:
        real.push(early_double.bind(1))
        early.push_many([early_double.bind(2), early_double.bind(3)])
    assert (real.stats().total_jobs, queue.stats().total_jobs) == (1, 2)
    assert real is callboard.connect(url)
    assert early is callboard.connect()


def test_asking_for_the_default_queue_leaves_the_configured_one_at_its_address(url):
    real = callboard.configure(url)
    assert callboard.connect().store is callboard.driver().store is real.store
    with testing.as_default(testing.memory_queue()) as queue:
        real.push(early_double.bind(1))
    assert (real.stats().total_jobs, queue.stats().total_jobs) == (1, 0)


@pytest.mark.usefixtures("url")
def test_closing_an_early_queue_leaves_the_tests_queue_open():
    early = callboard.connect()
    with testing.as_default(testing.memory_queue()) as queue:
        early.close()
        early.push(early_double.bind(1))
        assert len(testing.drain(queue).completed) == 1


@pytest.mark.usefixtures("url")
@pytest.mark.slow
def test_a_worker_started_in_a_test_leaves_the_real_store_alone_and_says_so():
    worker = callboard.WorkerConfig(app=(__name__,))  # not every other test's jobs
    early = callboard.DistributedQueue(callboard.DistributedConfig(worker=worker))
    real = early.store
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        with pytest.warns(UserWarning, match="testing.drain"), early:
            assert not real.sessions()
        early.push(early_double.bind(2))
        assert len(testing.drain(queue).completed) == 1


@pytest.mark.usefixtures("url")
def test_a_failed_list_that_was_kept_is_the_tests():
    @callboard.job(max_attempts=1)
    def early_failure() -> None:
        raise LookupError

    failed = callboard.connect().failed
    with testing.inline(allow_failures=True):
        job_id = early_failure.push()
        assert [job.id for job in failed.list()] == [job_id]
    assert not list(failed.list())
