"""Waiting for results while the store is unavailable."""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import servers
from kit import eventually

import callboard
from callboard import testing
from callboard.reads import results

WAITS = {
    "result": lambda queue, timeout: queue.result("j", timeout),
    "aresult": lambda queue, timeout: asyncio.run(queue.aresult("j", timeout)),
    "results": lambda queue, timeout: queue.results(["j"], timeout, return_exceptions=True)[0],
    "aresults": lambda queue, timeout: asyncio.run(queue.aresults(["j"], timeout, return_exceptions=True))[0],
}
LARGE = "x" * 70_000
each_wait = pytest.mark.parametrize("wait", WAITS.values(), ids=WAITS)


@callboard.job(name="outage.report")
def report():
    return LARGE


@pytest.fixture
def queue(monkeypatch):
    monkeypatch.setattr(results, "RETRY_S", 0.001)
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        queue.push(report.bind(), id="j")
        testing.drain(queue)
        yield queue


def fail_reads(monkeypatch, store, times):
    """Let each kind of read fail so many times."""

    def failing(read, left):
        def call(*args, **kwargs):
            if next(left, None) is not None:
                raise callboard.StoreUnavailable("it restarts")
            return read(*args, **kwargs)

        return call

    for name in ("await_end", "job", "records", "store_now_ms", "read_entries"):
        monkeypatch.setattr(store, name, failing(getattr(store, name), iter(range(times))))


@each_wait
def test_each_read_is_repeated(queue, wait, monkeypatch, caplog):
    fail_reads(monkeypatch, queue.store, 2)
    assert wait(queue, None) == LARGE
    assert "it restarts" in caplog.text


@pytest.mark.ci
@each_wait
@pytest.mark.parametrize(("timeout", "outage_max_s"), [(0, 3_600), (0.02, 3_600), (None, 0.02)])
def test_an_outage_that_lasts_is_raised(queue, wait, monkeypatch, timeout, outage_max_s):
    monkeypatch.setattr(results, "OUTAGE_MAX_S", outage_max_s)
    fail_reads(monkeypatch, queue.store, 10**9)
    with pytest.raises(callboard.StoreUnavailable, match="it restarts"):
        wait(queue, timeout)


def test_a_closed_store_is_not_waited_for(tmp_path, caplog):
    queue = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")
    queue.store.close()
    with closing(queue), pytest.raises(callboard.StoreUnavailable, match="closed"):
        queue.result("j")
    assert not caplog.records


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["redis", "postgresql", "mariadb"])
def test_waits_outlast_a_restart_of_the_server(kind, caplog):
    with getattr(servers, kind)() as server, callboard.connect(server.url) as queue, ThreadPoolExecutor() as threads:
        queue.push(report.bind(), id="j")
        waits = [threads.submit(WAITS[name], queue, 60) for name in ("result", "aresult")]
        server.stop()
        eventually(lambda: caplog.text.count("still waiting") >= len(waits), 30.0, "both have met the outage")
        server.start()
        with callboard.connect(server.url) as other:
            other.cancel("j")
            assert [type(wait.exception()) for wait in waits] == [callboard.JobFailed] * 2
