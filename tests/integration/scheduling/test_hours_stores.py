"""Opening hours on each store: a node keeps them, and its leader rests meanwhile."""

from __future__ import annotations

from collections import Counter
from contextlib import closing, contextmanager
from uuid import uuid4

import pytest
from clikit import Place
from kit import eventually, hours_from
from servers import shared

import callboard
from callboard.backends.clock import SystemClock
from callboard.config.settings import NodeSettings
from callboard.config.stores import migrate_store, open_cluster, open_store
from callboard.core.records import JobState, NewJob, NodeInfo, PoolReport, QueueShare
from callboard.core.scheduling.opening_hours import HOURS, parse, set_hours
from callboard.runtime.node import Node

pytestmark = pytest.mark.slow

SERVED = ["sqlite", "redis", "postgresql", "mariadb"]
DAY_MS = 86_400_000
APP = """
import callboard

@callboard.job
def night_shift():
    return "done"
"""


@contextmanager
def address(kind, folder):
    if kind in {"postgresql", "mariadb"}:
        with shared.database(kind, migrate_store) as url:
            yield url
    elif kind == "redis":
        yield f"{shared.url('redis')}?name=test-{uuid4().hex}"
    else:
        yield f"memory://{uuid4().hex}" if kind == "memory" else f"sqlite:///{folder}/jobs.db"


@pytest.mark.parametrize("kind", SERVED)
def test_a_node_starts_jobs_only_within_the_hours_and_so_does_the_next_leader(kind, tmp_path):
    place = Place(tmp_path)
    (tmp_path / "shift.py").write_text(APP)
    flags = ("--queue", "night,day:2", "--executor", "thread", "--lease-ttl", "10", "--session-ttl", "10")
    with address(kind, tmp_path) as url, callboard.Client(url) as client, closing(client.queue):

        def push(queue, **options):
            return client.push_named("night_shift", {}, queue=queue, **options)

        def runs(job_id):
            return client.queue.result(job_id, timeout=30) == "done"

        with place.node(*flags, app="shift", CALLBOARD_STORE=url) as node:
            node.wait_event("dispatcher.term_begun")
            assert runs(push("night"))  # the leader rests, and has left an order for the queue
            client.limit_hours("night", hours_from(2, 3))
            waiting = [push("night"), push("night", limit="one")]
            assert runs(push("day", limit="one")), "a job of a closed queue holds no key"
            node.wait_event("dispatcher.queue_closed", queue="night")
        with place.node(*flags, app="shift", CALLBOARD_STORE=url) as node:
            node.wait_event("dispatcher.queue_closed", queue="night")
            assert runs(push("day"))
            assert [client.store.job(job_id).token for job_id in waiting] == [None, None]
            client.limit_hours("night", hours_from(-1, 1))
            assert all(map(runs, waiting))
            node.wait_event("dispatcher.queue_opened", queue="night")


class Shifted:
    """A store whose acts are counted, and whose time of day the test sets, as far as opening hours go."""

    def __init__(self, store):
        self.inner, self.calls, self.shift_ms, self.dispatch_rules = store, Counter(), 0, ()

    def __getattr__(self, name):
        self.calls[name] += 1
        return getattr(self.inner, name)

    def assign(self, epoch, plan, take_for=None):
        self.calls["assign"] += 1
        self.dispatch_rules = plan.dispatch_rules
        return self.inner.assign(epoch, plan, take_for)

    def read_entries(self, asks, *args, **more):
        found = self.inner.read_entries(asks, *args, **more)
        return found._replace(now_ms=found.now_ms + self.shift_ms) if asks and asks[0].kind == HOURS else found

    def set_time(self, of_day_ms):
        self.shift_ms = (of_day_ms - self.inner.store_now_ms()) % DAY_MS
        self.inner.notify(HOURS)


@pytest.fixture(params=["memory", *SERVED])
def led(request, tmp_path):
    """The store of a leader, and its events. Another node has room for both queues; `night` is open from 1 to 2."""
    with address(request.param, tmp_path) as url:
        clock, other, events = SystemClock(), NodeInfo("other", "boot"), []
        store, cluster = Shifted(open_store(url, clock)), open_cluster(url, clock)
        cluster.register(other, 600.0)
        store.open_session(other, 600.0, (PoolReport("p", (QueueShare("night"), QueueShare("day")), 10, 10),))
        store.set_time(0)
        set_hours(store, "night", parse("1-2"))
        node = Node(
            NodeSettings(app=(), store=url, pools=(), log_style="off"), store=store, cluster=cluster, clock=clock
        )
        node.log.follow(lambda line: events.append(line["event"]))
        node.start()
        yield store, events
        node.stop(0.0)
        assert node.wait(20.0) == 0
        store.inner.close()
        cluster.close()


def test_the_leader_rests_until_the_stores_clock_opens_the_queue_and_stops_when_it_closes(led):
    store, events = led

    def given(job_id):
        return eventually(lambda: store.job(job_id).state is JobState.ASSIGNED, 20.0, f"{job_id} is given out")

    def polls(count):
        until = store.calls["poll"] + count
        eventually(lambda: store.calls["poll"] >= until, 20.0, "the leader looks")

    store.push([NewJob("early", "work", "night", b""), NewJob("plain", "work", "day", b"")])
    given("plain")
    polls(2)
    assigns = store.calls["assign"]
    polls(3)
    assert store.calls["assign"] <= assigns + 1
    assert store.job("early").state is JobState.READY
    store.set_time(3_600_000 - 1_000)
    given("early")
    polls(2)
    ordered = {order.queue for order in store.dispatch_rules} - {"default"}
    assert ordered == {"day"}
    store.set_time(2 * 3_600_000 - 500)
    eventually(lambda: events.count("dispatcher.queue_closed") == 2, 20.0, "it closes")
    store.push([NewJob("late", "work", "night", b"")])
    store.push([NewJob("other", "work", "day", b"")])
    given("other")
    assert store.job("late").state is JobState.READY
