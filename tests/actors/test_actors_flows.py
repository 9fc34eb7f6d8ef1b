"""The Dispatcher's part in workflows and limits."""

from functools import partial
from types import SimpleNamespace

from callboard.actors.dispatcher import Dispatcher
from callboard.core.leader.dispatch import Dispatch
from callboard.core.messages import FlowsDue
from callboard.core.records import Epoch


def test_workflows_are_looked_after_again_when_the_renewal_of_the_term_was_late():
    """It comes behind this message, if an answer of the store took long; no bell may ring for the next hours."""
    told = []
    leader = SimpleNamespace(_epoch=Epoch(1, "boot-1"), _trusted=lambda: False, _check_sessions_s=lambda: 0.5,
                             later=lambda delay_s, message: told.append((delay_s, message)))
    leader._chore = partial(Dispatcher._chore, leader)
    leader._flows = SimpleNamespace(has_let_in=lambda: False, has_woken_parent=lambda: False)
    Dispatcher.flows_due(leader, FlowsDue())
    assert told == [(0.5, FlowsDue())]


def test_a_woken_parent_is_assigned_without_a_survey_or_a_notification():
    rounds = []
    leader = SimpleNamespace(_chore=lambda *_: None, _state=Dispatch(), _round=lambda **how: rounds.append(how),
                             _flows=SimpleNamespace(has_let_in=lambda: False, has_woken_parent=lambda: True))
    Dispatcher.flows_due(leader, FlowsDue())
    assert rounds == [{"at_once": True}]
