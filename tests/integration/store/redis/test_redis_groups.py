"""Redis with Sentinel, several servers in an address, and Redis Cluster: real ones, which fail over and move keys."""

from __future__ import annotations

import socket
import threading
from contextlib import closing

import pytest
import redis
import servers
from kit import eventually
from rediskit import SOON, WAIT_S, job, opened

from callboard.backends.cluster.redis import open_redis_cluster
from callboard.backends.interrupts import Loan
from callboard.backends.store.redis import failover
from callboard.core.errors import ClusterUnavailable, StoreReset, StoreUnavailable
from callboard.core.records import JobState


def pushes(store, job_id: str) -> bool:
    try:
        store.push([job(job_id)])
    except StoreUnavailable, StoreReset:
        return False
    return True


def campaigns(cluster) -> bool:
    try:
        return cluster.campaign("A", 30.0) is not None or cluster.leader() is not None
    except ClusterUnavailable:
        return False


@pytest.mark.slow
@pytest.mark.parametrize("way", ["url", "direct_url"])
def test_after_a_failover_the_new_primary_is_found(way: str):
    with (
        servers.redis_watched() as group,
        opened(getattr(group, way)) as store,
        closing(open_redis_cluster(getattr(group, way))) as cluster,
    ):
        assert campaigns(cluster)
        notified = threading.Event()
        store.listen("leader", notified.set)
        store.push([job("before")])
        eventually(lambda: group.ask(group.servers[0], "WAIT", 1, 1_000) == 1, WAIT_S, "the replica has it")
        group.servers[0].kill()
        eventually(lambda: pushes(store, "after"), WAIT_S, "a push is taken")
        assert store.job("before").state is JobState.READY
        eventually(lambda: campaigns(cluster), WAIT_S, "the cluster answers")
        notified.clear()
        with opened(getattr(group, way)) as other:
            eventually(lambda: other.notify("leader") or notified.wait(0.5), WAIT_S, "bells are heard")


@pytest.mark.slow
def test_a_primary_that_became_a_replica_is_asked_once_more_and_no_more():
    """As an administrator changes them: it lives, and so do all connections to it."""
    with servers.redis_watched() as group, opened(group.direct_url) as store:
        loans = [Loan() for _ in range(3)]
        for loan in loans:
            store._client._borrow(loan)
        for loan in loans:
            store._client._give_back(loan, sound=True)
        store.push([job("before")])
        old, new = group.servers
        eventually(lambda: group.ask(old, "WAIT", 1, 1_000) == 1, WAIT_S, "the replica has it")
        group.sentinel.kill()  # it would mend what it takes for a mistake
        group.ask(new, "REPLICAOF", "NO", "ONE")
        group.ask(old, "CONFIG", "SET", "masteruser", new.user, "masterauth", new.password)
        group.ask(old, "REPLICAOF", "127.0.0.1", new.port)
        assert [pushes(store, f"after-{number}") for number in range(4)] == [False, True, True, True]
        assert store.job("before").state is JobState.READY


@pytest.mark.slow
def test_a_deposed_primary_that_still_takes_writes_is_left(monkeypatch):
    monkeypatch.setattr(failover, "TRUST_S", 0.0)
    monkeypatch.setattr(failover, "_ANSWER_S", WAIT_S)
    with (
        servers.redis_watched() as group,
        opened(group.url) as store,
        redis.Redis(host="127.0.0.1", port=group.sentinel.port, protocol=2) as sentinel,
    ):
        old, new = group.servers
        sentinel.sentinel_set("jobs", "down-after-milliseconds", 60_000)
        store.listen("leader", lambda: None)
        store.push([job("before")])
        eventually(lambda: group.ask(old, "WAIT", 1, 1_000) == 1, WAIT_S, "the replica has it")
        sentinel.sentinel_remove("jobs")  # unlike SENTINEL FAILOVER, this never disconnects the old one's clients
        group.ask(new, "REPLICAOF", "NO", "ONE")
        sentinel.sentinel_monitor("jobs", "127.0.0.1", new.port, 1)
        store.push([job("after")])
        eventually(lambda: group.ask(new, "PUBSUB", "CHANNELS", "*leader"), WAIT_S, "the listener has followed")
        with opened(group.url) as fresh:
            assert {one.id for one in fresh.jobs(JobState.READY, None, 10)} == {"before", "after"}


@pytest.mark.slow
def test_the_primary_is_used_while_no_sentinel_answers(monkeypatch, caplog):
    monkeypatch.setattr(failover, "TRUST_S", 0.0)
    with servers.redis_watched() as group, opened(group.url) as store:
        group.sentinel.kill()
        assert all(pushes(store, name) for name in "abc")
    assert "no Sentinel answers" in caplog.text


@pytest.mark.slow
def test_a_silent_sentinel_is_asked_only_briefly(monkeypatch):
    timeouts_s, primaries = [], failover.PrimaryFinder._primaries
    monkeypatch.setattr(
        failover.PrimaryFinder,
        "_primaries",
        lambda finder, timeout_s: timeouts_s.append(timeout_s) or primaries(finder, timeout_s),
    )
    monkeypatch.setattr(failover, "_ANSWER_S", 2.0)  # for the other one, on a busy machine
    with servers.redis_watched() as group, socket.create_server(("127.0.0.1", 0)) as silent:
        login, _, sentinel = group.url.rpartition("@")
        with opened(f"{login}@127.0.0.1:{silent.getsockname()[1]},{sentinel}") as store:
            assert pushes(store, "a")
    assert timeouts_s
    assert None not in timeouts_s


def test_a_cluster_sends_us_to_who_has_the_data():
    with servers.redis_cluster() as group, opened(group.url) as store:
        assert store.push([job("a")]).new == 1
        assert group.ask(group.servers[0], "DBSIZE") > 0
        assert group.ask(group.servers[1], "DBSIZE") == 0


@pytest.mark.ci
def test_while_a_cluster_moves_the_data_nothing_is_written_and_then_all_goes_on():
    with servers.redis_cluster() as group, opened(group.url) as store:
        store.push([job(f"before-{number}") for number in range(20)])
        pushed: list[int] = []
        pusher = threading.Thread(target=lambda: pushed.append(store.push([job("meanwhile")]).new))

        def begin() -> None:
            pusher.start()
            pusher.join(0.5)
            assert not pushed, "half of the data are here, half are there"

        group.move("callboard", begin)
        pusher.join(WAIT_S)
        assert pushed == [1]
        assert len(store.jobs(JobState.READY, None, 100)) == 21
        assert group.ask(group.servers[0], "DBSIZE") == 0


@pytest.mark.ci
def test_a_move_that_takes_long_is_named():
    with servers.redis_cluster() as group, opened(group.url, SOON) as store:
        store.push([job("a")])

        def push() -> None:
            with pytest.raises(StoreUnavailable, match="moving the data"):
                store.push([job("b")])

        group.move("callboard", push)
        assert store.push([job("b")]).new == 1
