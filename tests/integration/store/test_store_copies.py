"""A copy of a store beside its original: its sessions name the original's nodes, which hear nothing of it."""

from __future__ import annotations

import socket
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing

import pytest
import storecopies
from clikit import Place
from clusterobjects import named
from kit import eventually
from servers import shared
from sqlitekit import job

from callboard.backends.clock import SystemClock
from callboard.client import Client
from callboard.config.stores import open_store
from callboard.core.errors import Unavailable
from callboard.core.messages import AskStatus, PushJobs
from callboard.core.scheduling.cron_reads import read_schedules

pytestmark = pytest.mark.slow

STOCK = """
import callboard

@callboard.job(queue="stock")
def count(what: str):
    with open("ran.txt", "a") as file:
        file.write(what + "\\n")

@callboard.job(queue="reports", cron="* * * * *")
def report():
    pass

@callboard.job(queue="fresh")
def last():
    pass
"""
"""No node of the original serves these queues."""
CHAIN = """
import callboard, stock
callboard.driver().push(callboard.chain(stock.count.bind("first"), stock.count.bind("second")))
"""


@pytest.fixture(params=storecopies.KINDS)
def copied(request, tmp_path):
    """The original's place and node, and the copy's address; the copy was made while the node ran."""
    with ExitStack() as ending:
        kind = request.param(tmp_path, ending)
        place = Place(tmp_path)
        (tmp_path / "stock.py").write_text(STOCK)
        place.env["CALLBOARD_STORE"] = kind.url
        node = ending.enter_context(place.node("--node-id", "original", "--app", "stock"))
        node.wait_event("dispatcher.term_begun")
        ending.callback((tmp_path / "go").touch)
        _fill(place)
        kind.save()
        yield place, node, kind.url, ending.enter_context(kind.restored())


def _fill(place):
    """Fill a store with typical data: jobs that run, wait, are due soon, and wait for others."""
    place.push("wait_for", "--arg", f"path={place.folder}/go")
    eventually(lambda: place.run("status", "--json").json["running"], 30.0, "it runs")
    place.ok("push", "count", "--arg", "what=waits", "--app", "stock")
    place.ok("push", "count", "--arg", "what=later", "--in", "0.5", "--app", "stock")
    subprocess.run([sys.executable, "-c", CHAIN], cwd=place.folder, env=place.env, check=True)


def test_messages_for_a_copy_do_not_reach_the_original(copied):
    place, node, original, copy = copied
    pushed = place.ok("push", "send_email", "--arg", "to=x", "--app", "shop", CALLBOARD_STORE=copy).strip()
    with Client(copy) as client:
        assert client.store.job(pushed) is not None
        assert client.status().nodes == ()
        assert client.reachable() == client.live() == []
        (view,) = client.store.sessions()
        with pytest.raises(Unavailable, match="serves another store"):
            client.ask_node(view, AskStatus())
        with pytest.raises(Unavailable):
            client.dispatcher.ask(PushJobs((job("asked"),)), timeout=1)
        client.dispatcher.tell(PushJobs((job("told"),)))
        client.pause("emails")
    assert "original serves another store" in " ".join(place.ok("doctor", CALLBOARD_STORE=copy).split())
    with closing(open_store(original, SystemClock())) as store, Client(original) as client:
        assert [store.job(one) for one in (pushed, "asked", "told")] == [None] * 3
        assert [one.node for one in client.status().nodes if one.reachable] == ["original"]
        client.pause("later")
        given = node.wait_event("order.given")
        assert (given["command"], given["queue"]) == ("SetPaused", "later"), "the copy's order left no event here"


def test_nothing_of_a_copy_runs_before_it_is_resumed(copied):
    """Jobs that waited, were due later, ran in the original, or wait for others; and its cron entries."""
    place, _node, _original, copy = copied
    place.env["CALLBOARD_STORE"] = copy
    paused = place.run("pause", "--all", "--json").json["paused"]
    assert paused["queues"] == ["default", "reports", "stock"]
    assert len(paused["schedules"]) == 1
    with place.node("--node-id", "copy", "--app", "stock", "--queue", "stock,default,reports,fresh:4") as node:
        node.wait_event("dispatcher.term_begun")
        place.ok("push", "last", "--app", "stock")
        with Client(copy) as client:

            def completed(queue):
                return client.store.counts([queue])[0].completed

            eventually(lambda: completed("fresh") == 1, 30.0, "what is pushed into a queue that the copy did not have")
            eventually(lambda: client.store.counts(["default"])[0].ready == 1, 30.0, "what ran in the original is back")
            eventually(lambda: client.store.counts(["stock"])[0].ready == 3, 30.0, "what was due later is ready")
            assert [row.paused for row in read_schedules(client.store)] == [True], "the app has written its entry again"
            ran = place.folder / "ran.txt"
            assert not ran.exists()
            place.ok("resume", "stock")
            eventually(lambda: ran.exists() and ran.read_text().count("\n") == 4, 30.0, "all of that queue ran")
            (place.folder / "go").touch()
            resumed = place.run("resume", "--all", "--json").json["resumed"]
            assert resumed == {"queues": ["default", "reports"], "schedules": paused["schedules"]}
            assert [row.paused for row in read_schedules(client.store)] == [False]


def test_through_a_cluster_backend_that_both_name_a_copy_reaches_no_node_either(tmp_path, monkeypatch):
    cluster = named(shared.url("redis"))
    place = Place(tmp_path)
    original, copy = f"sqlite:///{tmp_path}/callboard.db", f"sqlite:///{tmp_path}/copy.db"
    with place.node("--node-id", "original", CALLBOARD_CLUSTER=cluster) as node:
        node.wait_event("dispatcher.term_begun")
        node.wait_event("cluster.listening")
        with closing(sqlite3.connect(tmp_path / "callboard.db")) as connection:
            connection.execute(f"VACUUM INTO '{tmp_path}/copy.db'")
        monkeypatch.setattr(socket, "gethostname", lambda: "another-machine")
        with Client(original, cluster) as client:
            assert [one.reachable for one in client.status().nodes] == [True]
        with Client(copy, cluster) as client:
            assert [one.reachable for one in client.status().nodes] == [False]
            with pytest.raises(Unavailable):
                client.dispatcher.ask(PushJobs((job("asked"),)), timeout=1)
            client.pause("emails")
        with Client(original, cluster) as client:
            assert client.store.job("asked") is None
            client.pause("later")
        given = node.wait_event("order.given")
        assert (given["command"], given["queue"]) == ("SetPaused", "later")
