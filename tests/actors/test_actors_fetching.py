"""A Worker's takes never pile up, even if the store is slower than its notifications: outcomes would wait."""

from callboard.actors.pool.intake import Fetcher
from callboard.core.errors import StoreUnavailable
from callboard.core.records import TakenJobs


class Calls(list):
    """An I/O thread whose calls are made when the test says."""

    def run(self, call):
        self.append(call)

    def one(self):
        self.pop(0)()


class Store:
    """Records the sessions that it was asked for; `within` happens while it answers."""

    def __init__(self):
        self.asked = []
        self.within = lambda: None

    def take(self, session, queues, holding):
        assert queues == ("q",)
        self.asked.append((session, holding))
        self.within()
        return TakenJobs()


def made():
    store, io, answers = Store(), Calls(), []
    return store, io, answers, Fetcher(store, lambda: ("q",), answers.append, answers.append)


def test_one_take_waits_however_often_it_is_asked_for():
    store, io, _, takes = made()
    for _ in range(50):
        takes.ask(1, io)
        takes.ask(1, io, poll=True)
    assert len(io) == 1
    io.one()
    assert store.asked == [(1, None)]
    takes.ask(1, io)
    assert len(io) == 1


def test_notification_during_a_take_repeats_it_and_a_poll_does_not():
    store, io, _, takes = made()
    takes.ask(1, io)
    store.within = lambda: takes.ask(1, io, poll=True)
    io.one()
    assert len(io) == 0
    takes.ask(1, io, poll=True)
    store.within = lambda: [takes.ask(1, io) for _ in range(50)]
    io.one()
    assert len(io) == 1


def test_the_take_that_waits_is_for_the_newest_session():
    store, io, _, takes = made()
    takes.ask(1, io)
    takes.ask(2, io)
    io.one()
    assert store.asked == [(2, None)]


def test_reconciliation_is_never_skipped_and_always_answered():
    store, io, answers, takes = made()
    takes.ask(1, io)
    takes.heal(1, io, ("held",))
    io.one()
    assert answers == []
    io.one()
    assert store.asked == [(1, None), (1, ("held",))]
    assert [answer.healing for answer in answers] == [True]


def test_after_an_error_takes_go_on():
    store, io, answers, takes = made()

    def away():
        raise StoreUnavailable("away")

    store.within = away
    takes.ask(1, io)
    io.one()
    assert [answer.error for answer in answers] == ["away"]
    takes.ask(1, io, poll=True)
    assert len(io) == 1
