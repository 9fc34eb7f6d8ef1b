"""A slow store: the leader keeps its term, assigns jobs and watches the other nodes, however long a round takes."""

from __future__ import annotations

import threading
from unittest.mock import Mock

import pytest
from kit import eventually
from pykka._envelope import Envelope

from callboard.actors.framework.base import DISPATCHER, ELECTOR
from callboard.actors.leader.leadership import Leadership
from callboard.core.messages import Progress, Round, StepDown, Trust
from callboard.core.records import Term

SLOW_S = 0.35
LEASE_TTL_S = 1.0


def test_a_leader_with_a_slow_store_goes_on_leading(bench):
    survey, slow = bench.store.survey, threading.Event()

    def late(*args):
        if slow.is_set():
            threading.Event().wait(SLOW_S)  # as long as the store's answer takes
        return survey(*args)

    bench.store.survey = late
    node = bench.node(slots=1, lease_ttl_s=LEASE_TTL_S, session_ttl_s=10.0)
    node.events.wait("dispatcher.term_begun")
    slow.set()
    bench.push(30)
    bench.wait_completed(30)
    slow.clear()
    assert not node.events.named("elector.stepped_down")
    assert len(node.events.named("dispatcher.term_begun")) == 1


def test_a_round_that_outlasts_the_lease_assigns_if_the_lease_was_renewed(bench):
    survey, started = bench.store.survey, threading.Event()

    def many_replies(*args):
        started.wait(10.0)
        end_s = bench.clock.boot_s() + LEASE_TTL_S
        while bench.clock.boot_s() < end_s:
            node.tell(ELECTOR, Progress())
            threading.Event().wait(0.05)  # a round trip
        return survey(*args)

    bench.store.survey = many_replies
    bench.push(3)
    node = bench.node(lease_ttl_s=LEASE_TTL_S, session_ttl_s=10.0)
    started.set()
    bench.wait_completed(3, timeout_s=10.0)
    bench.store.survey = survey


TERM = Term(1, "boot", 5.0, "handle")


@pytest.mark.parametrize(
    ("queued", "is_trusted"),
    [
        ([Trust(TERM, 11.0)], True),
        ([Trust(TERM, 9.0)], False),
        ([Trust(TERM._replace(number=2), 11.0)], False),
        ([Trust(TERM, 11.0), StepDown("the node stops")], False),
    ],
)
def test_a_queued_renewal_counts_only_for_a_term_that_goes_on(queued, is_trusted):
    parts = Mock()
    parts.clock.boot_s = lambda: 10.0
    leader = Leadership(DISPATCHER, parts)
    leader._term, leader._trusted_until_s = TERM, 8.0
    for message in queued:
        leader.actor_inbox.put(Envelope(message))
    assert leader._trusted() == is_trusted


def test_an_overdue_check_of_the_sessions_precedes_the_next_round(bench):
    node = bench.node(lease_ttl_s=10.0, session_ttl_s=1.0)
    bench.push(1)
    bench.wait_completed(1)
    survey, poll, calls, is_slow = bench.store.survey, bench.store.poll, [], threading.Event()

    def recorded_survey(*args):
        if is_slow.is_set():
            calls.clear()
            is_slow.clear()
            node.tell(DISPATCHER, Round())  # it is queued before the check's timer
            end_s = bench.clock.boot_s() + SLOW_S
            eventually(lambda: bench.clock.boot_s() > end_s, 10.0, "the store answers")
        calls.append("survey")
        return survey(*args)

    def recorded_poll(*args):
        calls.append("poll")
        return poll(*args)

    bench.store.survey, bench.store.poll = recorded_survey, recorded_poll
    # A notification, as at a node's start, runs its round without the check.
    eventually(lambda: calls[-3:] == ["poll"] * 3, 10.0, "the leader is idle")
    is_slow.set()
    node.tell(DISPATCHER, Round())
    eventually(lambda: not is_slow.is_set() and calls.count("survey") >= 2, 10.0, "the second round")
    assert calls[:2] == ["survey", "poll"]
