"""The change feed: job changes that the leader must see. The store records each in the transaction that makes it.

Only the leader advances workflows (`core/workflows/progress.py`) and admits jobs with keys
(`core/limits/admission.py`). A job that joins a wait list for admission is reported as `core.storage.key_lists.Joined`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState
from callboard.core.storage.ids import MEMBER, flow_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import JobChange

LIMITED: Final = "~"
"""The prefix of a job's id in changes that are meant for admission control."""
COMPLETIONS_TOPIC: Final = "completions"
"""A store may notify its listeners instead of those of "flows", if it has only added completions for admission."""

_OVER: Final = frozenset({JobState.COMPLETED, JobState.FAILED, JobState.CANCELLED, JobState.FORGOTTEN})


def concerns_workflows(job_id: str, was: JobState | None, to: JobState, *, flow: bool) -> bool:
    """Return True if workflows need this change: a workflow is pushed, or it or one of its jobs ends or is revived.

    Args:
        job_id: The job's id.
        was: Its previous state, or None if it is being pushed.
        to: Its new state.
        flow: The job represents a workflow.
    """
    if was is None:
        return flow
    return (flow or MEMBER in job_id) and ((was in _OVER) is not (to in _OVER) or to is JobState.FORGOTTEN)


def concerns_admission(was: JobState | None, to: JobState) -> bool:
    """Return True if admission control needs this change of a limited job, which may no longer need its keys.

    A job in a wait list holds nothing, but its end makes the leader count again.

    Args:
        was: Its previous state, or None if it is being pushed.
        to: Its new state.
    """
    return (to in _OVER and was not in _OVER) or (to is JobState.DELAYED and was is JobState.RUNNING)


def flows_in(feed: Iterable[JobChange]) -> Iterator[str]:
    """Return the ids of the workflows that these changes affect."""
    return (flow for one in feed if (flow := flow_of(one.job_id)))
