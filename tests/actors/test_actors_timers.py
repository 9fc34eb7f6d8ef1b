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
def mailbox(clock):
    made = Mailbox(limit=1)
    made.now = clock
    return made


def later(mailbox, delay_s, message):
    mailbox.put_later(delay_s, Envelope(message))


def test_messages_come_in_order_of_their_time(mailbox, clock):
    later(mailbox, 0.05, PollDue())
    later(mailbox, 0.01, BeatDue())
    clock.now_s += 1.0
    assert [mailbox.get().message for _ in range(2)] == [BeatDue(), PollDue()]


def test_a_new_message_replaces_the_waiting_one_of_its_class(mailbox, clock):
    later(mailbox, 0.01, Crash("first"))
    later(mailbox, 5.0, Crash("second"))
    clock.now_s += 1.0
    later(mailbox, 0.0, PollDue())
    assert mailbox.get().message == PollDue()
    clock.now_s += 5.0
    assert mailbox.get().message == Crash("second")
    assert mailbox.empty()


def test_due_timer_fires_though_the_mailbox_never_empties(mailbox, clock):
    later(mailbox, 1.0, BeatDue())
    mailbox.put(Envelope(PushJobs(())))
    clock.now_s += 1.0
    mailbox.put(Envelope(Freed()))
    assert {type(mailbox.get().message) for _ in range(2)} >= {BeatDue}


def test_a_full_mailbox_refuses_nothing_that_was_put_for_later(mailbox):
    mailbox.put(Envelope(PushJobs(())))
    later(mailbox, 0.0, PushJobs(()))
    assert [mailbox.get().message for _ in range(2)] == [PushJobs(()), PushJobs(())]


def test_waiter_wakes_for_its_timer_and_an_earlier_one_from_another_thread():
    mailbox, got = Mailbox(), []
    later(mailbox, 0.02, PollDue())
    assert mailbox.get().message == PollDue()
    later(mailbox, 3_600.0, PollDue())
    waiting = threading.Thread(target=lambda: got.append(mailbox.get().message), daemon=True)
    waiting.start()
    later(mailbox, 0.01, BeatDue())
    waiting.join(10)
    assert got == [BeatDue()]
