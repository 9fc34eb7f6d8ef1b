"""A node's connections do not grow with its slots, because its jobs use the store through it."""

from __future__ import annotations

from contextlib import ExitStack, closing

import psycopg
import pytest
from clikit import Place
from kit import eventually
from servers import shared

import callboard
from callboard.backends import job_secrets
from callboard.backends.clock import SystemClock
from callboard.config.addresses import NODE_SOCKET, NODE_STORE
from callboard.config.settings import NodeSettings
from callboard.config.stores import migrate_store, open_store
from callboard.runtime.node import Node

WAIT_S = 120
APP = """
import os, sys, time
import callboard

queue = callboard.connect(os.environ["CALLBOARD_STORE"])

@callboard.job
def double(n):
    return 2 * n

@callboard.job(serial="key", max_attempts=1)
def everything():
    preloaded = "callboard.backends.durable.step_calls" in sys.modules
    job = callboard.current_job()
    assert len(job.step("large", bytes, 3 << 20)) == 3 << 20
    job.emit("piece")
    job.state["n"] = job.run("child", double.bind(1))
    assert queue.results(queue.push_many([double.bind(2), double.bind(3)]), timeout=100) == [4, 6]
    return [preloaded, job.state["n"], *{"psycopg", "pymysql", "redis", "sqlite3"}.intersection(sys.modules)]

READS = []

@callboard.job(serial="counter", max_attempts=1)
async def count(size):
    from callboard.backends.durable.job_steps import JobSteps
    from callboard.core.durable import state

    if not READS:
        READS.append(load := state.load_many)
        state.load_many = lambda *args: READS.append(args) or load(*args)
        state.HANDOVER_MAX_AGE_S = 600
        del JobSteps.complete  # which needs a thread
    own = callboard.current_job().state
    own["n"] = own.get("n", 0) + 1
    return [own["n"], len(READS), bytes(size)]

@callboard.job(max_attempts=1)
def reads_of_100():
    sizes = [0] * 99 + [100_000]
    results = queue.results(queue.push_many([count.bind(size) for size in sizes]), timeout=100)
    assert [(n, len(data)) for n, _, data in results] == list(enumerate(sizes, 1))
    return results[-1][1]

@callboard.job
def fan_out(jobs=5):
    return queue.results([queue.push(in_transaction.bind(n, jobs)) for n in range(jobs)], timeout=100)

@callboard.job(max_attempts=1)
def in_transaction(n, jobs):
    import psycopg

    @callboard.step(transaction=lambda: psycopg.connect(queue.url))
    def push(connection):
        return queue.push(double.bind(n), connection=connection)

    callboard.current_job().step("push", push)
    callboard.Client().store.prune_finished(until_ms=1)
    os.makedirs(f"arrived/{n}")
    while len(os.listdir("arrived")) < jobs:
        time.sleep(0.05)
    return os.getpid()
"""
LONG_BATCHES = """
import runpy
from callboard.core.limits import serial

serial.BATCH_MS = 600_000  # on a busy machine, no two jobs would fit in a batch
runpy.run_module("callboard", run_name="__main__")
"""


@pytest.fixture
def place(request, tmp_path):
    made = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    with ExitStack() as stack:
        made.env["CALLBOARD_STORE"] = (
            f"sqlite:///{tmp_path}/jobs.db"
            if request.param == "sqlite"
            else (
                stack.enter_context(
                    shared.redis_database()
                    if request.param == "redis"
                    else shared.database(request.param, migrate_store)
                )
            )
        )
        yield made


def result_of(place, *job):
    with callboard.connect(place.env["CALLBOARD_STORE"]) as queue:
        return queue.result(place.push(*job), timeout=WAIT_S)


@pytest.mark.ci
@pytest.mark.templates
@pytest.mark.slow("sqlite", "mariadb", "redis")
@pytest.mark.parametrize("place", ["sqlite", "postgresql", "mariadb", "redis"], indirect=True)
def test_durable_job_loads_no_driver_and_finds_its_code_loaded(place, monkeypatch):
    place.env["CALLBOARD_PAYLOAD_KEY"] = "a payload key of 32 characters!!"
    monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", place.env["CALLBOARD_PAYLOAD_KEY"])
    with place.node():
        assert result_of(place, "everything") == [True, 2]


@pytest.mark.slow
@pytest.mark.parametrize("place", ["sqlite", "postgresql", "mariadb", "redis"], indirect=True)
def test_followers_read_no_state_and_async_jobs_save_it_without_a_thread(place, monkeypatch):
    place.env["CALLBOARD_PAYLOAD_KEY"] = "a payload key of 32 characters!!"
    monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", place.env["CALLBOARD_PAYLOAD_KEY"])
    with place.node("--executor", "asyncio", "--queue", "default:100", program=("-c", LONG_BATCHES)):
        assert result_of(place, "reads_of_100") < 100


@pytest.mark.slow
@pytest.mark.parametrize("place", ["postgresql"], indirect=True)
def test_slots_keep_no_connection_after_transactional_steps(place):
    count = "SELECT count(*) - 1 FROM pg_stat_activity WHERE datname = current_database()"
    with place.node("--queue", "default:6", "--connections-max", "9"):
        assert len(set(result_of(place, "fan_out"))) == 5
        with psycopg.connect(place.env["CALLBOARD_STORE"], autocommit=True) as database:
            eventually(lambda: database.execute(count).fetchone()[0] <= 9, WAIT_S, "only the node has connections")


@pytest.mark.parametrize(("place", "pooled"), [("postgresql", 5), ("mariadb", 3), ("redis", 3)], indirect=["place"])
def test_setting_sizes_the_pool(place, pooled):
    url = place.env["CALLBOARD_STORE"]
    node = Node(NodeSettings(app=(), store=url, connections_max=9, log_style="off"))
    with closing(node), closing(open_store(url, SystemClock())) as store:
        node._share_store(store, "")
        assert store.pool._slots.count == pooled


def test_too_few_connections_are_refused():
    with pytest.raises(callboard.InvalidArgument, match="connections_max must be a whole number from 9"):
        NodeSettings(app=(), connections_max=8).config()


def test_worker_process_without_its_node_warns_and_opens_the_store(tmp_path, monkeypatch, caplog):
    url = f"sqlite:///{tmp_path}/jobs.db"
    monkeypatch.setattr(job_secrets, "_secrets", {NODE_SOCKET: [str(tmp_path / "gone"), ""], NODE_STORE: [url, ""]})
    with closing(open_store(url, SystemClock())) as store:
        assert store.job("nobody") is None
    assert "beyond connections_max" in caplog.text
