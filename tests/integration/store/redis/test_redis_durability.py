"""A Redis that would lose jobs is refused by nodes and pushes, while reading and stored jobs go on."""

from __future__ import annotations

import asyncio
import logging
from contextlib import closing

import pytest
import servers
from apikit import KEY, bearer
from asgikit import Http
from clikit import Place
from kit import eventually
from rediskit import WAIT_S, client, job, opened

import callboard
import callboard.web
from callboard import testing
from callboard.backends.cluster.redis import open_redis_cluster
from callboard.backends.store.redis import open_redis, server_check
from callboard.backends.store.redis.server_check import ServerState
from callboard.core.errors import InvalidArgument, StoreError
from callboard.core.messages import PushJobs

NO_LOG = r"neither appendonly nor a replica.*CONFIG SET appendonly yes.*\?durable=no"
FAMILY = """
import os, time
import callboard

@callboard.job
def double(n: int) -> int:
    return 2 * n

@callboard.job(max_attempts=1)
def parent(gate: str) -> list[int]:
    job = callboard.current_job()
    while not os.path.exists(gate):
        time.sleep(0.01)
    stepped = job.step("add", lambda: 1)
    job.step("push", lambda: callboard.connect().push(double.bind(2), id="own"))
    return [stepped, job.run("child", double.bind(3))]
"""


@callboard.job(name="durability.note")
def note(number: int = 0) -> int:
    return number


@callboard.job(name="durability.reader", serial="inbox")
def reader() -> None: ...


@pytest.fixture
def forgetful():
    with servers.redis(appendonly=False) as server:
        yield server


def evict(server, policy: str = "allkeys-lru") -> None:
    with client(server) as admin:
        admin.config_set("maxmemory", "200mb")
        admin.config_set("maxmemory-policy", policy)


async def push_together(queue) -> None:
    for outcome in await asyncio.gather(*(queue.apush(note.bind(n)) for n in range(40)), return_exceptions=True):
        assert isinstance(outcome, StoreError | str)
    await queue.apush(note.bind())


PUSHES = {
    "single": lambda queue: queue.push(note.bind()),
    "delayed": lambda queue: queue.push(note.bind(), delay=60),
    "tagged": lambda queue: queue.push(note.bind(), tags=["a"]),
    "debounced": lambda queue: queue.push(note.bind(), unique=callboard.Unique("d", debounce=60)),
    "replacing": lambda queue: queue.push(note.bind(), unique=callboard.Unique("r", replace=True)),
    "async": lambda queue: asyncio.run(push_together(queue)),
    "bulk": lambda queue: queue.push_many(note.bind(n) for n in range(5_000)),
    "workflow": lambda queue: queue.push(callboard.chain(note.bind(1), note.bind(2))),
    "post": lambda queue: queue.post(reader.bind(), "message"),
}


@pytest.mark.ci
def test_each_kind_of_push_is_refused_until_the_server_is_mended(forgetful):
    with callboard.connect(forgetful.url) as queue:
        for push in PUSHES.values():
            with pytest.raises(StoreError, match=NO_LOG):
                push(queue)
        assert queue.stats().total_jobs == 0
        assert queue.health().status == "critical"
        ((_, alert),) = callboard.HealthChecker([queue], on_alert=lambda *_: None).check_now()
        assert (alert.kind, alert.status) == ("durability", "critical")
        with client(forgetful) as admin:
            admin.config_set("appendonly", "yes")
        for push in PUSHES.values():
            push(queue)
        assert queue.health().warnings == ()


def test_the_loss_at_a_restart_can_be_accepted_but_not_eviction(forgetful, caplog):
    url = f"{forgetful.url}?durable=no"
    with caplog.at_level(logging.WARNING), callboard.connect(url) as queue, opened(url) as store:
        assert store.job(queue.push(note.bind())) is not None
        assert queue.health().warnings == ()
        assert store.characteristics.durable.startswith("no: appendonly is off")
    assert not caplog.text
    with pytest.raises(InvalidArgument, match="durable"):
        open_redis(f"{forgetful.url}?durable=maybe")
    evict(forgetful)
    with pytest.raises(StoreError, match="noeviction"):
        open_redis(url)


def test_a_debounced_job_can_be_cancelled_while_pushes_are_refused(forgetful):
    with callboard.connect(f"{forgetful.url}?durable=no") as accepting, callboard.connect(forgetful.url) as queue:
        job_id = accepting.push(note.bind(), unique=callboard.Unique("d", debounce=60))
        assert queue.cancel(job_id) is callboard.CancelResult.CANCELLED


def test_a_cluster_needs_no_persistence(forgetful, caplog):
    with caplog.at_level(logging.WARNING), closing(open_redis_cluster(forgetful.url)) as cluster:
        assert cluster.campaign("A", 30.0) is not None
    assert not caplog.text


@pytest.mark.parametrize(
    ("info", "is_refused"),
    [
        ({}, False),
        ({"aof_enabled": "0"}, False),
        ({"connected_slaves": "0"}, False),
        ({"aof_enabled": "0", "connected_slaves": "1"}, False),
        ({"aof_enabled": "0", "connected_slaves": "0"}, True),
    ],
)
def test_a_server_that_hides_its_settings_is_not_refused(info, is_refused):
    assert bool(ServerState.of(info, replays_scripts=True).loss(durable=True)) is is_refused


def test_later_eviction_is_noticed_by_a_push_and_not_each_push_asks(monkeypatch):
    with servers.redis() as server, callboard.connect(server.url) as queue, client(server) as admin:
        monkeypatch.setattr(server_check, "CHECK_S", 3_600.0)
        queue.health()
        admin.config_resetstat()
        for _ in range(5):
            queue.push(note.bind())
        assert not {"cmdstat_info", "cmdstat_wait"} & set(admin.info("commandstats"))
        monkeypatch.setattr(server_check, "CHECK_S", 0.0)
        queue.health()
        evict(server, "volatile-lru")
        queue.push(note.bind())
        evict(server)
        with pytest.raises(StoreError, match="maxmemory-policy is allkeys-lru"):
            queue.push(note.bind())


@pytest.mark.ci
def test_http_names_the_refusal(forgetful, monkeypatch, caplog):
    monkeypatch.setenv("CALLBOARD_API_KEY", KEY)
    with callboard.connect(forgetful.url) as queue, testing.as_default(queue):
        with closing(callboard.web.api(jobs=[note])) as api:
            answer = Http(api).post("/v1/jobs", json={"job": "durability.note"}, headers=bearer(push=["*"]))
        assert answer.status_code == 503
        assert "appendonly" in caplog.text
        assert queue.stats().total_jobs == 0


@pytest.mark.slow
def test_commands_read_and_copy_but_start_no_node_and_push_nothing(forgetful, tmp_path):
    place = Place(tmp_path)
    place.env["CALLBOARD_STORE"] = forgetful.url
    with opened(f"{forgetful.url}?durable=no") as store:
        store.push([job("kept")])
    for args in (["push", "boom", "--app", "shop"], ["node", "--app", "shop"]):
        done = place.run(*args)
        assert (done.code, "durable=no" in done.out + done.err) == (1, True)
    assert place.run("status", "--json").json["health"] == "critical"
    assert "appendonly" not in place.run("failed", "list").err
    checks = place.run("doctor", "--json").json
    assert [check["result"] for check in checks if check["subject"] == "durability"] == ["failed"]
    assert "nodes" in [check["subject"] for check in checks], "what comes after it is looked at"
    assert "missing" not in place.run("copy", "sqlite:///copy.db").err
    with callboard.connect(f"sqlite:///{tmp_path}/copy.db") as copied:
        assert copied.store.job("kept") is not None


@pytest.mark.slow
def test_stored_jobs_go_on_with_their_steps_children_and_pushes_after_eviction_is_turned_on(tmp_path):
    place = Place(tmp_path)
    (tmp_path / "family.py").write_text(FAMILY)
    with servers.redis() as server, callboard.connect(server.url) as queue:
        place.env["CALLBOARD_STORE"] = server.url
        with place.node(app="family"):
            parent = place.ok("push", "parent", "--arg", "gate=gate", "--app", "family").strip()
            evict(server)
            assert place.run("status", "--json").json["health"] == "critical"
            assert "noeviction" in place.run("push", "double", "--arg", "n=1", "--app", "family").err
            with closing(callboard.Client(server.url)) as operator:

                def is_refused() -> bool:
                    try:
                        operator.dispatcher.ask(PushJobs((job("by-command"),)))
                    except callboard.QueueError as error:
                        return "noeviction" in str(error)
                    return False

                eventually(is_refused, WAIT_S, "the node refuses to push for a program")
            (tmp_path / "gate").touch()
            assert (queue.result(parent, WAIT_S), queue.result("own", WAIT_S)) == ([1, 6], 4)
