"""Jobs that wait for others, and whom their ends are told to.

A step of a workflow waits for the steps before it, and the workflow itself for all of them. The lifecycle has a state
for that, WAITING. Stores have none: the jobs' table knows eight states. They keep such a job as one that is delayed
until an instant that no delay reaches, and translate here, in both directions. So cancelling, expiry, purging and
counters go on as for each delayed job.

What becomes of these jobs only the leader decides (`core/workflows/flows.py`). It learns by news, which the store
writes in the act that changes a job: `tells` says of which.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import NewJob, News

WAITS_FROM_MS: Final = 100_000_000_000_000
"""Instants from here to the shelves are none: who is due then waits for other jobs. No delay is as long."""
SHELVES_FROM_MS: Final = 200_000_000_000_000
"""Instants from here on are shelves: see `core/leading/shelves.py`."""
LINE_S: Final = 150_000_000_000.0
"""The instant, in seconds, of those that wait to be let in (`core/limits/gates.py`)."""
LINES_FROM_MS: Final = round(LINE_S * 1000)
"""From here on they are due; before it, those that wait for other jobs."""
GATE: Final = "~"
"""Stands in front of a job's id in news for those who let in."""
WAIT_S: Final = WAITS_FROM_MS / 1000
"""The delay that makes a new job one that waits: now, and that, is among those instants."""
MEMBER: Final = "~"
"""Stands in the ids of a workflow's jobs, `FLOW~step` or `FLOW~step~17`, and in no id that a push may give."""
LONE: Final = -1
"""The place of a step's job that has no place in its id: it is the only one."""
NEWER: Final = "~"
"""Stands in the store in front of the names of workflows' jobs and of jobs with keys. Stored jobs have it, and their
shelves and sealed arguments are made from the name with it."""
FLOW_NAME: Final = "~workflow"
"""The name of the job that a workflow is."""

_OVER: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED, JobState.FORGOTTEN})


def plain_name(stored: str) -> str:
    """A job's name, as people know it."""
    return stored[len(NEWER):] if stored.startswith(NEWER) and stored != FLOW_NAME else stored


def for_newer(name: str) -> str:
    """The same as it is stored of a workflow's job, or of one with keys."""
    return name if name.startswith(NEWER) else NEWER + name


def waits(due_ms: int) -> bool:
    """Whether a delayed job that is due then waits for other jobs."""
    return WAITS_FROM_MS <= due_ms < SHELVES_FROM_MS


def timeless(due_ms: int) -> bool:
    """Whether a delayed job that is due then waits for something else than time: for other jobs, or on a shelf."""
    return due_ms >= WAITS_FROM_MS


def seen_state(stored: int, due_ms: int) -> JobState:
    """The state of a row as the lifecycle has it."""
    return JobState.WAITING if stored == JobState.DELAYED and waits(due_ms) else JobState(stored)


def stored_state(state: JobState) -> int:
    """The number that stands in a row."""
    return int(JobState.DELAYED if state is JobState.WAITING else state)


def tells(job_id: str, due_ms: int, was: JobState | None, to: JobState) -> bool:
    """Whether the leader has to hear of this change: of what belongs to a workflow, that it is over, or is so no more.

    Args:
        job_id: the job's.
        due_ms: when it was due before.
        was: its state before; None: it is being pushed.
        to: its state now.
    """
    if was is None:
        return to is JobState.WAITING and MEMBER not in job_id
    if MEMBER not in job_id and not waits(due_ms):
        return False
    return (was in _OVER) is not (to in _OVER) or to is JobState.FORGOTTEN


def pushed_delay_s(job: NewJob) -> float:
    """The delay that a push writes: who must be let in waits for that first, a workflow's job for its step before."""
    return job.delay_s if job.gate is None or is_member(job.id) else LINE_S


def gate_tells(due_ms: int, was: JobState | None, to: JobState) -> bool:
    """Whether who lets in has to hear of a gated job's change: it asks to be let in, or has its keys no more.

    What waits on a shelf keeps them: it goes from there straight to a node. A push tells of lines
    (`core/limits/lines.py`), and who was put back into one is no news.

    Args:
        due_ms: when it is due now.
        was: its state before; None: it is being pushed.
        to: its state now.
    """
    if to is JobState.WAITING:
        return was is JobState.FAILED
    return to in _OVER or (to is JobState.DELAYED and was is JobState.RUNNING and not timeless(due_ms))


def flow_of(job_id: str) -> str:
    """The workflow that a job belongs to: its own id, or the part of a member's id."""
    return job_id.partition(MEMBER)[0]


def flows_in(news: Iterable[News]) -> Iterator[str]:
    """The workflows that these are about."""
    return (flow for one in news if (flow := flow_of(one.job_id)))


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
