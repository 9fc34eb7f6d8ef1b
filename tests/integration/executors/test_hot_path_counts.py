"""Store calls and actor messages per 1,000 no-op jobs, counted so that no clock decides.

What is done once a job shows here as thousands. The bounds leave room for a machine that is busy: batches are what has
gathered, so they are smaller where the node is often interrupted.
"""

from __future__ import annotations

import threading
from collections import Counter
from contextlib import nullcontext
from uuid import uuid4

import executor_app
import pytest
from kit import eventually
from servers import shared

import callboard
from callboard.actors.framework.base import DISPATCHER
from callboard.backends.clock import SystemClock
from callboard.config.settings import NodeSettings
from callboard.config.stores import open_cluster, open_store
from callboard.core.config import PoolConfig
from callboard.core.messages import AskStatus, Notified
from callboard.core.records import QueueShare
from callboard.core.scheduling.cron_format import CRON
from callboard.runtime.node import Node

JOBS = 2_000
CALLS_MAX = 80
"""Store calls for each 1,000 jobs of a drain: 9 to 15 were seen on a machine with thrice its load."""
MESSAGES_MAX = 120
"""Messages: 15 to 25 were seen."""
DOZES = 600
DOZE_CALLS_MAX = 0.9
"""Store calls for each job of 10 ms, ten at a time: 0.4 were seen, and 1.3 where each outcome is reported at once."""
SINGLE_JOBS = 6
SINGLE_MESSAGES_MAX = 8
"""The notification, Taken, EndsReady and Freed; an actor's own timers are not counted."""


class Counted:
    """A store whose calls are counted by name."""

    def __init__(self, store):
        self.inner = store
        self.calls = Counter()
        self.lock = threading.Lock()

    def __getattr__(self, name):
        found = getattr(self.inner, name)
        if not callable(found) or name in {"notifications_reliable", "arrivals"}:  # which ask no server
            return found

        def call(*args, **kwargs):
            with self.lock:
                self.calls[name] += 1
                if name == "read_entries" and any(ask.kind == CRON for ask in args[0]):
                    self.calls["schedules"] += 1
            return found(*args, **kwargs)

        return call


def address(kind, folder):
    if kind == "memory":
        return f"memory://{uuid4().hex}"
    return f"sqlite:///{folder}/jobs.db" if kind == "sqlite" else f"{shared.url('redis')}?name=test-{uuid4().hex}"


class Place:
    """A node on threads of this process, with its store and its actors' messages counted."""

    def __init__(self, url, queues=("default",)):
        clock = SystemClock()
        self.queue = callboard.connect(url, max_jobs=10 * JOBS) if url.startswith("memory") else callboard.connect(url)
        memory = url.startswith("memory")
        self.store = Counted(self.queue.store if memory else open_store(url, clock))
        self.cluster = open_cluster(url, clock)
        self.node = Node(
            NodeSettings(
                app=("executor_app",),
                store=url,
                executor="thread",
                log_style="off",
                pools=(PoolConfig(tuple(map(QueueShare, queues)), 10),),
            ),
            store=self.store,
            cluster=self.cluster,
            clock=clock,
        )
        self.node.start()
        self.messages = Counter()
        directory = self.node.parts.directory
        tell = directory.tell

        def counted(name, message):
            self.messages[type(message).__name__] += 1
            return tell(name, message)

        directory.tell = counted

    def completed(self):
        return self.queue.stats().completed_jobs

    def drain(self, jobs, job=executor_app.nothing, *arguments):
        """Push so many while the queue is paused, and wait until all are done; store calls and messages meanwhile."""
        goal = self.completed() + jobs
        self.queue.store.set_paused("default", paused=True)
        self.queue.push_many(job.bind(*arguments) for _ in range(jobs))
        self.store.calls.clear()
        self.messages.clear()
        self.queue.store.set_paused("default", paused=False)
        eventually(lambda: self.completed() >= goal, 30.0, f"{jobs} jobs completed")
        return self.store.calls, self.messages

    def single_job(self):
        """Push one job to an idle node, and wait until the leader waits again."""
        goal = self.completed() + 1
        self.store.calls.clear()
        self.messages.clear()
        self.queue.push(executor_app.nothing.bind())
        eventually(lambda: self.completed() >= goal and self.messages["Freed"], 10.0, "the job completed")
        ended = self.node.parts.directory.ref(DISPATCHER).ask(AskStatus(), timeout=10.0)  # after its effects
        assert ended.leading
        return dict(self.store.calls), dict(self.messages)

    def close(self):
        self.node.stop(0.0)
        assert self.node.wait(20.0) == 0
        self.store.inner.close()
        self.cluster.close()
        self.queue.close()


def as_it_is(_url):
    """An empty database."""


def database(kind, tmp_path_factory):
    """An empty store."""
    return (
        shared.database(kind, as_it_is)
        if kind in {"postgresql", "mariadb"}
        else nullcontext(address(kind, tmp_path_factory.mktemp("counted")))
    )


@pytest.fixture(params=["memory", "sqlite", "redis", "postgresql", "mariadb"], scope="module")
def place(request, tmp_path_factory):
    with database(request.param, tmp_path_factory) as url:
        made = Place(url)
        yield made
        made.close()


@pytest.mark.slow
def test_drain_stays_within_its_call_budget(place):
    place.drain(500)  # how long its jobs take is known from now on
    calls, messages = place.drain(JOBS)
    assert sum(calls.values()) <= CALLS_MAX * JOBS / 1_000, calls
    assert sum(messages.values()) <= MESSAGES_MAX * JOBS / 1_000, messages
    assert max(calls["assign"], calls["finish"], messages["Taken"], messages["EndsReady"]) > 0, "nothing was counted"


@pytest.mark.ci
def test_millisecond_jobs_stay_within_their_call_budget(place):
    place.drain(50, executor_app.dozes, 0.01)  # how long they take is known from now on
    calls, _ = place.drain(DOZES, executor_app.dozes, 0.01)
    assert 0 < sum(calls.values()) <= DOZE_CALLS_MAX * DOZES, calls


@pytest.mark.commit("redis")
def test_single_job_stays_within_its_call_budget(place):
    place.drain(1)
    direct_dispatch = place.store.inner.characteristics.direct_dispatch  # the push itself assigns the job
    budget = {"finish": 1} if direct_dispatch else {"assign": 1, "finish": 1}
    # One job must do without a timer in between: the clock's poll, or that of marks. On a busy machine most have one.
    for _ in range(10 * SINGLE_JOBS):
        calls, messages = place.single_job()
        if calls == budget and sum(messages.values()) <= SINGLE_MESSAGES_MAX:
            break
    assert calls == budget
    assert sum(messages.values()) <= SINGLE_MESSAGES_MAX, messages


def test_spurious_notification_adds_no_store_calls(place):
    """Notifications come late, and twice: the leader polls, finds nothing, and all is as before."""
    seen = []
    for _ in range(SINGLE_JOBS):
        place.node.parts.directory.ref(DISPATCHER).ask(Notified(), timeout=10.0)
        seen.append(sum(place.single_job()[0].values()))
    assert min(seen) <= (1 if place.store.inner.characteristics.direct_dispatch else 3), seen


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["redis", "postgresql", "mariadb"])
def test_single_job_costs_the_same_with_many_queues(kind, tmp_path_factory):
    with database(kind, tmp_path_factory) as url:
        place = Place(url, ("default", *(f"tenant-{number}" for number in range(200))))
        try:
            place.drain(1)
            seen = [place.single_job()[0] for _ in range(SINGLE_JOBS)]
            # On PostgreSQL a push leaves a pool of so many queues to the leader, which applies its rules.
            assigns = 1 if kind == "postgresql" else 0
            assert any("survey" not in calls and calls.get("assign", 0) == assigns for calls in seen), seen
        finally:
            place.close()


@pytest.mark.slow
def test_idle_node_stays_within_its_call_budget(place):
    """Only heartbeats and the leader's polls; more if notifications are unreliable. No round, and no take."""
    place.single_job()
    most = 5 if place.store.inner.notifications_reliable() else 35
    seen = []
    for _ in range(3):  # what comes once a minute, or a machine that stands still, may disturb one
        place.store.calls.clear()
        eventually(lambda: place.store.calls["beat"] >= 2, 10.0, "two beats")
        seen.append(dict(place.store.calls))
        polls = sum(
            seen[-1].get(name, 0) for name in ("survey", "promote_due", "assign", "unroutable_jobs", "schedules")
        )
        if not polls and seen[-1]["poll"] + seen[-1].get("take", 0) <= most:
            return
    pytest.fail(f"calls between beats: {seen}")
