"""A leader that admits jobs with keys, step by step."""

from __future__ import annotations

from storekit import Rig, job

from callboard.actors.leader import workflows
from callboard.actors.leader.admission import AdmissionControl
from callboard.core.limits.stored_admission import read_holders
from callboard.core.limits.stored_stops import order_stop
from callboard.core.messages import StopKey
from callboard.core.records import (
    ADMITTED,
    JobState,
    NewJob,
)
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

S = JobState


class Leader:
    """Admits the jobs that have room."""

    def __init__(self, rig: Rig, store=None) -> None:
        self.rig, self._store = rig, store
        self.admission_control = AdmissionControl(store or rig.store)

    def settle(self) -> int:
        return workflows.settle(self._store or self.rig.store, self.rig.epoch, 500, self.admission_control)


def limited(
    *job_ids: str, keys: tuple[str, ...] = ("k",), tenant: str | None = None, **options: object
) -> list[NewJob]:
    spec = pack_key_spec(KeySpec("q", keys, tenant and Tenant(tenant), 0))
    return [job(job_id, gate=spec, **options) for job_id in job_ids]


def line_of(rig: Rig, job_id: str) -> str | None:
    """Return the job's admission wait list; ADMITTED: it holds its keys; None: neither."""
    found = rig.store.job(job_id)
    if found is not None and found.state is S.WAITING:
        return found.list_name
    return ADMITTED if read_holders(rig.store, [job_id]) else None


def stop(rig: Rig, key: str = "k", for_s: float | None = None) -> None:
    until_ms = None if for_s is None else rig.store.store_now_ms() + round(for_s * 1000)
    order_stop(rig.store, StopKey(key, until_ms=until_ms, reason="503", by="ada"))
