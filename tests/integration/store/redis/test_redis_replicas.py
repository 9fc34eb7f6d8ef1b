"""A push waits for a Redis's replicas, but not for one that is lost or stalled."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import servers
from kit import eventually
from rediskit import WAIT_S, client, job, opened
from servers.redisgroups import Replicated

from callboard.backends.store.redis import RedisStoreOptions, replicas, server_check
from callboard.core.errors import StoreError
from callboard.core.kv.values import Change, Put
from callboard.core.monitoring.store_health import read_health
from callboard.core.records import JobState

pytestmark = pytest.mark.slow
PROGRAM = RedisStoreOptions(goes_on=True, on_loss="pushes")
WRITES = {
    "single": lambda store: store.push([job("a")]),
    "several": lambda store: store.push([job("b"), job("c", unique="k")]),
    "in turn": lambda store: list(store.push_in_turn([[job("d")]])),
    "with entries": lambda store: store.apply_changes([Change(jobs=[job("e")])], durable=True),
    "entry": lambda store: store.apply_changes([Change([Put("limit", "k", b"")])], durable=True),
}


def waits(server) -> int:
    with client(server) as admin:
        return admin.info("commandstats").get("cmdstat_wait", {"calls": 0})["calls"]


def follow(group) -> None:
    """Wait until the replica reports to the primary."""

    def follows() -> bool:
        with client(group.servers[0]) as admin:
            replica = admin.info("replication").get("slave0", {})
        return replica.get("state") == "online" and replica["lag"] == 0 and replica["offset"] > 0

    group.ask(group.servers[0], "SET", "probe", "")
    eventually(follows, WAIT_S, "the replica follows")


def test_a_write_returns_only_when_the_replica_has_it(monkeypatch):
    monkeypatch.setattr(replicas, "WAIT_S", WAIT_S)
    monkeypatch.setattr(server_check, "CHECK_S", 3_600.0)
    with Replicated() as group, ThreadPoolExecutor(1) as threads:
        primary, replica = group.servers
        follow(group)
        with opened(primary.url, PROGRAM) as store, client(primary) as admin:
            for name, write in WRITES.items():
                write(store)  # loads its script
                admin.flushall()
                store._store_id = store._open()
                replica.pause()
                written = threads.submit(write, store)
                eventually(lambda: admin.info("clients")["blocked_clients"], WAIT_S, f"{name} waits")
                assert not written.done()
                replica.resume()
                written.result(WAIT_S)
            before = waits(primary)
            store.apply_changes([Change([Put("limit", "hint", b"")])])
            assert waits(primary) == before, "what need not be durable does not wait"


def test_a_stalled_replica_delays_one_push_and_is_awaited_again_when_it_follows(monkeypatch, caplog):
    with Replicated() as group:
        primary, replica = group.servers
        follow(group)
        monkeypatch.setattr(server_check, "CHECK_S", 3_600.0)
        with opened(primary.url, PROGRAM) as store:
            store.push([job("first")])
            store.push([job("second")])
            before = waits(primary)
            replica.pause()
            assert [store.push([job(f"stalled-{n}")]).new for n in range(20)] == [1] * 20
            assert waits(primary) == before + 1
            assert "did not confirm" in caplog.text
            eventually(
                lambda: store.server_load() and not store._check.state.current_replicas, WAIT_S, "its lag is seen"
            )
            store.push([job("still stalled")])
            assert waits(primary) == before + 1
            replica.resume()
            follow(group)
            store.server_load()
            store.push([job("after")])
            assert waits(primary) == before + 2


@pytest.mark.parametrize("survivor", ["primary", "replica"])
def test_a_server_without_a_log_goes_on_alone_after_a_failover_but_not_for_ever(survivor):
    with Replicated(appendonly=False) as group:
        primary, replica = group.servers
        follow(group)
        with opened(primary.url) as store:
            store.push([job("before")])
            assert not list(read_health(store).warnings())
        left, lost = (primary, replica) if survivor == "primary" else (replica, primary)
        lost.kill()
        group.ask(left, "REPLICAOF", "NO", "ONE")
        with opened(left.url) as node, opened(left.url, PROGRAM) as program:
            assert program.push([job("after")]).new == 1
            assert {one.id for one in node.jobs(JobState.READY, None, 10)} == {"before", "after"}
            assert [(one.kind, one.status) for one in read_health(node).warnings()] == [("durability", "warning")]
            group.ask(left, "CONFIG", "SET", "repl-backlog-ttl", 1)
            eventually(lambda: program.server_load().loss, WAIT_S, "the server forgets its replica")
            with pytest.raises(StoreError, match="neither appendonly nor a replica"):
                program.push([job("late")])


def test_a_user_who_may_not_wait_can_push(caplog):
    with Replicated() as group:
        primary = group.servers[0]
        follow(group)
        group.ask(primary, "ACL", "SETUSER", primary.user, "-wait")
        with opened(primary.url, PROGRAM) as store:
            assert [store.push([job(name)]).new for name in "abc"] == [1, 1, 1]
    assert caplog.text.count("+wait") == 1


def test_a_planned_failover_loses_no_acknowledged_push():
    """The old primary takes writes until well after its replica was promoted."""
    with (
        servers.redis_watched() as group,
        redis.Redis(host="127.0.0.1", port=group.sentinel.port, protocol=2) as sentinel,
        ThreadPoolExecutor(2) as threads,
    ):
        sentinel.sentinel_set("jobs", "down-after-milliseconds", 60_000)
        sentinel.sentinel_set("jobs", "failover-timeout", 60_000)
        follow(group)
        acknowledged: list[str] = []
        stopping = threading.Event()

        def push(name: str, size: int) -> None:
            with opened(group.url, PROGRAM) as store:
                while not stopping.wait(0.002):
                    jobs = [job(f"{name}.{len(acknowledged)}.{at}.x") for at in range(size)]
                    acknowledged.extend(store.push(jobs).ids)

        def fails_over() -> bool:
            try:
                sentinel.execute_command("SENTINEL", "FAILOVER", "jobs")
            except redis.ResponseError:  # it has yet to see the replica in good order
                return False
            return True

        pushers = [threads.submit(push, name, size) for name, size in (("single", 1), ("several", 2))]
        try:
            eventually(lambda: len(acknowledged) > 20, WAIT_S, "pushes run")
            eventually(fails_over, WAIT_S, "the failover begins")
            new = group.servers[1]
            eventually(lambda: sentinel.sentinel_master("jobs")["port"] == new.port, WAIT_S, "it ends")
            enough = len(acknowledged) + 20
            eventually(lambda: len(acknowledged) > enough or any(one.done() for one in pushers), WAIT_S, "pushes go on")
        finally:
            stopping.set()
        for pusher in pushers:
            pusher.result(WAIT_S)
        with opened(new.url) as store:
            assert [job_id for job_id in acknowledged if store.job(job_id) is None] == []
