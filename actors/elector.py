"""The Elector actor, which runs the state machine of `core/cluster/election.py`."""

from __future__ import annotations

from typing import assert_never

from callboard.actors.framework.base import CLUSTER, DISPATCHER, SCHEDULER, SUPERVISOR, Actor, Parts, handles
from callboard.core.cluster import election
from callboard.core.messages import (
    Begin,
    Campaign,
    CampaignAnswer,
    ClusterChanged,
    ElectionTick,
    Hello,
    Hold,
    Lead,
    Message,
    Progress,
    Renew,
    RenewAnswer,
    Resign,
    ResignAnswer,
    Resigned,
    StepDown,
    TermLost,
    Trust,
)

LEADER_ACTORS = (DISPATCHER, SCHEDULER)
"""The actors that do the leader's work."""


class Elector(Actor):
    """The actor that feeds events to the election state machine and routes its actions."""

    def __init__(self, name: str, parts: Parts) -> None:
        super().__init__(name, parts)
        # A lease may last only ten round trips to a server, and an assign that must connect can take as many.
        spare_renewals = 1 if parts.config.on_server else 0
        self._state = election.start(parts.info.boot_id, parts.config.lease_ttl_s, spare_renewals=spare_renewals)
        self._backend_error = ""

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Campaign at once, unless this node never leads."""
        self.handle_event(ElectionTick())

    @handles(ElectionTick, ClusterChanged, Progress, ResignAnswer, TermLost)
    def handle_event(self, event: election.Event) -> None:
        """Pass an event to the state machine, and carry out its actions."""
        if not self.parts.config.lead:  # this node never leads, whatever the event
            return
        self._state, actions = election.step(self._state, event, self.now(), self.parts.draw())
        for action in actions:
            self._perform(action)

    @handles(CampaignAnswer, RenewAnswer)
    def answered(self, message: CampaignAnswer | RenewAnswer) -> None:
        """Pass a backend reply to the state machine, and log each outage once."""
        if message.error and message.error != self._backend_error:
            self.emit("elector.backend_failed", error=message.error)
        self._backend_error = message.error
        self.handle_event(message)

    @handles(Hold)
    def hold(self, _message: Hold) -> None:
        """Resign, because the node is stopping."""
        if self.parts.config.lead:
            self.handle_event(election.StopRequested())
        else:
            self.tell(SUPERVISOR, Resigned())

    @handles(Hello)
    def hello(self, message: Hello) -> None:
        """Send the current term to an actor that has just started."""
        if self._state.term is not None:
            self.tell(message.actor, Lead(self._state.term, self._state.trusted_until_s))

    def _perform(self, action: election.Action) -> None:
        match action:
            case Campaign() | Renew() | Resign():
                self.tell(CLUSTER, action)
            case Lead(term, _):
                self.emit("elector.elected", term=term.number, ttl_s=term.ttl_s)
                self._tell_leader_actors(action)
            case Trust():
                self._tell_leader_actors(action)
            case StepDown(reason, term):
                self.emit("elector.stepped_down", term=term and term.number, reason=reason)
                self._tell_leader_actors(action)
            case Resigned():
                self.tell(SUPERVISOR, action)
            case election.WakeAt(at_s):
                self.later(max(0.0, at_s - self.now()), ElectionTick())
            case _:
                assert_never(action)

    def _tell_leader_actors(self, message: Message) -> None:
        for name in LEADER_ACTORS:
            self.tell(name, message)

    def release(self) -> None:
        """Step down and resign any current term, since a node can't lead without its Elector."""
        if self._state.term is not None:
            self._tell_leader_actors(StepDown("the elector ended"))
            self.tell(CLUSTER, Resign(self._state.attempt + 1, self._state.term))
