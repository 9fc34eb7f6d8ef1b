"""A node's session: nothing of an old one goes on in a new one, and none is left behind by a stop."""

from __future__ import annotations

import threading

from kit import eventually

from callboard.actors.framework.base import HEARTBEAT, WORKER
from callboard.actors.heartbeat import Heartbeat
from callboard.actors.leader.delivery import Delivery
from callboard.actors.pool.intake import Intake
from callboard.actors.worker import Worker
from callboard.core.errors import StoreUnavailable
from callboard.core.messages import Crash, PoolChanged, SessionOpened, SessionOver
from callboard.core.records import PoolReport, QueueShare, SessionId


def session_of(node):
    return node.events.wait("heartbeat.session_opened")[0]["session"]


def handled(monkeypatch, actor, handler):
    """An event that is set when an actor has handled a message."""
    done, inner = threading.Event(), getattr(actor, handler)

    def handle(self, message):
        inner(self, message)
        done.set()

    monkeypatch.setattr(actor, handler, handle)
    return done


def test_a_worker_that_missed_the_end_of_its_session_drops_its_jobs_before_it_takes_part_in_the_next(bench):
    latch = threading.Event()
    bench.handler = lambda _job: latch.wait(30)
    node = bench.node(slots=1)
    bench.push(1)
    old = session_of(node)
    node.events.wait("dispatcher.assigned")
    # As after a crash of the Heartbeat.
    node.parts.directory.tell(f"{WORKER}default", SessionOpened(SessionId(old + 1)))
    assert node.events.wait("worker.abandoned")[0]["session"] == old
    latch.set()


def test_reports_of_capacity_wait_as_one_behind_a_slow_store(bench, monkeypatch):
    latch, asked, calls, report = threading.Event(), threading.Event(), [], bench.store.report

    def slow(session, reports):
        calls.append(reports)
        asked.set()
        assert latch.wait(30)
        report(session, reports)

    monkeypatch.setattr(bench.store, "report", slow)
    reported = handled(monkeypatch, Heartbeat, "pool_changed")
    node = bench.node(session_ttl_s=60.0)
    assert asked.wait(10), "the pool tells of its capacity when it has a session"
    before = len(calls)
    for capacity in range(1, 51):
        reported.clear()
        node.parts.directory.tell(HEARTBEAT, PoolChanged(PoolReport("default", (QueueShare("default"),), 4, capacity)))
        assert reported.wait(10)
    latch.set()
    eventually(lambda: bench.store.sessions()[0].pools[0].report.capacity == 50, 10.0, "the last report")
    assert len(calls) == before + 1


def test_a_session_that_is_ended_during_a_stop_with_unsent_outcomes_does_not_hold_it_up(bench, monkeypatch):
    def away(*_):
        raise StoreUnavailable("away")

    stopped = handled(monkeypatch, Worker, "executor_stopped")
    node = bench.node(slots=1)
    monkeypatch.setattr(bench.store, "finish", away)
    bench.push(1)
    node.events.wait("worker.store_away")
    node.stop(grace_s=60.0)
    assert stopped.wait(10)
    node.parts.directory.tell(f"{WORKER}default", SessionOver(session_of(node)))
    assert node.wait(15.0) == 0
    assert not node.events.named("supervisor.stop_late")


def test_a_stop_while_the_session_is_being_opened_leaves_none_behind(bench, monkeypatch):
    latch, asked, opens = threading.Event(), threading.Event(), bench.store.open_session

    def slow(*args):
        asked.set()
        assert latch.wait(30)
        return opens(*args)

    monkeypatch.setattr(bench.store, "open_session", slow)
    closing = handled(monkeypatch, Heartbeat, "close_session")
    node = bench.node(session_ttl_s=60.0)
    assert asked.wait(10)
    node.stop(grace_s=10.0)
    assert closing.wait(10)
    latch.set()
    assert node.wait(20.0) == 0
    assert bench.store.sessions() == ()


def test_jobs_that_reconciliation_found_before_their_delivery_run_once(bench, monkeypatch):
    late = []
    monkeypatch.setattr(Delivery, "_give", lambda _self, pool, message: late.append((pool, message)))
    node = bench.node()
    bench.push(1)
    bench.wait_completed(1)
    assert len(late) == 1, "healing alone ran it"
    monkeypatch.undo()
    pool, message = late[0]
    node.parts.directory.tell(f"{WORKER}{pool}", message)
    bench.push(1, prefix="next")
    bench.wait_ran("next0")
    assert [job.id for job in bench.runs] == ["j0", "next0"]


def test_jobs_that_a_dead_worker_lost_are_not_run_by_a_late_delivery(bench, monkeypatch):
    def leaving_nothing(self):
        release(self)
        del self.parts.left[self.name]

    late, release, heal, give = [], Worker.release, Intake.reconcile, Delivery._give
    monkeypatch.setattr(Worker, "release", leaving_nothing)
    monkeypatch.setattr(Intake, "reconcile", lambda _self: None)
    monkeypatch.setattr(Delivery, "_give", lambda _self, pool, message: late.append((pool, message)))
    node = bench.node()
    bench.push(1)
    eventually(lambda: late, 10.0, "it was assigned")
    monkeypatch.setattr(Delivery, "_give", give)
    monkeypatch.setattr(Intake, "reconcile", heal)
    node.parts.directory.tell(f"{WORKER}default", Crash())
    node.events.wait("worker.gave_up")
    pool, message = late[0]
    node.parts.directory.tell(f"{WORKER}{pool}", message)
    bench.wait_completed(1)
    bench.push(1, prefix="next")
    bench.wait_ran("next0")
    assert [job.id for job in bench.runs] == ["j0", "next0"]


def test_reconciled_jobs_of_a_remote_leader_are_not_remembered_for_a_local_dispatch(bench, monkeypatch):
    workers = []
    monkeypatch.setattr(Intake, "take", lambda self, **_: workers.append(self))
    bench.node("w1", role="worker")
    bench.node("l1", role="leader")
    bench.push(3)
    bench.wait_completed(3)
    assert workers[0].healed == set()
