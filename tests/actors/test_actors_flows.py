"""The Dispatcher's part in workflows and limits."""

from functools import partial
from types import SimpleNamespace

import pytest

from callboard.actors.dispatcher import Dispatcher
from callboard.core.leader.dispatch import Dispatch
from callboard.core.messages import FlowsDue, Notified
from callboard.core.records import Epoch


def test_workflows_resume_after_a_late_term_renewal():
    """It comes behind this message, if an answer of the store took long; no notification may come for hours."""
    reported = []
    leader = SimpleNamespace(_epoch=Epoch(1, "boot-1"), _trusted=lambda: False, _check_sessions_s=lambda: 0.5,
                             later=lambda delay_s, message: reported.append((delay_s, message)))
    leader._chore = partial(Dispatcher._chore, leader)
    leader._flows = SimpleNamespace(made_ready=lambda: 0)
    Dispatcher.flows_due(leader, FlowsDue())
    assert reported == [(0.5, FlowsDue())]


def leader_that_made(ready, rounds):
    return SimpleNamespace(_chore=lambda *_: None, _round=lambda **how: rounds.append(how),
                           _flows=SimpleNamespace(made_ready=lambda: ready),
                           _rounds=SimpleNamespace(state=Dispatch()), _notifications=7, _answered=None)


@pytest.mark.parametrize("newer", [0, 1])
def test_a_notification_needs_a_round_only_if_it_is_newer_than_that_one(newer):
    rounds = []
    leader = leader_that_made(1, rounds)
    Dispatcher.flows_due(leader, FlowsDue())
    leader._notifications += newer
    Dispatcher.notified(leader, Notified())
    assert len(rounds) == 1 + newer
    Dispatcher.notified(leader, Notified())
    assert len(rounds) == 2 + newer
