"""The ids of a workflow's jobs: each names its workflow, its step, and its place there."""

from __future__ import annotations

from typing import Final

MEMBER: Final = "~"
"""Stands in the ids of a workflow's jobs, `FLOW~step` or `FLOW~step~17`, and in no id that a push may give."""
LONE: Final = -1
"""The place of a step's job that has no place in its id: it is the only one."""
FLOW_NAME: Final = "~workflow"
"""The name of the job that a workflow is. No name that a program gives begins so."""


def flow_of(job_id: str) -> str:
    """The workflow that a job belongs to: its own id, or the part of a member's id."""
    return job_id.partition(MEMBER)[0]


def is_member(job_id: str) -> bool:
    """Whether it is a job of a workflow."""
    return MEMBER in job_id


def step_of(job_id: str) -> tuple[str, int]:
    """The id of a member's step, and the job's place in it; LONE where it has none."""
    step_id, _, number = job_id.rpartition(MEMBER)
    return (step_id, int(number)) if MEMBER in step_id and number.isdecimal() else (job_id, LONE)


def id_in_step(step_id: str, place: int) -> str:
    """The id of a step's job."""
    return step_id if place == LONE else f"{step_id}{MEMBER}{place}"
