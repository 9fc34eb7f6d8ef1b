"""A cluster backend with one lease and its members: goes by its own clock, and can forget what it granted."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.records import Term

from .world import Server

if TYPE_CHECKING:
    from callboard.core.records import NodeInfo

    from .notifier import SimulatedNotifier
    from .world import World


class Lease(Server):
    """What the calls of a `ClusterBackend` do when they arrive."""

    def __init__(self, world: World, bells: SimulatedNotifier) -> None:
        super().__init__("lease")
        self.world, self.bells = world, bells
        self.members: dict[str, tuple[NodeInfo, float]] = {}  # by boot id, and until when
        self.term: Term | None = None
        self.ends_at = 0.0
        self.number = 0
        self.excused: set[int] = set()  # terms that were resigned or forgotten: their leaders may still trust them

    def campaign(self, owner: str, ttl_s: float) -> Term | None:
        if self.leader() is not None:
            return None
        self.number += 1
        self.term = Term(self.number, owner, ttl_s, f"h{self.number}")
        self.ends_at = self.world.now + ttl_s
        return self.term

    def renew(self, term: Term, ttl_s: float) -> bool:
        if self.leader() != term:
            return False
        self.ends_at = self.world.now + ttl_s
        return True

    def resign(self, term: Term) -> None:
        self.excused.add(term.number)
        if self.leader() == term:
            self.term = None
            self.bells.ring("terms")

    def register(self, info: NodeInfo, ttl_s: float) -> None:
        self.members[info.boot_id] = info, self.world.now + ttl_s

    def unregister(self, boot_id: str) -> None:
        self.members.pop(boot_id, None)

    def nodes(self) -> tuple[NodeInfo, ...]:
        return tuple(info for info, until_s in self.members.values() if self.world.now < until_s)

    def leader(self) -> Term | None:
        return self.term if self.world.now < self.ends_at else None

    def forget(self) -> None:
        """A failover that lost the lease: another may win while the first still trusts its term."""
        if self.term is not None:
            self.excused.add(self.term.number)
        self.term = None
        self.members.clear()

    def keeps(self, term: Term) -> bool:
        """The term is in force, or nobody promised that it is."""
        return term.number in self.excused or self.leader() == term
