"""A leader that begins to wait has missed nothing: no poll is needed for what came just before.

A job is taken and ends, and the next one comes, all between the leader's assign and its word that it waits. So nobody
rings: the leader did not wait yet, and its store knows the queue as one that has jobs.
"""

from __future__ import annotations

from uuid import uuid4

import pytest
from kit import eventually
from servers import shared

from callboard.backends.clock import SystemClock
from callboard.config.settings import NodeSettings
from callboard.core.messages import PollDue
from callboard.core.records import AssignReceipt, Held, NewJob, NodeInfo, Outcome, OutcomeKind, PoolReport, QueueShare
from callboard.runtime.node import Node
from callboard.stores import open_cluster, open_store

POOL = PoolReport("q", (QueueShare("q"),), 10, 10)
OTHER = NodeInfo("other", "boot")


class Between:
    """A store that does something once: when the leader has given jobs away, just before it says that it waits."""

    def __init__(self, store):
        self.inner = store
        self.operation = None
        self.gave = False
        self.rests = False  # the leader's last word was that it waits, and nothing is ready

    def __getattr__(self, name):
        return getattr(self.inner, name)

    def assign(self, epoch, plan, take_for=None):
        if plan.by_rules:  # rules begin their wait atomically, so force a full round
            return AssignReceipt({})
        if plan.empty and self.gave and self.operation is not None:
            operation, self.operation = self.operation, None
            operation()
        receipt = self.inner.assign(epoch, plan, take_for)
        self.gave = any(receipt.assigned.values())
        self.rests = not self.gave and receipt.idle
        return receipt


def address(kind, folder):
    if kind == "memory":
        return f"memory://{uuid4().hex}"
    return f"sqlite:///{folder}/jobs.db" if kind == "sqlite" else f"{shared.url('redis')}?name=test-{uuid4().hex}"


@pytest.fixture(params=["memory", "sqlite", "redis"])
def store(request, tmp_path, monkeypatch):
    """The store of a leader that runs no jobs, and whose polls never come once it leads."""
    url, clock = address(request.param, tmp_path), SystemClock()
    between, cluster = Between(open_store(url, clock)), open_cluster(url, clock)
    cluster.register(OTHER, 60.0)  # who neither beats nor is a member gets nothing after a second
    node = Node(NodeSettings(app=(), store=url, pools=(), log_style="off"), store=between, cluster=cluster, clock=clock)
    node.start()
    eventually(lambda: between.fence().epoch, 10.0, "a term")
    tell = node.parts.directory.tell
    monkeypatch.setattr(
        node.parts.directory,
        "tell",
        lambda name, message: (name == "dispatcher" and isinstance(message, PollDue)) or tell(name, message),
    )
    yield between
    node.stop(0.0)
    assert node.wait(20.0) == 0
    between.inner.close()
    cluster.close()


def test_a_job_that_comes_as_the_leader_begins_to_wait_needs_no_poll(store):
    session = store.open_session(OTHER, 60.0, (POOL,))

    def run():
        jobs = eventually(lambda: store.take(session, ("q",)), 10.0, "a job")
        store.finish(session, [Outcome(Held(job.ref, job.id, job.token), OutcomeKind.COMPLETED) for job in jobs])
        return [job.id for job in jobs]

    pushed, ran = [], []

    def push(name):
        pushed.append(name)  # before the leader can see it, and push the next
        store.push([NewJob(name, "work", "q", b"")])

    def end_and_push():
        ran.extend(run())
        push(f"late{len(pushed)}")

    for number in range(3):
        eventually(lambda: store.rests, 10.0, "the leader waits")
        store.operation = end_and_push
        push(f"first{number}")
        eventually(lambda: store.operation is None, 10.0, "the leader gave the first away")
        eventually(lambda number=number: ran[-1:] == [f"first{number}"], 10.0, "it ran")
        ran.extend(run())
    assert ran == pushed
    assert len(ran) == 2 * 3
