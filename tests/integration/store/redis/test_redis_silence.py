"""The Redis store and its real server: silence, cut connections, forks."""

from __future__ import annotations

import os
import threading
from contextlib import ExitStack, closing
from typing import TYPE_CHECKING

import pytest
import rediskit
from kit import eventually
from rediskit import POOL, SOON, WAIT_S, client, job, opened

from callboard.backends.interrupts import Loan
from callboard.backends.store.redis import RedisStoreOptions
from callboard.backends.store.redis.address import parse_address
from callboard.backends.store.redis.client import RedisClient, pack
from callboard.core.errors import (
    PushOutcomeUnknown,
    StoreUnavailable,
    WriteOutcomeUnknown,
)
from callboard.core.records import (
    JobState,
    NodeInfo,
)

if TYPE_CHECKING:
    from servers import RedisServer


server = rediskit.server


@pytest.mark.slow
def test_a_server_that_stands_still_is_unavailable_in_time_and_a_push_says_that_it_does_not_know(server: RedisServer):
    with opened(server.url, SOON) as store:
        session = store.open_session(NodeInfo("n", "boot"), 5.0, POOL)
        server.pause()
        try:
            with pytest.raises(PushOutcomeUnknown) as caught:
                store.push([job("a"), job("b")])
            for operation in (store.counts, lambda: store.beat(session, POOL)):
                with pytest.raises(StoreUnavailable):
                    operation()
        finally:
            server.resume()
        assert caught.value.job_ids == ("a", "b")
        assert store.push([job("a"), job("b")]).ids == ("a", "b")
        assert store.counts(["q"])[0].ready == 2, "pushed again under the same ids: no duplicate"


@pytest.mark.ci
def test_a_connection_killed_in_the_middle_of_a_push(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        admin.client_pause(int(WAIT_S * 1000), all=False)  # writing scripts wait
        errors: list[Exception] = []

        def push() -> None:
            try:
                store.push([job("a")])
            except PushOutcomeUnknown as error:
                errors.append(error)

        pushing = threading.Thread(target=push)
        pushing.start()
        eventually(lambda: any("b" in one["flags"] for one in admin.client_list()), WAIT_S, "the push waits")
        admin.client_kill_filter(_type="normal", skipme=True)
        pushing.join(WAIT_S)
        admin.client_unpause()
        assert [error.job_id for error in errors] == ["a"]
        assert store.push([job("a")]).ids == ("a",)
        assert store.counts(["q"])[0].ready == 1


def test_a_heartbeat_goes_on_while_every_other_connection_is_busy(server: RedisServer):
    few = RedisStoreOptions(answer_s=0.3, connections_max=2)
    with opened(server.url, few) as store, ExitStack() as held:
        session = store.open_session(NodeInfo("n", "boot"), 5.0, POOL)
        for _ in range(2):
            store._client._borrow(loan := Loan())
            held.callback(store._client._give_back, loan, sound=True)
        with pytest.raises(StoreUnavailable, match="in use"):
            store.counts()
        store.beat(session, POOL)


def test_a_heartbeat_keeps_its_timeout_on_a_small_pool(server: RedisServer):
    """The usual timeout is as long as a session's TTL, so one silent connection would end the session."""
    options = RedisStoreOptions(answer_s=3_600, beat_s=0.05)
    with opened(f"{server.url}?connection_limit=1", options) as store, client(server) as admin:
        session = store.open_session(NodeInfo("n", "boot"), 5.0, POOL)
        admin.client_pause(int(WAIT_S * 1000), all=False)
        with pytest.raises(WriteOutcomeUnknown, match="no answer came"):
            store.beat(session, POOL)
        admin.client_unpause()


@pytest.mark.ci
def test_connections_are_bounded(server: RedisServer):
    with opened(server.url, RedisStoreOptions(connections_max=3)) as store, client(server) as admin:
        threads = [threading.Thread(target=store.push, args=([job(f"{n}-{k}") for k in range(20)],)) for n in range(20)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(WAIT_S)
        assert store.counts(["q"])[0].ready == 400
        assert len(admin.client_list()) <= 3 + 1


def test_notifications_resume_after_any_refused_connection(server: RedisServer):
    with opened(server.url) as store, client(server) as admin:
        notified = threading.Semaphore(0)
        store.listen("leader", notified.release)
        where = store._client.address.arguments
        before, where["db"] = where["db"], 10**6
        admin.config_resetstat()
        admin.client_kill_filter(_type="pubsub")
        eventually(lambda: "errorstat_ERR" in admin.info("errorstats"), WAIT_S, "there is no such database")
        where["db"] = before
        assert notified.acquire(timeout=WAIT_S), "it was deaf for a moment: what rang meanwhile counts as rung"


@pytest.mark.ci
def test_a_forked_child_has_connections_of_its_own(server: RedisServer):
    with opened(server.url) as store:
        store.push([job("parent")])
        store.listen("leader", lambda: None)
        child = os.fork()
        if child == 0:  # nothing of pytest may run in the child
            code = 1
            try:
                notified = threading.Event()
                store.listen("leader", notified.set)
                store.notify("leader")
                code = 0 if store.push([job("child")]).new == 1 and notified.wait(WAIT_S) else 2
            finally:
                os._exit(code)
        for number in range(50):
            store.push([job(f"p{number}")])
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert store.counts(["q"])[0].ready == 52
        assert store.job("child").state is JobState.READY


def test_a_call_can_have_a_timeout_of_its_own(server: RedisServer):
    """`make lowest` runs this with a redis-py whose read_response takes none."""
    with closing(RedisClient(parse_address(server.url), connect_s=WAIT_S, answer_s=3_600, most=1)) as redis:
        with pytest.raises(WriteOutcomeUnknown, match="no answer came"):
            redis.call(pack(b"BLPOP", b"nothing", b"0"), 0.01)
        assert redis.call(pack(b"ECHO", b"next"), WAIT_S) == b"next"
