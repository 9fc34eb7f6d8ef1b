"""Which changes of jobs the leader hears of. The store writes such news in the act that changes the job.

What becomes of workflows (`core/workflows/progress.py`) and of jobs with keys (`core/limits/admission.py`) only the
leader
decides. Who joins a line to be let in is told as `core.limits.lines.Joined`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState
from callboard.core.storage.ids import MEMBER, flow_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import JobChange

GATE: Final = "~"
"""Stands in front of a job's id in news for those who let in."""

_OVER: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED, JobState.FORGOTTEN})


def tells(job_id: str, was: JobState | None, to: JobState, *, flow: bool) -> bool:
    """Whether the leader has to hear of this change: of what belongs to a workflow, that it is over, or is so no more.

    Args:
        job_id: the job's.
        was: its state before; None: it is being pushed.
        to: its state now.
        flow: it is a workflow's own job.
    """
    if was is None:
        return flow
    return (flow or MEMBER in job_id) and ((was in _OVER) is not (to in _OVER) or to is JobState.FORGOTTEN)


def gate_tells(was: JobState | None, to: JobState, due_ms: int) -> bool:
    """Whether who lets in has to hear of a gated job's change: it may need its keys no more.

    What waits on a shelf keeps them: it goes from there straight to a node. Of a job that was in a line nothing is
    kept, but its end tells the leader to count again.

    Args:
        was: its state before; None: it is being pushed.
        to: its state now.
        due_ms: when it is due now; 0: at no time.
    """
    return (to in _OVER and was not in _OVER) or (to is JobState.DELAYED and was is JobState.RUNNING and due_ms != 0)


def flows_in(news: Iterable[JobChange]) -> Iterator[str]:
    """The workflows that these are about."""
    return (flow for one in news if (flow := flow_of(one.job_id)))
