"""The Dispatcher's part in workflows and limits."""

from functools import partial
from types import SimpleNamespace

from callboard.actors.dispatcher import Dispatcher
from callboard.core.messages import FlowsDue
from callboard.core.records import Epoch


def test_workflows_are_looked_after_again_when_the_renewal_of_the_term_was_late():
    """It comes behind this message, if an answer of the store took long; no bell may ring for the next hours."""
    told = []
    leader = SimpleNamespace(_epoch=Epoch(1, "boot-1"), _trusted=lambda: False, _check_sessions_s=lambda: 0.5,
                             later=lambda delay_s, message: told.append((delay_s, message)))
    leader._chore = partial(Dispatcher._chore, leader)
    leader._flows = SimpleNamespace(has_let_in=lambda: False)
    Dispatcher.flows_due(leader, FlowsDue())
    assert told == [(0.5, FlowsDue())]
