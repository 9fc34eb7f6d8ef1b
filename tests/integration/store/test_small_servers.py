"""Pools leave a small server's connections to the application, and keep their sizes on a large one."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import canaries
import pytest
from clikit import Place
from hostedkit import KINDS, hosted
from kit import eventually
from sqlitekit import job

import callboard
from callboard.backends.clock import SystemClock
from callboard.backends.interrupts import Loan
from callboard.config.stores import open_store
from callboard.core.records import JobState

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("kind", KINDS)]
WAIT_S = 60.0
APP = """
import callboard

@callboard.job(name="small_plan_work")
def work(n):
    return callboard.current_job().step("text", str, n)
"""


@callboard.job(name="small_plan_work")
def work(n):
    """Nodes have their own."""


def opened(url):
    return closing(open_store(url, SystemClock()))


@contextmanager
def lent(pool, count):
    borrow, give_back = (pool.borrow, pool.give_back) if hasattr(pool, "borrow") else (pool._borrow, pool._give_back)
    with ExitStack() as loans:
        for _ in range(count):
            loans.callback(give_back, loan := Loan(), sound=True)
            borrow(loan)
        yield


def test_a_pool_heeds_the_servers_limit_unless_its_address_has_one(kind):
    with hosted(kind, 24) as server:
        for option, sizes in {"": (2, 3), "1": (1, 3), "5": (5, 5), "50": (8, 8), "few": (2, 3)}.items():
            with opened(f"{server.url}?connection_limit={option}") as store:
                assert (store.pool.size, store.pool.size_max) == sizes
                assert store.push([job(f"a{option}")]).new == 1


def test_a_large_servers_pool_grows_fully_and_shrinks_without_a_call(kind, monkeypatch):
    monkeypatch.setattr("callboard.backends.store.pool.SCARCE_REST_S", 0.01)
    monkeypatch.setattr("callboard.backends.store.pool.REST_S", 0.05)
    with hosted(kind) as server, opened(server.url) as store:
        assert not store.pool.cap
        with lent(store.pool, 8):
            eventually(lambda: len(server.connections()) == 8, WAIT_S, "all are open")
        eventually(lambda: len(server.connections()) == 1, WAIT_S, "one is left")


def test_callers_share_the_open_connection_after_a_changed_password(kind):
    with hosted(kind) as server, opened(server.url) as store, ThreadPoolExecutor(3) as threads:
        with lent(store.pool, 1):
            server.password = canaries.made()
            server.set_password()
            pushes = [threads.submit(store.push, [job(name)]) for name in "abc"]
            eventually(lambda: store.pool._scarce_until_s > 0, WAIT_S, "a connect is refused")
        assert [one.result().new for one in pushes] == [1, 1, 1]


def test_a_deploy_fits_in_20_connections_beside_six_of_the_application(kind, tmp_path, record_property):
    (tmp_path / "small.py").write_text(APP)
    place = Place(tmp_path)
    with hosted(kind, 20) as server, ExitStack() as stack, ThreadPoolExecutor(12) as threads:
        for _ in range(6):
            stack.enter_context(closing(server.connect(server.url)))
        webs = [callboard.Queue(stack.enter_context(opened(server.url)), server.url) for _ in range(3)]
        nodes, ids, used = [], [], []

        def start_node():
            flags = "--queue", "default:2", "--lease-ttl", "5", "--session-ttl", "10"
            nodes.append(stack.enter_context(place.node(*flags, app="small", CALLBOARD_STORE=server.url)))

        def all_completed():
            used.append(len(server.connections()))
            return all(webs[0].store.job(one).state is JobState.COMPLETED for one in ids[-24:])

        def serve_requests():
            ids.extend(threads.map(lambda n: webs[n % 3].push(work.bind(n)), range(24)))
            eventually(all_completed, WAIT_S, "the jobs have run")

        for _ in range(4):
            start_node()
            serve_requests()
        assert len(webs[0].store.sessions()) == 4
        eventually(lambda: len(server.connections()) <= 6 + 12, WAIT_S, "two a node, one a program, and the leader's")
        server.connect(server.url).close()
        assert [node.stop() for node in nodes[:2]] == [0, 0]
        serve_requests()
        assert not [one for node in nodes for one in node.events if "job store" in str(one.get("error"))]
        record_property("figures", f"at most {max(used)} of 20 connections")
