"""Outcomes that the store could not take when the session ends: those of the next session go all the same."""

import threading

from kit import eventually

from callboard.actors.pool.outbox import Outbox
from callboard.core.errors import StoreUnavailable
from callboard.core.messages import FlushDue
from callboard.core.records import Epoch, FinishReceipt, Held, Outcome, OutcomeKind, Token


class Calls(list):
    """An I/O thread whose calls are made when the test says."""

    def run(self, call):
        self.append(call)

    def one(self):
        self.pop(0)()


class Store:
    """Records the outcomes that it gets, and fails while `away`."""

    def __init__(self):
        self.away = False
        self.came = []

    def finish(self, session, outcomes, _started=()):
        if self.away:
            raise StoreUnavailable("away")
        self.came.append((session, [outcome.held.id for outcome in outcomes]))
        return FinishReceipt(len(outcomes), ())


class Desk:
    """An outbox as a Worker uses it."""

    def __init__(self):
        self.store, self.io, self.answers = Store(), Calls(), []
        self.outbox = Outbox(self.store, self.answers.append)

    def ended(self, session, name):
        self.outbox.add([Outcome(Held(name, name, Token(1, 1)), OutcomeKind.COMPLETED)])
        self.outbox.flush(session, self.io)

    def answer(self):
        """The call on its way comes back: the pause until it is to be sent again, or what the store has."""
        self.io.one()
        return self.outbox.failed() if self.answers.pop().receipt is None else self.outbox.settled()


def test_write_that_failed_before_the_session_ended_is_dropped():
    desk = Desk()
    desk.store.away = True
    desk.ended(1, "old")
    assert desk.answer() > 0
    desk.outbox.drop()
    desk.outbox.resend(None, desk.io)  # the pause is over before there is a new session
    desk.store.away = False
    desk.ended(2, "new")
    desk.answer()
    assert desk.store.came == [(2, ["new"])]


def test_write_that_fails_after_the_session_ended_is_dropped_and_blocks_nothing():
    desk = Desk()
    desk.ended(1, "old")
    desk.outbox.drop()
    desk.ended(2, "new")
    desk.store.away = True
    assert desk.answer() == 0.0
    desk.store.away = False
    desk.outbox.flush(2, desk.io)
    desk.answer()
    assert desk.store.came == [(2, ["new"])]


def test_write_that_arrives_after_the_session_ended_is_reported_as_usual():
    desk = Desk()
    desk.ended(1, "old")
    desk.outbox.drop()
    assert [outcome.held.id for outcome in desk.answer()] == ["old"]
    desk.ended(2, "new")
    desk.store.away = True
    assert desk.answer() > 0
    desk.store.away = False
    desk.outbox.resend(2, desk.io)
    desk.answer()
    assert [came for _, came in desk.store.came] == [["old"], ["new"]]


def test_a_node_whose_session_ends_while_its_outcomes_wait_works_on_in_the_next(bench):
    """Its retry falls into the time without a session: nothing may wait for it ever after."""
    real, open_session = bench.store.finish, bench.store.open_session
    away, ended, go = threading.Event(), threading.Event(), threading.Event()

    def finish(session, outcomes, _started=()):
        if away.is_set():
            raise StoreUnavailable("away")
        return real(session, outcomes)

    def open_late(*args, **more):
        assert not ended.is_set() or go.wait(10)  # one that a busy machine lets end before the job runs has a next one
        return open_session(*args, **more)

    bench.store.finish = finish
    node = bench.node()
    node.events.wait("heartbeat.session_opened")
    bench.store.open_session = open_late
    away.set()
    bench.push(1)
    node.events.wait("worker.store_away")
    fence = bench.store.fence()
    (session,) = bench.store.sessions()
    ended.set()
    bench.store.end_session(Epoch(fence.epoch, fence.owner), session.session, "test")
    node.events.wait("worker.abandoned")
    inbox = node.parts.directory.ref("worker:default").actor_inbox
    eventually(lambda: FlushDue not in inbox._later, 5.0, "the retry was due")
    away.clear()
    go.set()
    bench.push(1, prefix="after")
    bench.wait_completed(2)


def test_unstored_outcomes_count_against_the_capacity_which_bounds_what_a_kill_repeats(bench, monkeypatch):
    def finish(session, outcomes, _started=()):
        if any(outcome.held.id.startswith("held") for outcome in outcomes):
            raise StoreUnavailable("away")
        return real(session, outcomes)

    real = bench.store.finish
    monkeypatch.setattr(bench.store, "finish", finish)
    bench.node(slots=2, per_slot=3, session_ttl_s=60.0)
    bench.node("n2", queue="other")
    bench.push(50, prefix="held")
    bench.wait_runs(6)
    for number in range(3):  # each takes a round of the leader, which sees the idle slots and their backlog
        bench.push(2, prefix=f"round{number}-", queue="other")
        bench.wait_completed(2 * number + 2)
    assert sum(job.queue == "default" for job in bench.runs) == 6
    assert [row.ready for row in bench.store.counts() if row.queue == "default"] == [44]
    monkeypatch.undo()
    bench.wait_completed(56)
