"""Mailboxes are bounded, let control overtake, keep coalesced messages once, and never block who puts."""

from __future__ import annotations

import threading
from types import SimpleNamespace

import pytest
from pykka._envelope import Envelope

from callboard.actors.framework.directory import Directory
from callboard.actors.framework.mailbox import Mailbox
from callboard.core.errors import QueueFull
from callboard.core.messages import DesiredChanged, Freed, Hello, Notified, PushJobs


def put(mailbox, message):
    mailbox.put(Envelope(message))


def take_all(mailbox):
    found = []
    while not mailbox.empty():
        found.append(mailbox.get().message)
    return found


def test_the_directory_counts_waiting_messages_but_no_timers():
    mailbox = Mailbox()
    for message in (PushJobs(()), Hello("a"), Notified()):
        put(mailbox, message)
    mailbox.put_later(60, Envelope(Freed()))
    directory = Directory()
    directory.add("dispatcher", SimpleNamespace(actor_inbox=mailbox))
    assert directory.mailbox_sizes() == {"dispatcher": 3}


def test_control_overtakes_work():
    mailbox = Mailbox()
    put(mailbox, PushJobs(()))
    put(mailbox, Hello("a"))
    assert [type(m) for m in take_all(mailbox)] == [Hello, PushJobs]


def test_work_keeps_its_order():
    mailbox = Mailbox()
    sent = [DesiredChanged(()), PushJobs(()), DesiredChanged(())]
    for message in sent:
        put(mailbox, message)
    assert take_all(mailbox) == sent


def test_coalesced_messages_wait_once_and_may_come_again_once_taken():
    mailbox = Mailbox()
    for _ in range(5):
        put(mailbox, Notified())
    put(mailbox, Freed())
    assert take_all(mailbox) == [Notified(), Freed()]
    put(mailbox, Notified())
    assert take_all(mailbox) == [Notified()]


def test_work_beyond_the_bound_is_refused_and_control_is_not():
    mailbox = Mailbox(limit=3)
    for _ in range(3):
        put(mailbox, PushJobs(()))
    with pytest.raises(QueueFull, match="3"):
        put(mailbox, PushJobs(()))
    put(mailbox, Hello("a"))
    assert len(mailbox) == 4


def test_a_hint_is_taken_by_a_full_mailbox_once():
    mailbox = Mailbox(limit=1)
    put(mailbox, PushJobs(()))
    for _ in range(3):
        put(mailbox, Notified())
    assert take_all(mailbox) == [Notified(), PushJobs(())]


def test_hints_and_work_take_turns():
    mailbox = Mailbox()
    for _ in range(3):
        put(mailbox, PushJobs(()))
    for hint in (Notified(), Freed()):
        put(mailbox, hint)
    assert take_all(mailbox) == [Notified(), PushJobs(()), Freed(), PushJobs(()), PushJobs(())]


def test_a_full_mailbox_never_blocks_two_actors_that_flood_each_other():
    left, right = Mailbox(limit=10), Mailbox(limit=10)
    refused = []

    def flood(mailbox):
        for _ in range(1000):
            try:
                put(mailbox, PushJobs(()))
            except QueueFull:
                refused.append(1)

    threads = [threading.Thread(target=flood, args=(mailbox,)) for mailbox in (left, right)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(10)
        assert not thread.is_alive()
    assert len(refused) == 1980


def test_get_waits_for_a_message():
    mailbox = Mailbox()
    found = []
    thread = threading.Thread(target=lambda: found.append(mailbox.get().message))
    thread.start()
    put(mailbox, Hello("late"))
    thread.join(5)
    assert found == [Hello("late")]
