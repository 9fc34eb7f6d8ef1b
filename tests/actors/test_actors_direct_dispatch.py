"""A job that a push gave to this node runs once, whether its notification or reconciliation comes first."""

from __future__ import annotations

import pytest
from kit import eventually

from callboard.actors.framework.base import WORKER
from callboard.actors.pool.completions import CompletionBuffer
from callboard.actors.pool.intake import Fetcher
from callboard.core.codec import SEALED
from callboard.core.messages import EndsReady, TakeAnswered
from callboard.core.records import AssignedRange, SessionId, Step, TakenJob, TakenJobs, Token

ONE, TWO = SessionId(1), SessionId(2)


def taken(seq, body=b""):
    return TakenJob(
        seq,
        f"j{seq}",
        Token(1, seq),
        "app.work",
        "q",
        body,
        1,
        0,
        Step.HANDLE,
        None,
        None,
        None,
        None,
        has_failed_hook=False,
        pushed_ms=0,
    )


class Store:
    """The test sends its notifications; reconciliation finds `running`."""

    def __init__(self):
        self.running = ()
        self.subscribers = {}

    def subscribe_dispatch(self, session, pool, callback):
        self.subscribers[session, pool] = callback
        return self

    def take(self, _session, _queues, holding=None):
        return TakenJobs(map(AssignedRange.of, () if holding is None else self.running))

    def close(self):
        self.subscribers.clear()


class Now:
    """An I/O thread that does all at once."""

    def run(self, operation):
        operation()


@pytest.fixture
def store():
    return Store()


@pytest.fixture
def answers():
    return []


@pytest.fixture
def started():
    return []


@pytest.fixture
def takes(store, answers, started):
    made = Fetcher(store, lambda: ("q",), answers.append, started.append)
    made.subscribe(ONE, "q")
    return made


@pytest.mark.usefixtures("takes")
def test_dispatched_job_starts_from_the_subscription_thread(store, started, answers):
    store.subscribers[ONE, "q"](taken(1))
    assert started == [taken(1)]
    assert not answers


@pytest.mark.usefixtures("takes")
def test_a_job_that_this_node_cannot_open_does_not_start(store, started, answers):
    store.subscribers[ONE, "q"](taken(1, SEALED))
    assert not started
    assert answers == [TakeAnswered(ONE, (AssignedRange.of(taken(1, SEALED)),), healing=False)]


def test_dispatch_after_reconciliation_starts_no_duplicate(store, started, answers, takes):
    store.running = (taken(1),)
    takes.heal(ONE, Now(), ())
    store.subscribers[ONE, "q"](taken(1))
    store.subscribers[ONE, "q"](taken(2))
    assert [[job.id for job in TakenJobs(answer.ranges)] for answer in answers] == [["j1"]]
    assert started == [taken(2)]


def test_late_dispatch_starts_no_job_of_an_ended_session(store, started, takes):
    late = store.subscribers[ONE, "q"]
    takes.subscribe(TWO, "q")
    late(taken(1))
    store.subscribers[TWO, "q"](taken(2))
    assert started == [taken(2)]
    late = store.subscribers[TWO, "q"]
    takes.close()
    late(taken(3))
    assert started == [taken(2)]


def test_new_session_receives_only_its_own_dispatches(store, takes):
    takes.subscribe(TWO, "q")
    assert list(store.subscribers) == [(TWO, "q")]
    takes.close()
    assert not store.subscribers


def test_a_job_that_begins_and_ends_while_its_worker_fetches_ends_is_completed(bench, monkeypatch):
    node = bench.node()
    table = bench.store._table
    eventually(
        lambda: table.waiting and "default" in table.dispatch_rules[1], 10.0, "an order that its push carries out"
    )
    drain, within = CompletionBuffer.drain, []

    def slowly(buffer):
        if not within:
            within.append(buffer)
            bench.push(1)
            eventually(lambda: buffer._completed, 10.0, "its end")
        return drain(buffer)

    monkeypatch.setattr(CompletionBuffer, "drain", slowly)
    node.parts.directory.tell(f"{WORKER}default", EndsReady())
    bench.wait_completed(1)
