"""A queue cancels jobs, and in a test neither it nor a client reaches the store of the settings."""

from __future__ import annotations

import asyncio

import pytest

import callboard
from callboard import CancelResult, testing
from callboard.connections.state import Framework, process


@callboard.job(name="cancel_test.document", limit="ocr:{tenant}", tenant="{tenant}")
def document(tenant: str) -> None:
    job = callboard.current_job()
    job.progress(0.1, "reading")
    job.progress(0.9, f"waiting for {tenant}")
    job.receive("approved")


@pytest.fixture
def real(tmp_path, monkeypatch):
    """The store of the settings, with one job."""
    monkeypatch.setenv("CALLBOARD_STORE", url := f"sqlite:///{tmp_path}/jobs.db")
    queue = callboard.connect(url)
    queue.push(document.bind("acme"), id="doc")
    yield queue
    queue.close()


def test_a_queue_cancels(real):
    assert real.cancel("doc") is CancelResult.CANCELLED
    assert asyncio.run(real.acancel("doc")) is CancelResult.TOO_LATE
    with pytest.raises(callboard.NotFound):
        real.cancel("other")


def test_a_queue_for_tests_cancels_a_job_that_sleeps():
    queue = testing.memory_queue()
    queue.push(document.bind("acme"), id="doc")
    testing.drain(queue)
    assert asyncio.run(queue.acancel("doc")) is CancelResult.CANCELLED
    assert (queue.job("doc").state, testing.drain(queue, delayed=True).runs) == ("cancelled", [])


def test_a_client_without_an_address_follows_the_test(real):
    with callboard.Client() as early:
        assert early.store is real.store
        with testing.as_default(testing.memory_queue()) as tested, callboard.Client() as late:
            tested.push(document.bind("acme"), id="doc")
            assert early.cancel("doc") is CancelResult.CANCELLED
            late.stop_key("ocr:*")
            assert (late.purge("default"), late.status().queues[0].queue) == (0, "default")
            assert tested.job("doc").state == "cancelled"
        assert (early.queue.job("doc").state, early.stopped_keys()) == ("waiting", {})


def test_a_client_follows_the_tests_of_a_framework(real, monkeypatch):
    tested = testing.memory_queue()
    monkeypatch.setattr(process, "framework", Framework(lambda: tested.url, pytest.fail, lambda: tested, dict))
    with callboard.Client() as client, pytest.raises(callboard.NotFound):
        client.cancel("doc")
    assert real.job("doc").state == "waiting"


def test_a_pushed_job_has_its_tenant_and_keys():
    queue = testing.memory_queue()
    queue.push(document.bind("acme"))
    (pushed,) = testing.pushed(queue)
    assert (pushed.tenant, pushed.keys) == ("acme", ("ocr:acme",))


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("call", ["cancel", "acancel", "client"])
def test_a_result_is_false_only_if_the_cancel_came_too_late(real, call):
    with callboard.Client(real.url) as client:
        calls = {"cancel": real.cancel, "acancel": lambda job: asyncio.run(real.acancel(job)), "client": client.cancel}
        results = [calls[call]("doc") for _ in range(2)]
    assert results == [CancelResult.CANCELLED, CancelResult.TOO_LATE]
    assert [(int(one), bool(one)) for one in (*results, CancelResult.REQUESTED)] == [(0, True), (2, False), (1, True)]
