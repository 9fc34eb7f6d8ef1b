"""An actor's hold on the leadership: the term, its epoch, its trust deadline, and the store's availability."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from callboard.actors.framework.base import ELECTOR, Actor, Component, Parts, handles
from callboard.core.errors import QueueError, StaleEpoch, StoreError, TermRefused, Unavailable
from callboard.core.messages import Message, Progress, StepDown, Trust
from callboard.core.records import Epoch, Term, TermClaim

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import Subscription


class Leadership(Actor):
    """An actor that acts as leader only while `_trusted` holds."""

    def __init__(self, name: str, parts: Parts) -> None:
        super().__init__(name, parts)
        self._term: Term | None = None
        self._epoch: Epoch | None = None
        self._trusted_until_s = -math.inf

    @handles(Trust)
    def trust(self, message: Trust) -> None:
        """Extend the trust deadline after a renewal."""
        if message.term == self._term:
            self._trusted_until_s = message.trusted_until_s

    def _trusted(self) -> bool:
        if self._term is not None and self.now() >= self._trusted_until_s:
            self._apply_queued_renewals()
        return self._term is not None and self.now() < self._trusted_until_s

    def _apply_queued_renewals(self) -> None:
        """Extend the deadline in the middle of a handler. With a distant store, every round can outlast it."""
        queued = self._mailbox.peek_control()
        if not any(isinstance(message, StepDown) for message in queued):
            for message in queued:
                if isinstance(message, Trust):
                    self.trust(message)

    def _follow(self) -> None:
        if self._epoch is not None and self.parts.epoch[0] == self._epoch.number:
            self.parts.epoch[0] = 0  # events of a follower carry no epoch
        self._term = None
        self._epoch = None
        self._trusted_until_s = -math.inf

    def _store_epoch(self, term: Term) -> Epoch:
        """Begin the term in the store and return its epoch. Idempotent; raises like `begin_term`."""
        cluster = self.parts.cluster
        claim = TermClaim(cluster.cluster_id, cluster.characteristics.name, term.number, term.owner)
        before = self.parts.store.fence()
        if (before.owner, before.term_number) != (term.owner, term.number):  # else the other actor has begun the term
            self.parts.deposed[0] = before.owner if before.owner != term.owner else ""
        try:
            self._epoch = self.parts.store.begin_term(claim)
        except TermRefused:
            if not self._has_backend_gone_back(term, claim):
                raise
            self.emit("cluster.restored", term=term.number, last_term=before.term_number)
            self.parts.store.adopt(claim.cluster_id, claim.backend)
            self._epoch = self.parts.store.begin_term(claim)
        self.parts.epoch[0] = self._epoch.number
        self.parts.led.add(self._epoch.number)
        return self._epoch

    def _has_backend_gone_back(self, term: Term, claim: TermClaim) -> bool:
        """Return True if the store's own backend still renews a term that the store has just refused as too old.

        A backend ends a term before it grants a higher number. So this one has lost its later terms, as when it is
        restored from a backup. The store's epochs grow all the same, and fence off whoever led in those terms.
        """
        fence = self.parts.store.fence()
        if (fence.cluster_id, fence.backend) != (claim.cluster_id, claim.backend):
            return False
        try:
            return self.parts.cluster.renew(term, term.ttl_s)
        except QueueError:  # nothing is proven, and the Elector logs the outage
            return False


class LeaderTopics(Component):
    """The subscriptions of a leader. On a server a follower has none, or each job would notify every node."""

    def __init__(self, actor: Actor, messages: Mapping[str, Message]) -> None:
        """Start unsubscribed. `messages` has what the actor gets for each topic."""
        super().__init__(actor)
        self._actor = actor
        self._callbacks = {topic: actor.callback_for(self.name, message) for topic, message in messages.items()}
        self._subscriptions: list[Subscription] = []
        self._io: IoThread | None = None

    def begin(self) -> None:
        """Subscribe for good if the store is on this machine."""
        if not self.parts.config.on_server:
            self._subscribe()

    def lead(self) -> None:
        """Subscribe on a thread, since that waits for the server. Then make up for what was sent meanwhile."""
        if self.parts.config.on_server:
            self._io = self._io or self._actor.io_thread("leader-topics")
            for call in (self._subscribe, *self._callbacks.values()):
                self._io.run(call)

    def follow(self) -> None:
        """End the subscriptions of `lead`."""
        if self._io is not None:
            self._io.run(self._unsubscribe)

    def close(self) -> None:
        """End all subscriptions, and the thread."""
        if self._io is None:
            self._unsubscribe()
        else:
            self.follow()
            self._io.close()

    def _subscribe(self) -> None:
        if not self._subscriptions:
            self._subscriptions = [self.parts.store.listen(*one) for one in self._callbacks.items()]

    def _unsubscribe(self) -> None:
        while self._subscriptions:
            self._subscriptions.pop().close()


class LeaderHealth(Component):
    """The judge of whether a leader gets its work done. It reports progress, or gives up the term."""

    def __init__(self, actor: Actor, lost: Callable[[str], None]) -> None:
        """Start with the store available. `lost` ends the term, if there is one, for the given reason."""
        super().__init__(actor)
        self._lost = lost
        self._reported_s = -math.inf
        self._store_away = self._flaps = False
        self._failed_s = -math.inf
        self._patient_until_s = math.inf
        self._has_timed_out = False

    def reset(self) -> None:
        """Forget the failed calls, so that the leader again has a whole lease in which to reach the store."""
        self._patient_until_s = math.inf
        self._has_timed_out = False

    def report_progress(self, least_s: float | None = None) -> None:
        """Report progress to the Elector, at a limited rate.

        Every store reply counts as progress: with a distant store, a round can last a whole lease and delay polls.
        After a timeout, nothing counts until the store is back, or the lease would outlast the next timeout too.
        """
        if self._has_timed_out:
            return
        now_s = self.now()
        if now_s - self._reported_s >= (self.parts.config.lease_ttl_s / 12 if least_s is None else least_s):
            self._reported_s = now_s
            self.tell(ELECTOR, Progress())

    def attempt[*Args, T](self, operation: Callable[[*Args], T], *args: *Args) -> T | None:
        """Call the store. Return None if it is unavailable, or if it rejects this leader, which then steps down."""
        started_s = self.now()
        try:
            return operation(*args)
        except (StaleEpoch, TermRefused, StoreError) as error:
            self._lost(str(error))
        except Unavailable as error:
            waited_s = self.now() - max(started_s, self._reported_s)
            self._has_timed_out |= waited_s >= self.parts.config.lease_ttl_s / 2
            self._away(error)
        return None

    def _away(self, error: Exception) -> None:
        ttl_s = self.parts.config.lease_ttl_s
        if not self._store_away:
            self._store_away, self._flaps = True, self.now() < self._failed_s + ttl_s
            self.emit("dispatcher.store_away", error=str(error))
        self._failed_s = self.now()
        self._patient_until_s = min(self._patient_until_s, self.now() + ttl_s)
        if self.now() > self._patient_until_s:
            # A separate cluster backend would renew the term for ever, though other nodes may reach the store.
            self._lost(f"it was out of this node's reach for {ttl_s:g} s: {error}")

    def back(self) -> None:
        """Record that the store has answered."""
        self.reset()
        # A full disk fails writes between reads that succeed. That is one outage, which ends after a quiet lease.
        if self._store_away and not (self._flaps and self.now() < self._failed_s + self.parts.config.lease_ttl_s):
            self._store_away = False
            self.emit("dispatcher.store_back")
