"""State shared by the actors that do the leader's work: the term, its epoch and its trust deadline."""

from __future__ import annotations

import math

from callboard.actors.base import Actor, Parts, handles
from callboard.core.messages import Trust
from callboard.core.records import Epoch, Term, TermClaim


class Leadership(Actor):
    """An actor that acts as leader only while `_trusted` holds."""

    def __init__(self, name: str, parts: Parts) -> None:
        """Start as a follower."""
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
        return self._term is not None and self.now() < self._trusted_until_s

    def _follow(self) -> None:
        if self._epoch is not None and self.parts.epoch[0] == self._epoch.number:
            self.parts.epoch[0] = 0  # events of a follower carry no epoch
        self._term, self._epoch, self._trusted_until_s = None, None, -math.inf

    def _store_epoch(self, term: Term) -> Epoch:
        """Begin the term in the store and return its epoch. Idempotent; raises like `begin_term`."""
        cluster = self.parts.cluster
        claim = TermClaim(cluster.cluster_id, cluster.characteristics.name, term.number, term.owner)
        before = self.parts.store.fence()
        if (before.owner, before.term_number) != (term.owner, term.number):  # else the other actor has begun the term
            self.parts.deposed[0] = before.owner if before.owner != term.owner else ""
        self._epoch = self.parts.store.begin_term(claim)
        self.parts.epoch[0] = self._epoch.number
        self.parts.led.add(self._epoch.number)
        return self._epoch
