"""The Redis store and its real server: restarts, other settings, refusals."""

from __future__ import annotations

import logging
import queue
import socket
import threading
from contextlib import ExitStack, closing
from itertools import product
from typing import TYPE_CHECKING
from urllib.parse import quote

import pytest
import rediskit
import servers
from kit import eventually
from rediskit import POOL, WAIT_S, client, job, opened
from servers.proxy import Proxy, through

from callboard.backends.cluster.redis import open_redis_cluster
from callboard.backends.store.redis import open_redis
from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient
from callboard.core.errors import (
    ClusterUnavailable,
    PushOutcomeUnknown,
    SchemaTooNew,
    SessionEnded,
    StoreError,
    StoreReset,
    StoreUnavailable,
)
from callboard.core.records import (
    Assignment,
    Held,
    JobState,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    TermClaim,
)

if TYPE_CHECKING:
    from servers import RedisServer

    from callboard.backends.store.redis import RedisStore

server = rediskit.server


def lead(store: RedisStore) -> tuple:
    """A term and a session."""
    return store.begin_term(TermClaim("c", "redis", 1, "boot")), store.open_session(NodeInfo("n", "boot"), 5.0, POOL)


@pytest.mark.slow
def test_a_store_that_a_newer_callboard_made_is_refused(server: RedisServer):
    with opened(server.url):
        pass
    with client(server) as admin:
        (key,) = [key for key in admin.keys("*") if key.endswith(b":store")]
        admin.hset(key, "schema", 9_999)
    with pytest.raises(SchemaTooNew, match="upgrade callboard"):
        open_redis(server.url)


# Restarts -------------------------------------------------------------------------------------------------------------


@pytest.mark.ci
def test_scripts_are_loaded_again_after_a_restart(server: RedisServer):
    with opened(server.url) as store:
        store.push([job("a")])
        server.stop()
        server.start()
        assert store.push([job("b")]).new == 1
        with client(server) as admin:
            admin.script_flush()
        assert store.push([job("c")]).new == 1
        assert store.counts(["q"])[0].ready == 3


def test_a_script_runs_although_the_server_forgets_it_before_each_command(server: RedisServer, monkeypatch):
    """As after two restarts in a row, or behind a proxy with several servers."""
    call = RedisClient.call

    def flush_and_call(*args, **options):
        admin.script_flush()
        return call(*args, **options)

    with opened(server.url) as store, client(server) as admin:
        monkeypatch.setattr(RedisClient, "call", flush_and_call)
        assert store.push([job("a")]).new == 1
        assert store.push([job("b"), job("c")]).new == 2
        assert store.counts(["q"])[0].ready == 3


def test_a_renewal_with_a_new_connection_and_an_unknown_script_takes_three_round_trips(server: RedisServer):
    """A lease of ten round trips leaves five for its renewal."""
    with (
        closing(Proxy(server.port)) as proxy,
        closing(open_redis_cluster(through(server.url, proxy.port))) as cluster,
        client(server) as admin,
    ):
        term = cluster.campaign("boot", 60.0)
        admin.script_flush()
        before = proxy.round_trips.total()
        assert cluster.renew(term, 60.0)
        assert proxy.round_trips.total() - before == 3


@pytest.mark.parametrize("login", ["", ":secret@"])
def test_a_silent_server_fails_the_connect_before_any_command_is_in_doubt(login):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = parse_address(f"redis://{login}127.0.0.1:{silent.getsockname()[1]}")
        with (
            closing(RedisClient(address, connect_s=0.1, answer_s=0.1, most=1)) as pool,
            pytest.raises(StoreUnavailable, match="can't be reached"),
        ):
            pool.connect()


@pytest.mark.ci
def test_acknowledged_jobs_survive_kill_9_and_the_store_continues(server: RedisServer):
    with opened(server.url) as store:
        epoch, session = lead(store)
        for number in range(50):
            store.push([job(f"j{number}")])
        store.assign(epoch, Plan((Assignment(session, "q", "q", 10),)), session)
        before = store.counts(), store.sessions(), store.fence()
        server.kill()
        with pytest.raises(StoreUnavailable):
            store.counts()
        server.start()
        assert (store.counts(), store.sessions(), store.fence()) == before


@pytest.mark.ci
def test_a_push_while_the_server_is_away_was_not_sent(server: RedisServer):
    with opened(server.url) as store:
        store.push([job("a")])
        server.kill()
        with pytest.raises(StoreUnavailable) as caught:
            store.push([job("b")])
        assert not isinstance(caught.value, PushOutcomeUnknown), "the idle connection was seen to be dead"
        server.start()
        assert store.job("b") is None


@pytest.mark.ci
def test_notifications_resume_after_a_restart_and_wake_all_listeners(server: RedisServer):
    with opened(server.url) as store, opened(server.url) as other:
        notified = threading.Semaphore(0)
        store.listen("leader", notified.release)
        other.notify("leader")
        assert notified.acquire(timeout=WAIT_S)
        server.kill()
        server.start()
        assert notified.acquire(timeout=WAIT_S), "the bells that rang meanwhile are lost: one is rung for them"
        other.notify("leader")
        assert notified.acquire(timeout=WAIT_S)


@pytest.mark.ci
def test_closed_subscription_leaves_no_channel_or_pending_reply(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        for n in range(20):
            store.listen(f"job-{n}", lambda: None).close()
        notified = threading.Semaphore(0)
        store.listen("leader", notified.release)
        eventually(lambda: len(admin.pubsub_channels()) == 2, WAIT_S, "the leader's and the bells' own are left")
        server.kill()
        server.start()
        assert notified.acquire(timeout=WAIT_S), "it is rung for what was missed"


def test_notification_payloads_arrive_whole_and_in_order_for_any_reader(server: RedisServer, monkeypatch):
    """redis-py reads what is long, and with it some of what follows; the socket itself is asked for the rest."""
    monkeypatch.setattr("callboard.backends.store.redis.notifier._QUIET_S", 3_600.0)  # nothing is found by a later poll
    with opened(server.url) as store, client(server) as admin:
        notifier, received = store._notifier, queue.SimpleQueue()
        store.listen("words", lambda: received.put(notifier.payload))
        for sizes in ([1], [5, 0, 5_000, 5_000, 7], [20_000, 1, 2], [3, 200_000, 0, 4]):
            words = [bytes([at]) * size for at, size in enumerate(sizes)]
            with admin.pipeline() as together:
                for payload in words:
                    together.publish(notifier._prefix + b"words", payload)
                together.execute()
            assert [received.get(timeout=WAIT_S) for _ in words] == words


def test_quiet_notification_connection_is_pinged(server: RedisServer, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.redis.notifier._QUIET_S", 0.05)
    with opened(server.url) as store, client(server) as admin:
        notified = threading.Semaphore(0)
        store.listen("leader", notified.release)
        admin.config_resetstat()
        eventually(lambda: admin.info("commandstats").get("cmdstat_ping", {}).get("calls", 0) > 2, WAIT_S, "PINGs")
        store.notify("leader")
        assert notified.acquire(timeout=WAIT_S)


# Another store, an older one ------------------------------------------------------------------------------------------


@pytest.mark.ci
@pytest.mark.parametrize("again", [False, True], ids=["emptied", "emptied and begun anew"])
def test_every_operation_detects_an_emptied_server(server: RedisServer, again: bool):  # noqa: FBT001 - a parameter
    with opened(server.url) as store:
        epoch, session = lead(store)
        with client(server) as admin:
            admin.flushall()
        with ExitStack() as others:
            if again:
                others.enter_context(opened(server.url)).push([job("new")])
            for operation in (
                lambda: store.push([job("a")]),
                lambda: store.survey(epoch, 10),
                store.counts,
                lambda: store.assign(epoch, Plan()),
                lambda: store.beat(session, POOL),
                lambda: store.begin_term(TermClaim("c", "redis", 2, "boot")),
                lambda: store.take(session, ["q"]),
                lambda: store.job("a"),
                store.store_now_ms,
            ):
                with pytest.raises(StoreReset, match="emptied"):
                    operation()
            if not again:
                with client(server) as admin:
                    assert admin.dbsize() == 0, "nothing was written into a store that is not ours"


def test_a_store_that_lost_writes_is_noticed_by_who_wrote_them(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        store.push([job("a")])
        old = {key: (admin.dump(key)) for key in admin.keys("*")}
        store.push([job("b")])
        for key, data in old.items():  # a replica that had not heard of "b" takes over
            admin.restore(key, 0, data, replace=True)
        with pytest.raises(StoreReset, match="lost writes"):
            store.push([job("c")])
        with opened(server.url) as fresh:
            assert fresh.push([job("c")]).new == 1
            for number in range(10):  # the writes of others take the count past the lost one
                fresh.push([job(f"later-{number}")])
            for operation in (lambda: store.push([job("d")]), store.counts):
                with pytest.raises(StoreReset, match="lost writes"):
                    operation()
            assert fresh.job("d") is None


def test_stores_in_two_databases_of_a_server_share_no_session_number(server: RedisServer):
    """It names the channel on which a node gets jobs, and all databases share the channels."""
    given = []
    for database in (0, 1, 15):
        with opened(f"{server.url.rpartition('/')[0]}/{database}") as store:
            given += [store.open_session(NodeInfo(f"n{n}", f"boot{n}"), 5.0, POOL) for n in range(20)]
    assert len(set(given)) == 60


def test_copies_of_a_store_in_other_databases_share_no_session_number(server: RedisServer):
    base = server.url.rpartition("/")[0]
    with opened(f"{base}/3") as original:
        given = [original.open_session(NodeInfo("n", "boot"), 5.0, POOL)]
    with client(server) as admin, admin.client() as source:
        source.select(3)
        for key, database in product(source.keys(), (0, 1, 4)):
            source.copy(key, key, destination_db=database)
    for database in (0, 1, 3, 4):
        with opened(f"{base}/{database}") as store:
            given += [store.open_session(NodeInfo(f"n{n}", f"boot{n}"), 5.0, POOL) for n in range(3)]
    assert len(set(given)) == 13


@pytest.mark.ci
def test_after_a_rewind_no_token_or_session_is_given_again(server: RedisServer):
    with opened(server.url) as paused, client(server) as admin:
        epoch = paused.begin_term(TermClaim("c", "redis", 1, "boot"))
        paused.push([job("a")])
        old = {key: admin.dump(key) for key in admin.keys("*")}
        mine = paused.open_session(NodeInfo("n", "boot"), 5.0, POOL)
        (taken,) = paused.assign(epoch, Plan((Assignment(mine, "q", "q", 1),)), mine).taken
        for key in admin.keys("*"):  # a replica that had not heard of the session takes over
            admin.delete(key)
        for key, data in old.items():
            admin.restore(key, 0, data)
        with opened(server.url) as other:
            eventually(lambda: other.store_now_ms() // 1000 > mine, WAIT_S, "time goes on")
            new = other.begin_term(TermClaim("c", "redis", 2, "boot-2"))
            session = other.open_session(NodeInfo("n2", "boot-2"), 5.0, POOL)
            (again,) = other.assign(new, Plan((Assignment(session, "q", "q", 1),)), session).taken
            assert (again.ref, again.id) == (taken.ref, taken.id)
            assert again.token > taken.token
            assert session > mine
            for number in range(10):
                other.push([job(f"later-{number}")])
            outcome = Outcome(Held(taken.ref, taken.id, taken.token), OutcomeKind.COMPLETED)
            assert paused.finish(mine, [outcome]).applied == 0, "the store is past what this client had seen"
            with pytest.raises(SessionEnded):
                paused.beat(mine, POOL)
            assert other.job("a").state is JobState.RUNNING


def test_an_emptied_cluster_is_noticed(server: RedisServer):
    cluster = open_redis_cluster(server.url)
    try:
        term = cluster.campaign("A", 30.0)
        with client(server) as admin:
            admin.flushall()
        for call in (lambda: cluster.renew(term, 30.0), lambda: cluster.campaign("A", 30.0), cluster.nodes):
            with pytest.raises(ClusterUnavailable, match="emptied"):
                call()
    finally:
        cluster.close()


def test_a_cluster_that_lost_its_last_writes_goes_on(server: RedisServer):
    with closing(open_redis_cluster(server.url)) as cluster, client(server) as admin:
        term = cluster.campaign("A", 30.0)
        old = {key: admin.dump(key) for key in admin.keys("*")}
        assert cluster.renew(term, 30.0)
        cluster.broadcast(b"lost")
        admin.flushall()
        for key, data in old.items():  # a replica takes over
            admin.restore(key, 0, data)
        assert cluster.renew(term, 30.0)
        assert cluster.leader() == term


# Settings of the server -----------------------------------------------------------------------------------------------


def test_a_server_that_may_evict_jobs_is_refused(server: RedisServer):
    with client(server) as admin:
        admin.config_set("maxmemory-policy", "allkeys-lru")
        with opened(server.url) as store:
            assert store.push([job("a")]).new == 1, "without a limit it evicts nothing"
        admin.config_set("maxmemory", "200mb")
        with pytest.raises(StoreError, match="noeviction"):
            open_redis(server.url)
        with pytest.raises(ClusterUnavailable, match="noeviction"):
            open_redis_cluster(server.url)
        admin.config_set("maxmemory-policy", "volatile-lru")  # as managed ones come
        with opened(server.url), closing(open_redis_cluster(server.url)) as cluster:
            term = cluster.campaign("A", 30.0)
            assert term is not None
            assert cluster.renew(term, 30.0)
            assert not [key for key in admin.scan_iter() if admin.ttl(key) >= 0], "it evicts what expires: nothing"
        admin.config_set("maxmemory-policy", "noeviction")
        with opened(server.url) as store:
            assert store.job("a") is not None


@pytest.mark.ci
def test_a_full_server_takes_no_push_says_so_and_works_off_what_it_has(server: RedisServer):
    with opened(server.url) as store, client(server) as admin, closing(open_redis_cluster(server.url)) as cluster:
        epoch, session = lead(store)
        term = cluster.campaign("boot", 30.0)
        store.push([job("a"), job("z")])
        admin.config_set("maxmemory", "1mb")
        with pytest.raises(StoreUnavailable, match="memory is full"):
            store.push([job("b"), job("c", unique="k")])
        (one, _) = store.assign(epoch, Plan((Assignment(session, "q", "q", 2),)), session).taken
        outcome = Outcome(Held(one.ref, one.id, one.token), OutcomeKind.COMPLETED)
        assert store.finish(session, [outcome]).applied == 1, "what is there is worked off"
        assert store.beat(session, POOL).waiting == 0
        assert cluster.renew(term, 30.0), "the leader goes on"
        cluster.register(NodeInfo("n", "boot"), 30.0)
        assert store.assign(epoch, Plan()).idle is True
        assert store.close_session(session).doubted == 1
        admin.config_set("maxmemory", "0")
        assert store.counts(["q"])[0].ready == 1
        assert store.push([job("b"), job("c", unique="k")]).new == 2


def test_server_that_syncs_each_second_is_reported(caplog: pytest.LogCaptureFixture):
    with caplog.at_level(logging.WARNING), servers.redis() as server, opened(server.url) as store:
        assert "appendfsync is everysec" in store.characteristics.durable
        assert "appendfsync is everysec" in caplog.text


def test_a_server_that_would_drop_scripts_writes_at_a_restart_is_refused():
    with servers.redis(default="-@all") as server, pytest.raises(StoreError, match="default user"):
        open_redis(server.url)


def test_a_replica_is_refused(server: RedisServer):
    with client(server) as admin:
        admin.replicaof("127.0.0.1", 1)
        with pytest.raises(StoreUnavailable, match="replica"):
            open_redis(server.url)


def test_a_server_that_became_a_replica_takes_no_push(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        admin.replicaof("127.0.0.1", 1)
        with pytest.raises(StoreUnavailable, match="replica"):
            store.push([job("a")])


# Ways in --------------------------------------------------------------------------------------------------------------


def test_a_unix_socket(server: RedisServer):
    at = f"redis+unix://{server.user}:{server.password}@{quote(str(server.socket))}?db=0"
    with opened(at) as store, opened(server.url) as other:
        assert store.push([job("a")]).new == 1
        assert other.job("a") is not None


def test_minimal_permissions_suffice_and_fewer_are_reported():
    rules = "~{callboard}:* &{callboard}:* -@all +@read +@write +@pubsub +@scripting +info +ping +time +select"
    with servers.redis(durable=True, limited=rules) as server:
        with opened(server.url_of("limited")) as store:
            epoch, session = lead(store)
            notified = threading.Event()
            store.listen(f"session-{session}", notified.set)
            store.push([job("a")])
            store.assign(epoch, Plan((Assignment(session, "q", "q", 1),)))
            assert notified.wait(WAIT_S)
            assert "unknown" in store.characteristics.durable, "it may not ask how the server syncs"
        with pytest.raises(StoreUnavailable, match="may not"):
            open_redis(f"{server.url_of('limited')}?name=another")


def test_wrong_password_is_reported_and_not_shown(server: RedisServer):
    url = server.url.replace(server.password, "canary-7319")
    with pytest.raises(StoreUnavailable, match="password") as caught:
        open_redis(url)
    assert "canary-7319" not in f"{caught.value!r} {caught.value} {caught.value.__cause__!r}"
