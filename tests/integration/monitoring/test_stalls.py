"""Stalls and what is none, on real nodes and servers. Each tool must give the same verdict."""

from __future__ import annotations

import resource
import shutil
import signal
import sqlite3
from contextlib import ExitStack, closing
from urllib.request import urlopen

import psycopg
import pytest
import redis
import servers
from clikit import Place
from kit import eventually, hours_from
from numberskit import read
from servers import mariadbserver
from webkit import Board

import callboard
from callboard.cli import status as status_command
from callboard.cli import top_live
from callboard.core.body import encode_body
from callboard.core.records import NewJob
from callboard.monitoring.why import reason_of
from callboard.runtime.metrics import of_cluster
from callboard.web.snapshot import Kept, read_snapshot

pytestmark = pytest.mark.slow

STALL_S = 3.0
WAIT_S = 60.0
TOOLS = ("status", "top", "why", "health", "checker", "dashboard", "metric")
LONG_LEASES = ("--lease-ttl", "5", "--session-ttl", "10")


class Scene:
    """A store, and nodes with two slots for the queue `default`."""

    def __init__(self, folder, stack, capsys):
        self.place, self.stack, self._capsys = Place(folder), stack, capsys
        self.url = f"sqlite:///{folder}/callboard.db"
        self.gate = folder / "gate"
        stack.callback(self.gate.touch)

    def use(self, server):
        server = self.stack.enter_context(server)
        self.url = self.place.env["CALLBOARD_STORE"] = server.url
        return server

    def use_backend(self, server):
        server = self.stack.enter_context(server)
        self.place.env["CALLBOARD_CLUSTER"] = server.url
        return server

    def start(self, *args, leads=True):
        node = self.stack.enter_context(self.place.node(*LONG_LEASES, *args))
        self.stack.callback(node.signal, signal.SIGKILL)  # a stalled node can't stop in good order
        if leads:
            node.wait_event("dispatcher.term_begun", WAIT_S)
        self.client = self.stack.enter_context(callboard.Client(self.url))
        self.stack.callback(self.client.queue.close)
        return node

    def start_with_idle_slots(self):
        """A store that takes no more writes would never hear of slots that start late."""
        node = self.start()
        sessions = self.client.store.sessions
        eventually(lambda: any(pool.report.capacity for one in sessions() for pool in one.pools), WAIT_S, "a slot")
        return node

    def push(self, *args):
        """Push a job that holds its slot until the gate opens."""
        return self.place.push("wait_for", "--arg", f"path={self.gate}", *args)

    def fill_slots(self, slots, *args):
        for job_id in [self.push(*args) for _ in range(slots)]:
            eventually(lambda: self.client.store.job(job_id).started_ms, WAIT_S, "it has started")  # noqa: B023

    def wait_until_overdue(self, job_id):
        store = self.client.store
        job = store.job(job_id)
        until_ms = max(job.pushed_ms, job.due_ms) + (STALL_S + 1) * 1000
        eventually(lambda: store.store_now_ms() > until_ms, WAIT_S, "the job has waited long enough for a stall")

    def verdicts(self, job_id):
        """Return, for each tool, whether it calls the queue stalled."""
        client, queue = self.client, self.client.queue
        snapshot = read_snapshot(client, Kept())
        status_command._show(snapshot.status, snapshot.now_ms, as_json=False)
        printed = self._capsys.readouterr().out
        top = "".join(text for _, text in top_live.screen(snapshot, top_live.Place(160, 30, ""), ""))
        health = queue.health()
        alerts = callboard.HealthChecker(queue, on_alert=lambda *_: None).check_now()
        (metric,) = (one for one in of_cluster(client.store) if one.name == "callboard_queue_stalled")
        board = Board(self.url)
        with board.client:
            page = read(board.page())
        assert (snapshot.status.health == "critical") == ("default is stalled" in printed)
        assert (health.status == "critical") == bool(health.stalls)
        return {
            "status": "default is stalled" in printed,
            "top": "default is stalled" in top,
            "why": "default is stalled" in reason_of(client, client.store.job(job_id)).sentence,
            "health": [one.queue for one in health.stalls] == ["default"],
            "checker": any(alert.kind == "stalled" for _, alert in alerts),
            "dashboard": "default is stalled" in page,
            "metric": any(sample.value for sample in metric.samples),
        }


@pytest.fixture
def scene(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr("callboard.core.monitoring.stalls.STALL_S", STALL_S)
    with ExitStack() as stack:
        yield Scene(tmp_path, stack, capsys)


# Each case returns a job that waits. A stall also returns what ends it.


def locked_table_on_postgresql(scene):
    scene.use(servers.postgresql())
    scene.start_with_idle_slots()
    job_id = scene.push("--in", "4")
    dump = scene.stack.enter_context(closing(psycopg.connect(scene.url)))
    dump.execute("LOCK TABLE callboard_waits IN SHARE MODE")
    return job_id, dump.rollback


def locked_tables_on_mariadb(scene):
    scene.use(servers.mariadb())
    scene.start_with_idle_slots()
    job_id = scene.push("--in", "4")
    dump = scene.stack.enter_context(closing(mariadbserver.connect(scene.url))).cursor()
    dump.execute("FLUSH TABLES WITH READ LOCK")
    return job_id, lambda: dump.execute("UNLOCK TABLES")


def locked_file_while_all_slots_were_busy(scene):
    scene.start()
    scene.fill_slots(2)
    job_id = scene.push("--in", "4")
    writer = scene.stack.enter_context(closing(sqlite3.connect(scene.place.folder / "callboard.db", timeout=WAIT_S)))
    writer.execute("BEGIN IMMEDIATE")
    scene.gate.touch()
    return job_id, writer.rollback


def read_only_redis_while_all_slots_were_busy(scene):
    scene.use(servers.redis())
    scene.start()
    scene.fill_slots(2)
    job_id = scene.push()
    admin = scene.stack.enter_context(redis.Redis.from_url(scene.url))
    admin.config_set("min-replicas-to-write", 1)
    scene.gate.touch()
    return job_id, lambda: admin.config_set("min-replicas-to-write", 0)


def full_disk(scene):
    pid = scene.start_with_idle_slots().process.pid
    job_id = scene.push("--in", "4")
    before = resource.prlimit(pid, resource.RLIMIT_FSIZE, (512, resource.RLIM_INFINITY))
    return job_id, lambda: resource.prlimit(pid, resource.RLIMIT_FSIZE, before)


def emptied_backend(scene):
    backend = scene.use_backend(servers.redis(durable=True))
    with scene.place.node() as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
    backend.kill()
    shutil.rmtree(backend.folder / "appendonlydir")
    backend.prepare()
    backend.start()
    scene.start(leads=False)
    return scene.push("--in", "0.1"), None


def nodes_without_a_leader(scene):
    backend = scene.use_backend(servers.redis(durable=True))
    node = scene.start()
    backend.kill()
    node.wait_event("elector.stepped_down", WAIT_S)
    return scene.push("--in", "0.1"), backend.start


def key_with_room_and_no_leader(scene):
    _, mend = nodes_without_a_leader(scene)
    scene.client.purge("default")
    return scene.push("--limit", "stripe"), mend


@pytest.mark.parametrize(
    "case",
    [
        locked_table_on_postgresql,
        locked_tables_on_mariadb,
        locked_file_while_all_slots_were_busy,
        read_only_redis_while_all_slots_were_busy,
        pytest.param(full_disk, marks=pytest.mark.linux),
        emptied_backend,
        nodes_without_a_leader,
        key_with_room_and_no_leader,
    ],
)
def test_stall_is_reported_by_every_tool_until_it_ends(scene, case):
    job_id, mend = case(scene)
    queue = scene.client.queue
    eventually(lambda: queue.health().stalls, WAIT_S, "the stall is noticed")
    assert scene.verdicts(job_id) == dict.fromkeys(TOOLS, True)
    assert queue.named("other").health().stalls == ()
    if mend is not None:
        scene.gate.touch()
        mend()
        eventually(lambda: queue.job(job_id).state == "completed", WAIT_S, "the job has run")
        assert scene.verdicts(job_id) == dict.fromkeys(TOOLS, False)


def pause(scene):
    scene.client.pause("default")
    return scene.push()


def concurrency_limit(scene):
    scene.client.limit_key("stripe", running=1)
    scene.fill_slots(1, "--limit", "stripe")
    return [scene.push("--limit", "stripe") for _ in range(3)][-1]


def rate_limit(scene):
    scene.client.limit_key("stripe", rate=1, per=3_600)
    scene.fill_slots(1, "--limit", "stripe")
    scene.gate.touch()
    return scene.push("--limit", "stripe")


def serial_key(scene):
    scene.fill_slots(1, "--serial", "order:1")
    return [scene.push("--serial", "order:1") for _ in range(3)][-1]


def closed_hours(scene):
    scene.client.limit_hours("default", hours_from(2, 3), zone="UTC")
    return scene.push()


def busy_slots(scene):
    scene.fill_slots(2)
    return [scene.push() for _ in range(6)][-1]


def unknown_job(scene):
    scene.client.store.push([NewJob("old", "renamed", "default", encode_body("renamed", {}, {}))])
    eventually(lambda: scene.client.status().unknown, WAIT_S, "the node has tried it")
    assert scene.client.status().summary == "1 job can't start."
    return "old"


def drained_node(scene):
    scene.client.drain(scene.client.status().nodes[0].node)
    return scene.push()


def idle_night(scene):
    """No job has started for long, and then one falls due."""
    scene.gate.touch()
    scene.wait_until_overdue(scene.push())
    job_id = scene.push("--in", "1")
    queue = scene.client.queue
    eventually(lambda: queue.health().stalls or queue.job(job_id).state == "completed", WAIT_S, "it has run")
    assert queue.job(job_id).state == "completed"
    return job_id


@pytest.mark.parametrize(
    "case",
    [pause, concurrency_limit, rate_limit, serial_key, closed_hours, busy_slots, unknown_job, drained_node, idle_night],
)
@pytest.mark.parametrize("store", ["sqlite", "redis"])
def test_wait_with_a_reason_is_no_stall(scene, store, case):
    if store == "redis":
        scene.use(servers.redis())
    scene.start()
    job_id = case(scene)
    scene.wait_until_overdue(job_id)
    assert scene.verdicts(job_id) == dict.fromkeys(TOOLS, False)


def test_busy_node_that_is_slow_to_answer_is_stalled_only_after_a_long_silence(scene, monkeypatch):
    stall_s = 10.0  # four renewals of the membership, which is all that a node on SQLite stores
    monkeypatch.setattr("callboard.core.monitoring.stalls.STALL_S", stall_s)
    monkeypatch.setattr("callboard.control.stalls._status_of", lambda _: None)
    node = scene.start()
    scene.fill_slots(2)
    store, queue = scene.client.store, scene.client.queue
    until_ms = store.job(scene.push()).pushed_ms + stall_s * 1000
    eventually(lambda: store.store_now_ms() > until_ms, WAIT_S, "the job has waited long enough for a stall")
    assert queue.health().stalls == ()
    node.signal(signal.SIGSTOP)
    (stall,) = eventually(lambda: queue.health().stalls, WAIT_S, "the silence has lasted")
    assert "does not report" in stall.cause


def test_node_reports_a_stall_without_a_leader_and_stays_live_and_ready(scene):
    backend = scene.use_backend(servers.redis(durable=True))
    node = scene.start("--monitor", "127.0.0.1:0")
    address = f"http://127.0.0.1:{node.wait_event('node.monitored')['port']}"

    def get(path):
        with urlopen(address + path, timeout=WAIT_S) as answer:  # noqa: S310 - the test's own node
            return answer.read().decode()

    assert 'callboard_queue_stalled{queue="default"} 0.0' in get("/metrics")
    backend.kill()
    node.wait_event("elector.stepped_down", WAIT_S)
    scene.push("--in", "0.1")
    eventually(lambda: 'callboard_queue_stalled{queue="default"} 1.0' in get("/metrics"), WAIT_S, "the metric says so")
    assert (get("/live").strip(), get("/ready").strip()) == ("it lives", "it takes jobs")
