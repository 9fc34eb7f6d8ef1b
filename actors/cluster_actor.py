"""The Cluster actor: wraps the cluster backend, with locks, election, registration and broadcast."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.actors.base import DISPATCHER, ELECTOR, Actor, Parts, handles
from callboard.actors.broadcast import Broadcasts
from callboard.actors.foreign_leader import ForeignLeaderWatch
from callboard.core.cluster import candidates
from callboard.core.cluster.election import answer_to
from callboard.core.errors import QueueError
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

    from callboard.actors.io_thread import IoThread
    from callboard.core.ports import Subscription

NUDGE_S: Final = 0.05
"""Between two nudges, at least: one speaks for all orders before it."""
LOOK_EVERY: Final = 3
"""Between two looks at the members for this node's standing, in ttls of a session."""


class ClusterActor(Actor):
    """Carries out what others ask of the backend; renewals have a thread of their own, so that nothing delays them."""

    def __init__(self, name: str, parts: Parts) -> None:
        """Nothing is open yet; Begin opens it."""
        super().__init__(name, parts)
        self._renewals: IoThread | None = None
        self._calls: IoThread | None = None
        self._letters: IoThread | None = None
        self._post: Broadcasts | None = None
        self._rivals: ForeignLeaderWatch | None = None
        self._nudged_s = -math.inf
        self._watch: Subscription | None = None
        self._standing = candidates.Candidate()

    @handles(Begin)
    def begin(self, _message: Begin) -> None:
        """Open the threads and watch leadership and membership."""
        self._renewals = self.io_thread("cluster-renew")
        self._calls = self.io_thread("cluster")
        self._letters = self.io_thread("cluster-post")
        self._post = Broadcasts(self.parts, self._letters, self.emit, self.later)
        self._post.due()
        if self.parts.config.place_option:
            self._rivals = ForeignLeaderWatch(self.parts, lambda: self.io_thread("cluster-rivals"), self.emit)
        self._watch = self.parts.cluster.watch(self.teller(ELECTOR, ClusterChanged()))
        self.emit("cluster.connected", backend=self.parts.cluster.characteristics.name,
                  cluster_id=self.parts.cluster.cluster_id)

    @handles(Campaign)
    def campaign(self, message: Campaign) -> None:
        """Try to become leader, if this node stands."""
        def call() -> None:
            term = self._answer(message, lambda: self.parts.cluster.campaign(
                self.parts.info.boot_id, message.ttl_s) if self._may_campaign() else None)
            if not isinstance(term, Term):  # behind the answer: no campaign of one who stands waits for a list
                self._look()
            elif self._rivals is not None:
                self._rivals.won()

        self._run(self._calls, call)

    def _answer(self, message: Campaign | Renew | Resign, act: Callable[[], Term | bool | None]) -> object:
        """Tell the Elector what the backend made of its request, and return that."""
        try:
            result: Term | bool | QueueError | None = act()
        except QueueError as error:
            result = error
        self.tell(ELECTOR, answer_to(message, result))
        return result

    def _may_campaign(self) -> bool:
        """On the thread for calls. To read who leads is cheaper than to campaign in vain, and shows a dead leader."""
        term = self._leader()
        led = term is not None
        if self._rivals is not None and not self._rivals.stands(term):
            return False
        if self._standing.stands:
            return not led
        self._standing, may = candidates.may_campaign(self._standing, self.now(), led=led)
        return may

    def _leader(self) -> Term | None:
        """The term in force; that of a leader that is proven to be dead is ended, as it would have itself."""
        term = self.parts.cluster.leader()
        if term is None or not self.parts.has_ended(term.owner):
            return term
        self.parts.cluster.resign(term)
        self.emit("cluster.dead_leader", term=term.number)
        return None

    def _look(self) -> None:
        """Now and then: whether this node stands. A backend that does not answer leaves it as it was."""
        config, now_s = self.parts.config, self.now()
        if now_s < self._standing.look_at_s:
            return
        with suppress(QueueError):  # campaigns and registrations tell of the outage
            members = self.parts.cluster.nodes()
            again_s = now_s + LOOK_EVERY * config.session_ttl_s
            self._standing = candidates.looked(self._standing, self.parts.info, members, config.candidates_max, again_s)

    @handles(Renew)
    def renew(self, message: Renew) -> None:
        """Keep exactly this term."""
        self._run(self._renewals, lambda: self._answer(
            message, lambda: self.parts.cluster.renew(message.term, message.ttl_s)))

    @handles(Resign)
    def resign(self, message: Resign) -> None:
        """End exactly this term; behind renewals, so that none of it comes after."""
        self._run(self._renewals, lambda: self._answer(message, lambda: self.parts.cluster.resign(message.term)))

    @handles(JoinCluster)
    def join(self, message: JoinCluster) -> None:
        """Register the node, or stay registered."""
        def call() -> None:
            try:
                self.parts.cluster.register(message.info, message.ttl_s)
            except QueueError as error:
                self.emit("cluster.register_failed", error=str(error))

        self._run(self._calls, call)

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
        """The members now; a backend that does not answer says nothing of them."""
        def call() -> None:
            try:
                boot_ids = tuple(info.boot_id for info in self.parts.cluster.nodes())
            except QueueError:  # campaigns and registrations tell of the outage
                boot_ids = None
            self.tell(DISPATCHER, MembersSeen(message.number, boot_ids))

        self._run(self._calls, call)

    @handles(BroadcastDue)
    def post_due(self, _message: BroadcastDue) -> None:
        """Subscribe again, or tell of what was refused."""
        if self._post is not None:
            self._post.due()

    @handles(SendNudge)
    def nudge(self, message: SendNudge) -> None:
        """Have the other nodes look at what was ordered: the store's bell may not reach them, and a beat is far off."""
        wait_s = self._nudged_s + NUDGE_S - self.now()
        if wait_s > 0.0:
            self.later(wait_s, message)
        elif self._post is not None:
            self._nudged_s = self.now()
            self._post.nudge()

    @staticmethod
    def _run(io: IoThread | None, call: object) -> None:
        if io is not None:
            io.run(call)  # type: ignore[arg-type]  # a local function without arguments

    def release(self) -> None:
        """Close watch and threads; the backend belongs to the node."""
        if self._watch is not None:
            self._watch.close()
        if self._post is not None:
            self._post.close()
        if self._rivals is not None:
            self._rivals.close()
        for io in (self._renewals, self._calls, self._letters):
            if io is not None:
                io.close(timeout_s=2.0)  # what was asked last, to resign and to leave, is carried out
