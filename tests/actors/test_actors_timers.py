"""Mailboxes keep what is to come at a given time: in order, once; a new message of a class replaces the old one."""

from __future__ import annotations

import threading

import pytest
from pykka._envelope import Envelope

from callboard.actors.framework.mailbox import Mailbox
from callboard.core.messages import BeatDue, Crash, Freed, PollDue, PushJobs


class Clock:
    """One that a test sets."""

    def __init__(self):
        self.now_s = 100.0

    def __call__(self):
        return self.now_s


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
def box(clock):
    made = Mailbox(limit=1)
    made.now = clock
    return made


def later(box, delay_s, message):
    box.put_later(delay_s, Envelope(message))


def test_messages_come_in_order_of_their_time(box, clock):
    later(box, 0.05, PollDue())
    later(box, 0.01, BeatDue())
    clock.now_s += 1.0
    assert [box.get().message for _ in range(2)] == [BeatDue(), PollDue()]


def test_a_new_message_replaces_the_waiting_one_of_its_class(box, clock):
    later(box, 0.01, Crash("first"))
    later(box, 5.0, Crash("second"))
    clock.now_s += 1.0
    later(box, 0.0, PollDue())
    assert box.get().message == PollDue()
    clock.now_s += 5.0
    assert box.get().message == Crash("second")
    assert box.empty()


def test_due_timer_fires_though_the_mailbox_never_empties(box, clock):
    later(box, 1.0, BeatDue())
    box.put(Envelope(PushJobs(())))
    clock.now_s += 1.0
    box.put(Envelope(Freed()))
    assert {type(box.get().message) for _ in range(2)} >= {BeatDue}


def test_a_full_mailbox_refuses_nothing_that_was_put_for_later(box):
    box.put(Envelope(PushJobs(())))
    later(box, 0.0, PushJobs(()))
    assert [box.get().message for _ in range(2)] == [PushJobs(()), PushJobs(())]


def test_waiter_wakes_for_its_timer_and_an_earlier_one_from_another_thread():
    box, got = Mailbox(), []
    later(box, 0.02, PollDue())
    assert box.get().message == PollDue()
    later(box, 3_600.0, PollDue())
    waiting = threading.Thread(target=lambda: got.append(box.get().message), daemon=True)
    waiting.start()
    later(box, 0.01, BeatDue())
    waiting.join(10)
    assert got == [BeatDue()]
