"""A leader that begins to wait has missed nothing: no poll is needed for what came just before.

A job comes between the leader's survey and its write. Nobody is notified of that: the leader
does not wait yet, and its store knows the queue as one that has jobs.
"""

from __future__ import annotations

from uuid import uuid4

import pytest
from kit import eventually
from servers import shared

from callboard.actors.leader.rounds import Rounds
from callboard.backends.clock import SystemClock
from callboard.config.settings import NodeSettings
from callboard.config.stores import open_cluster, open_store
from callboard.core.records import AssignReceipt, NewJob, NodeInfo, PoolReport, QueueShare
from callboard.runtime.node import Node

POOL = PoolReport("q", (QueueShare("q"),), 2, 2)
OTHER = NodeInfo("other", "boot")


class Between:
    """A store that does something once: just before the leader assigns jobs."""

    def __init__(self, store):
        self.inner = store
        self.operation = None
        self.rests = False  # the leader's last word was that it waits, and nothing is ready

    def __getattr__(self, name):
        return getattr(self.inner, name)

    def assign(self, epoch, plan, take_for=None):
        if plan.by_rules:  # rules begin their wait atomically, so force a full round
            return AssignReceipt({})
        if not plan.empty and self.operation is not None:
            operation, self.operation = self.operation, None
            operation()
        receipt = self.inner.assign(epoch, plan, take_for)
        self.rests = receipt.idle
        return receipt


def address(kind, folder):
    if kind == "memory":
        return f"memory://{uuid4().hex}"
    return f"sqlite:///{folder}/jobs.db" if kind == "sqlite" else f"{shared.url('redis')}?name=test-{uuid4().hex}"


@pytest.fixture(params=["memory", "sqlite", "redis"])
def store(request, tmp_path, monkeypatch):
    """The store of a leader that runs no jobs, and whose polls find nothing once it leads."""
    url, clock = address(request.param, tmp_path), SystemClock()
    between, cluster = Between(open_store(url, clock)), open_cluster(url, clock)
    cluster.register(OTHER, 60.0)  # who neither beats nor is a member gets nothing after a second
    node = Node(NodeSettings(app=(), store=url, pools=(), log_style="off"), store=between, cluster=cluster, clock=clock)
    node.start()
    eventually(lambda: between.fence().epoch, 10.0, "a term")
    eventually(lambda: between.rests, 10.0, "the leader waits")
    monkeypatch.setattr(Rounds, "rests", lambda _self: True)
    monkeypatch.setattr(Rounds, "polled", lambda *_: None)
    yield between
    node.stop(0.0)
    assert node.wait(20.0) == 0
    between.inner.close()
    cluster.close()


def push(store, job_ids):
    store.push([NewJob(job_id, "work", "q", b"") for job_id in job_ids])


def take(store, session, count):
    jobs = []
    eventually(lambda: jobs.extend(store.take(session, ("q",))) or len(jobs) >= count, 10.0, "the jobs are assigned")
    return jobs


@pytest.mark.ci
@pytest.mark.commit("redis")
def test_a_job_that_comes_as_the_leader_begins_to_wait_needs_no_poll(store):
    session = store.open_session(OTHER, 60.0, (POOL,))
    store.operation = lambda: push(store, "b")
    push(store, "a")
    assert [job.id for job in take(store, session, 2)] == ["a", "b"]
