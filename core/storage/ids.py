"""Job ids that encode membership in a workflow's step or in a batch.

A batch's ids are sequential. Each has 32 hex digits: 12 for milliseconds since 1970, an `f`, 15 random ones, and 4 for
the job's position. The first 28 are the batch's head. No UUID or other generated id has an `f` as its 13th digit.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from callboard.core.errors import Conflict

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

BATCH_SPAN: Final = 4_096
"""The maximum number of jobs in a batch."""
COUNTS: Final = "f"
"""The 13th digit of a sequential id."""
HEAD: Final = "*"
"""The suffix that turns a head into a batch's id. No job's id contains it."""
_HEAD_DIGITS: Final = 28
_COUNTING: Final = re.compile(r"[0-9a-f]{12}f[0-9a-f]{15}0[0-9a-f]{3}")

MEMBER: Final = "~"
"""The separator in the ids of a workflow's jobs, `FLOW~step` or `FLOW~step~17`. Users' ids can't contain it."""
SINGLE: Final = -1
"""The index of a step's only job, whose id has no index."""
FLOW_NAME: Final = "~workflow"
"""The name of the job that represents a workflow. Users' job names can't start with `~`."""
EVENT_NAME: Final = "callboard.event"
"""The job name of a workflow step that waits for an event."""
COMPENSATIONS: Final = "undo."
"""The id prefix of a workflow that runs a job's compensations."""
CHILD: Final = "run-of-job."
"""The id prefix of child workflows. The leader wakes the parent job when they end."""
COMPENSATION_CHILD: Final = f"{CHILD}undo-"
"""The id prefix of a compensation's children, and of theirs."""
_GENERATED: Final = re.compile(r"(?:run-of-job\.)?([0-9a-f]{12})[0-9a-f]{20}(?:~|$)")
_FRESH_MS: Final = 1_000


def is_compensation(job_id: str, name: str) -> bool:
    """Return True for a workflow of compensations, and for its jobs and their descendants."""
    return job_id.startswith((COMPENSATIONS, COMPENSATION_CHILD)) and (name == FLOW_NAME or MEMBER in job_id)


def is_fresh(job_id: str, pushed_ms: int) -> bool:
    """Return True if an id was generated for the push at this time, so that no earlier job had it."""
    found = _GENERATED.match(job_id)
    return found is not None and abs(pushed_ms - int(found[1], 16)) < _FRESH_MS


def flow_of(job_id: str) -> str:
    """Return the id of a job's workflow, or the job's own id if it is not a member of one."""
    return job_id.partition(MEMBER)[0]


def within(flow_id: str, job_id: str) -> str:
    """Translate the id of a workflow, step or job to its counterpart in the workflow `flow_id`."""
    return flow_id + job_id.removeprefix(flow_of(job_id))


def is_member(job_id: str) -> bool:
    """Return True if the job belongs to a workflow."""
    return MEMBER in job_id


def step_of(job_id: str) -> tuple[str, int]:
    """Return the id of a member's step, and the job's index in it or SINGLE."""
    step_id, _, number = job_id.rpartition(MEMBER)
    return (step_id, int(number)) if MEMBER in step_id and number.isdecimal() else (job_id, SINGLE)


def id_in_step(step_id: str, position: int) -> str:
    """Return the id of a step's job."""
    return step_id if position == SINGLE else f"{step_id}{MEMBER}{position}"


def earlier_workflow(job_id: str) -> Conflict:
    """Return the error for a new workflow when an earlier one's job has one of its ids."""
    return Conflict(
        f"job {job_id} of an earlier workflow with this id is still stored, so nothing was pushed: use "
        "another id, or push it outside a transaction, which removes that job if it has completed",
        job_id,
    )


def check_workflow_ids(job_ids: Iterable[str], new: Container[str]) -> None:
    """Raise Conflict if a workflow is new and one of its jobs is not. A child's id only ever means the same child."""
    for job_id in job_ids:
        if job_id not in new and flow_of(job_id) in new and not job_id.startswith(CHILD):
            raise earlier_workflow(job_id)


def split_id(job_id: str) -> tuple[str, int] | None:
    """Return the id of the batch that may hold a job, and its position there; None if the id is not sequential.

    A single-job batch stored under the job's full id takes precedence.
    """
    if _COUNTING.fullmatch(job_id) is None:
        return None
    return job_id[:_HEAD_DIGITS] + HEAD, int(job_id[_HEAD_DIGITS:], 16)


def id_at(batch_id: str, position: int) -> str:
    """Return the id of a batch's job."""
    return f"{batch_id[:-1]}{position:04x}" if batch_id.endswith(HEAD) else batch_id


def id_after(job_id: str, offset: int) -> str:
    """Return the id that comes `offset` after a sequential id."""
    return f"{job_id[:_HEAD_DIGITS]}{int(job_id[_HEAD_DIGITS:], 16) + offset:04x}" if offset else job_id


def ids_from(job_id: str, jobs: int) -> list[str]:
    """Return `jobs` sequential ids, starting with this one."""
    if jobs == 1:
        return [job_id]
    head, first = job_id[:_HEAD_DIGITS], int(job_id[_HEAD_DIGITS:], 16)
    return [f"{head}{position:04x}" for position in range(first, first + jobs)]
