"""The Cluster actor: wraps the cluster backend, with locks, election, registration and broadcast."""

from __future__ import annotations

import math
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.actors.admin.broadcast import Broadcasts
from callboard.actors.framework.base import DISPATCHER, ELECTOR, Actor, Component, Parts, handles
from callboard.core.cluster import election
from callboard.core.cluster.election import answer_to
from callboard.core.cluster.foreign_leader import ForeignLeader, checked, checked_member, remedy, unread
from callboard.core.errors import ClusterReset, QueueError
from callboard.core.messages import (
    AskMembers,
    Begin,
    BroadcastDue,
    Campaign,
    ClusterChanged,
    JoinCluster,
    LeaveCluster,
    MembersSeen,
    Renew,
    Resign,
    SendNudge,
)
from callboard.core.records import Term

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.actors.framework.base import Parts
    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import Subscription
    from callboard.core.records import NodeInfo, SessionView

NUDGE_S: Final = 0.05
"""Minimum interval between nudges. One covers all earlier admin commands."""
CHECK_EVERY: Final = 3
"""Interval between checks of whether this node is an election candidate, in session TTLs."""
QUIET_EVERY: Final = 30
"""That interval while the store's own cluster reports no change."""


class ForeignLeaderWatch(Component):
    """A check that reads the store until the leader is known to be ours, on its own thread so no campaign waits."""

    def __init__(self, actor: Actor) -> None:
        super().__init__(actor)
        self._actor = actor
        self._io: IoThread | None = None
        self._state = ForeignLeader()
        self._is_checking = False

    def stands(self, term: Term | None) -> bool:
        """Observe the current term, and return whether this node may campaign once there is no leader."""
        if term is not None and not self._is_checking and not (self._state.ours and self._state.number == term.number):
            self._is_checking = True
            self._io = self._io or self._actor.io_thread("cluster-rivals")
            self._io.run(partial(self._check_candidacy, term))
        return self.now() >= self._state.stands_from_s

    def check_leader(self) -> None:
        """Observe the current term on a node that never campaigns, until its store has had a leader."""
        if not self._state.home:
            with suppress(QueueError):  # registration logs the outage
                self.stands(self.parts.cluster.leader())

    def won(self) -> None:
        """Record that this node leads."""
        self._state = ForeignLeader(home=True)

    def close(self) -> None:
        """End the thread, if there is one."""
        io, self._io = self._io, None
        if io is not None:
            io.close()

    def _check_candidacy(self, term: Term) -> None:
        store, before = self.parts.store, self._state
        try:
            fence = store.fence()
            session = self._session_of(term.owner)
            self._state = checked(before, term, fence, session, self.now(), self.parts.config.lease_ttl_s)
            is_unknown = session is None and not (self._state.home or self._state.foreign_owner)
            # Read the session again: the owner may have opened it and registered since the first read.
            if is_unknown and self._member(term.owner) is not None and self._session_of(term.owner) is None:
                self._state = checked_member(self._state, term, self.now(), self.parts.config.lease_ttl_s)
            if self._state.foreign_owner and self._state.foreign_owner != before.foreign_owner:
                self._log_foreign_leader(term.owner)
        except QueueError:  # the Heartbeat logs store outages, the Elector backend outages
            self._state = unread(before)
        finally:
            if self._state.ours:
                self.close()
            self._is_checking = False

    def _session_of(self, owner: str) -> SessionView | None:
        return next((view for view in self.parts.store.sessions() if view.info.boot_id == owner), None)

    def _member(self, owner: str) -> NodeInfo | None:
        return next((info for info in self.parts.cluster.nodes() if info.boot_id == owner), None)

    def _log_foreign_leader(self, owner: str) -> None:
        leader = self._member(owner)
        self.emit(
            "cluster.other_store",
            leader="" if leader is None else leader.node,
            host="" if leader is None else leader.host,
            remedy=remedy(self.parts.config.place_option),
        )


class ClusterActor(Actor):
    """The actor that calls the cluster backend. Renewals have their own thread, so that nothing delays them."""

    def __init__(self, name: str, parts: Parts) -> None:
        """Initialise the state; `Begin` opens the resources."""
        super().__init__(name, parts)
        self._renewals: IoThread | None = None
        self._calls: IoThread | None = None
        self._broadcast_io: IoThread | None = None
        self._broadcasts: Broadcasts | None = None
        self._foreign_leader: ForeignLeaderWatch | None = None
        self._nudged_s = -math.inf
        self._reset_since_s = math.inf
        self._watch: Subscription | None = None
        self._candidate = election.Candidate()
        self._term: Term | None = None
        self._read_term_at_s = self._read_members_at_s = -math.inf

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Open the threads and watch leadership and membership."""
        self._renewals = self.io_thread("cluster-renew")
        self._calls = self.io_thread("cluster")
        self._broadcast_io = self.io_thread("cluster-post")
        self._broadcasts = Broadcasts(self, self._broadcast_io)
        self._broadcasts.due()
        if self.parts.config.place_option:
            self._foreign_leader = ForeignLeaderWatch(self)
        if self.parts.config.lead:
            self._watch = self.parts.cluster.watch(self._changed)
        self.emit(
            "cluster.connected",
            backend=self.parts.cluster.characteristics.name,
            cluster_id=self.parts.cluster.cluster_id,
        )

    def _changed(self) -> None:
        self._read_term_at_s = self._read_members_at_s = -math.inf
        self.tell(ELECTOR, ClusterChanged())
        self.parts.cluster_changed()

    @handles(Campaign)
    def campaign(self, message: Campaign) -> None:
        """Try to become leader, if this node is a candidate."""

        def call() -> None:
            term = self._answer(
                message,
                lambda: (
                    self.parts.cluster.campaign(self.parts.info.boot_id, message.ttl_s)
                    if self._may_campaign()
                    else None
                ),
            )
            if not isinstance(term, Term):  # after the reply, so that no campaign waits for the member list
                self._check_candidacy()
            elif self._foreign_leader is not None:
                self._foreign_leader.won()

        self._run(self._calls, call)

    def _answer(self, message: Campaign | Renew | Resign, operation: Callable[[], Term | bool | None]) -> object:
        """Run the Elector's request, send it the result, and return that result."""
        try:
            result: Term | bool | QueueError | None = operation()
        except QueueError as error:
            result = error
        self.tell(ELECTOR, answer_to(message, result))
        return result

    def _may_campaign(self) -> bool:
        """Check for a leader, on the call thread. That is cheaper than a failed campaign, and reveals a dead one."""
        term = self._leader()
        led = term is not None
        if self._foreign_leader is not None and not self._foreign_leader.stands(term):
            return False
        if self._candidate.stands:
            return not led
        self._candidate, may = election.may_campaign(self._candidate, self.now(), led=led)
        return may

    def _leader(self) -> Term | None:
        """Return the current term. If its leader is provably dead, resign on its behalf."""
        term = self._read_term()
        if term is None or not self.parts.has_ended(term.owner):
            return term
        self._term = None
        self.parts.cluster.resign(term)
        self.emit("cluster.dead_leader", term=term.number)
        return None

    def _read_term(self) -> Term | None:
        """Return the current term. The store's own cluster reports a term's end, so a known one needs no read."""
        config = self.parts.config
        is_known = self._term is not None and self.parts.serving[0] and self.now() < self._read_term_at_s
        if not (config.cluster_in_store and is_known):
            self._term, self._read_term_at_s = None, self.now() + CHECK_EVERY * config.session_ttl_s
            self._term = self.parts.cluster.leader()
        return self._term

    def _check_candidacy(self) -> None:
        """Recheck this node's candidacy, if due. It stays unchanged if the backend is unavailable."""
        config, now_s = self.parts.config, self.now()
        if now_s < self._candidate.check_at_s or (config.cluster_in_store and now_s < self._read_members_at_s):
            return
        self._read_members_at_s = now_s + QUIET_EVERY * config.session_ttl_s
        with suppress(QueueError):  # election and registration log the outage
            members = self.parts.cluster.nodes()
            again_s = now_s + CHECK_EVERY * config.session_ttl_s
            self._candidate = election.checked(
                self._candidate, self.parts.info, members, config.candidates_max, again_s
            )

    @handles(Renew)
    def renew(self, message: Renew) -> None:
        """Renew exactly this term."""
        self._run(
            self._renewals, lambda: self._answer(message, lambda: self.parts.cluster.renew(message.term, message.ttl_s))
        )

    @handles(Resign)
    def resign(self, message: Resign) -> None:
        """End exactly this term. Use the renewal thread, so that no renewal follows."""
        self._run(self._renewals, lambda: self._answer(message, lambda: self.parts.cluster.resign(message.term)))

    @handles(JoinCluster)
    def join(self, message: JoinCluster) -> None:
        """Register the node, or stay registered."""

        def call() -> None:
            started_s = self.now()
            try:
                self.parts.cluster.register(message.info, message.ttl_s)
                self.parts.registered_s[0] = started_s
            except QueueError as error:
                self.emit("cluster.register_failed", error=str(error))
                if isinstance(error, ClusterReset):
                    self._confirm_reset(error, started_s)
                return
            self._reset_since_s = math.inf
            if self._foreign_leader is not None and not (self.parts.config.lead or self.parts.config.cluster_in_store):
                self._foreign_leader.check_leader()

        self._run(self._calls, call)

    def _confirm_reset(self, error: ClusterReset, asked_s: float) -> None:
        """Stop the node if the backend stays empty for a lease TTL. One answer may come from a server that starts."""
        if self.parts.config.cluster_in_store:  # the Heartbeat exits when the store is emptied
            return
        self._reset_since_s = min(self._reset_since_s, asked_s)
        if asked_s - self._reset_since_s >= self.parts.config.lease_ttl_s:
            self.parts.cluster_reset(str(error))

    @handles(LeaveCluster)
    def leave(self, message: LeaveCluster) -> None:
        """Unregister the node."""

        def call() -> None:
            try:
                self.parts.cluster.unregister(message.boot_id)
            except QueueError as error:
                self.emit("cluster.unregister_failed", error=str(error))

        self._run(self._calls, call)

    @handles(AskMembers)
    def members(self, message: AskMembers) -> None:
        """Send the Dispatcher the current members, or None if the backend is unavailable."""

        def call() -> None:
            try:
                boot_ids = tuple(info.boot_id for info in self.parts.cluster.nodes())
            except QueueError:  # election and registration log the outage
                boot_ids = None
            self.tell(DISPATCHER, MembersSeen(message.number, boot_ids))

        self._run(self._calls, call)

    @handles(BroadcastDue)
    def broadcast_due(self, _message: BroadcastDue) -> None:
        """Retry the subscription, or log refused messages."""
        if self._broadcasts is not None:
            self._broadcasts.due()

    @handles(SendNudge)
    def nudge(self, message: SendNudge) -> None:
        """Prompt other nodes to read new commands before their next heartbeat. Store notifications may miss them."""
        wait_s = self._nudged_s + NUDGE_S - self.now()
        if wait_s > 0.0:
            self.later(wait_s, message)
        elif self._broadcasts is not None:
            self._nudged_s = self.now()
            self._broadcasts.nudge()

    @staticmethod
    def _run(io: IoThread | None, call: Callable[[], object]) -> None:
        if io is not None:
            io.run(call)

    def release(self) -> None:
        """Close watch and threads; the backend belongs to the node."""
        if self._watch is not None:
            self._watch.close()
        if self._broadcasts is not None:
            self._broadcasts.close()
        if self._foreign_leader is not None:
            self._foreign_leader.close()
        for io in (self._renewals, self._calls, self._broadcast_io):
            if io is not None:
                io.close(timeout_s=2.0)  # let the final resign and leave calls finish
