"""A key whose brief jobs are prefetched to a node, step by step."""

from __future__ import annotations

from typing import Any

from admissionkit import Leader
from storekit import Rig, job, pools

from callboard.core.limits.handover import Handover
from callboard.core.limits.start_permits import hand_over, take_permits
from callboard.core.limits.stored_admission import read_holders, set_key_limit
from callboard.core.records import KeyLimit, NewJob, NodeInfo, TakenJob
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.core.storage.permits import USED, is_prefetched

NAMES = "abcdefghij"


def patient(*job_ids: str, keys: tuple[str, ...] = ("k",), tenant: str | None = None, **options: Any) -> list[NewJob]:
    spec = pack_key_spec(KeySpec("q", keys, tenant and Tenant(tenant), 0, may_wait=True))
    return [job(job_id, gate=spec, **options) for job_id in job_ids]


def prefetched(rig: Rig, among: str = NAMES) -> str:
    return "".join(sorted(row.id for row in read_holders(rig.store, list(among)) if is_prefetched(row.position)))


def with_leave(rig: Rig) -> str:
    return "".join(sorted(row.id for row in read_holders(rig.store, list(NAMES)) if not row.position & USED))


class Busy:
    """A key for two, whose jobs `a` and `b` were brief: `c` and `d` hold it on a node, where `e` and `f` wait."""

    def __init__(
        self,
        rig: Rig,
        jobs: list[NewJob] | None = None,
        limit: KeyLimit | None = None,
        took_s: float = 0.1,
    ) -> None:
        self.rig, self.leader = rig, Leader(rig)
        self.session = self._join("n1")
        set_key_limit(rig.store, "k", limit or KeyLimit(2))
        rig.store.push(jobs or patient(*NAMES))
        first = rig.run(self.session, self.leader.settle())
        rig.clock.advance(took_s)
        for one in first:
            rig.succeed(self.session, one)
        self.runs: dict[str, TakenJob] = {}
        self.take(self.leader.settle())

    def _join(self, node: str) -> int:
        return self.rig.store.open_session(NodeInfo(node, node), 5.0, pools("q", capacity=10))

    def replace_node(self) -> None:
        """Let the node die, and another one take its four jobs."""
        self.rig.end(self.session)
        self.leader.settle()
        self.session = self._join("n2")
        self.take(4)

    def take(self, jobs: int) -> None:
        self.runs |= {one.id: one for one in self.rig.get(self.session, jobs)}

    def hand_over(self, *pairs: str) -> None:
        hand_over(self.rig.store, [Handover(self.runs[giver].held, self.runs[taker].held) for giver, taker in pairs])

    def complete(self, job_id: str) -> None:
        self.rig.succeed(self.session, self.runs[job_id])

    def leave(self, job_id: str) -> str:
        leave = take_permits(self.rig.store, [self.runs[job_id]])
        return "starts" if leave.free or leave.counted else "waits" if leave.prefetched else "goes back"
