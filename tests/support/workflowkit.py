"""Workflows on a store, without a node."""

from __future__ import annotations

from dataclasses import replace

from storekit import Rig, job

from callboard.actors.leader import workflows
from callboard.core.records import NewJob
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body


def step(name: str, *after: str, jobs: int = 1, always: bool = False, many: bool = False, delay_s: float = 0.0):
    at = At.WAITS if after else At.OPEN
    return StepPlan(name, after, always, many or jobs != 1, delay_s, bytearray([at]) * jobs)


def jobs_of(flow: str, *steps: StepPlan, **options: object) -> list[NewJob]:
    """Return the jobs that a push of the workflow writes."""
    root = NewJob(flow, FLOW_NAME, "q", pack_body(steps), waits=True, **options)
    return [
        root,
        *(
            replace(job(one.job_id(flow, place)), waits=at is At.WAITS)
            for one in steps
            for place, at in enumerate(map(At, one.jobs))
        ),
    ]


def settle(rig: Rig) -> int:
    """The leader processes the whole feed; return how many jobs became ready."""
    return workflows.settle(rig.store, rig.epoch, 500)
