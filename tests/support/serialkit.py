"""Jobs with serial keys, and a cluster that runs them step by step."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from admissionkit import Leader
from storekit import Rig, ids, job

from callboard.core.records import NewJob, OutcomeKind
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec
from callboard.monitoring.why import reason_of


def serial(
    *job_ids: str,
    key: str = "k",
    keys: tuple[str, ...] = (),
    tenant: str | None = None,
    may_wait: bool = True,
    holds: bool = False,
    **options: Any,
) -> list[NewJob]:
    spec = KeySpec(
        options.get("queue", "q"),
        keys,
        tenant and Tenant(tenant),
        options.get("priority", 0),
        may_wait,
        key,
        holds=holds,
    )
    return [job(job_id, gate=pack_key_spec(spec), **options) for job_id in job_ids]


class Cluster:
    """A leader and a node, step by step."""

    def __init__(self, rig: Rig) -> None:
        self.rig, self.leader, self.session = rig, Leader(rig), rig.node()
        self.runs = {}

    def take(self) -> str:
        """Let the leader decide, and return the ids that the node gets."""
        self.leader.settle()
        self.rig.store.promote_due(self.rig.epoch, 100)
        self.rig.assign(self.session, 10)
        taken = self.rig.take(self.session)
        self.runs |= {one.id: one for one in taken}
        return "".join(ids(taken))

    def end(self, job_ids: str, kind: OutcomeKind = OutcomeKind.COMPLETED, **more: Any) -> None:
        for one in job_ids:
            self.rig.succeed(self.session, self.runs[one], kind, **more)

    def drain(self) -> str:
        """Complete all jobs, and return them as they came together."""
        batches = []
        while taken := self.take():
            batches.append(taken)
            self.end(taken)
        return " ".join(batches)

    def elect(self) -> None:
        self.rig.depose()
        self.leader.admission_control.begin()

    def allow_batches(self) -> None:
        self.leader.settle()
        self.leader.admission_control._admission.serial.spare = {"q": 5}

    def why(self, job_id: str):
        store = self.rig.store
        return reason_of(
            SimpleNamespace(store=store, living=store.sessions, _keys=None, trouble=str), self.rig.record(job_id)
        )
