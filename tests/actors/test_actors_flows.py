"""The Dispatcher's part in workflows and limits."""

from functools import partial
from types import SimpleNamespace

from callboard.actors.dispatcher import Dispatcher
from callboard.core.messages import FlowsDue
from callboard.core.records import Epoch


def test_workflows_resume_after_a_late_term_renewal():
    """It comes behind this message, if an answer of the store took long; no notification may come for hours."""
    reported = []
    leader = SimpleNamespace(
        _epoch=Epoch(1, "boot-1"),
        _rounds=SimpleNamespace(process_feed=None),
        _trusted=lambda: False,
        _check_sessions_s=lambda: 0.5,
        later=lambda delay_s, message: reported.append((delay_s, message)),
    )
    leader._attempt = partial(Dispatcher._attempt, leader)
    leader.advance_flows = partial(Dispatcher.advance_flows, leader)
    Dispatcher.timer_due(leader, FlowsDue())
    assert reported == [(0.5, FlowsDue())]
