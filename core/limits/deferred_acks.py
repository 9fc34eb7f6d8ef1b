"""Completions that start no job stay in the change feed for a moment, to share the leader's next write.

To the store that is only a slower leader, so no rule depends on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.key_lists import serial_of_list, unpack_joined

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from callboard.core.limits.serial import SerialKeys
    from callboard.core.records import AdmissionStep, FlowChanges, JobChange

DEFER_MS: Final = 100
ITEMS_MAX: Final = 4
"""The most items that wait, apart from those of serial batches. Each round reads them again."""
UNREAD_MAX: Final = 100
"""With more admitted jobs, completions are always read at once. Each notification would check all of these jobs."""
GATHER_S: Final = 0.001
GATHER_MAX_S: Final = 0.02
"""Cap on the time that changes accumulate, `GATHER_S` per remaining job, while only serial batches are running."""


def has_only_feed(found: FlowChanges) -> bool:
    """Return whether the whole change feed was read, and no check, wake-up or saga is due soon."""
    due_ms = [*(call.position for call in found.calls), *([] if found.saga_ms is None else [found.saga_ms])]
    return not found.more and not found.due_checks and all(at_ms >= found.now_ms + DEFER_MS for at_ms in due_ms)


def may_defer(found: FlowChanges, concluded: Container[str]) -> bool:
    """Return whether there is nothing to do but for completions of admitted jobs, and of `concluded` workflows."""
    return (
        0 < len(found.feed) <= ITEMS_MAX
        and has_only_feed(found)
        and all(
            one.state is JobState.COMPLETED and (one.job_id.startswith(LIMITED) or one.job_id in concluded)
            for one in found.feed
        )
    )


def left_in_batches(feed: Iterable[JobChange], serial: SerialKeys) -> int:
    """Return the fewest jobs left of the serial batches that these changes concern.

    It is 0 unless each change is a completion within a batch, or a push behind one.
    """
    completed: dict[str, set[str]] = {}
    for one in feed:
        job_id = one.job_id.removeprefix(LIMITED)
        key = None
        if one.job_id.startswith(LIMITED) and one.state is JobState.COMPLETED:
            key = serial.key_of(job_id)
        elif one.job_id == LIMITED and one.state is JobState.WAITING and (joined := unpack_joined(one.data)):
            key = serial_of_list(joined.wait_list)
        if key is None:
            return 0
        completed.setdefault(key, set()).add(job_id)
    return min((serial.left_in_batch(key, job_ids) for key, job_ids in completed.items()), default=0)


def gather_s(steps: Iterable[AdmissionStep], serial: SerialKeys) -> float:
    """Return how long changes may accumulate. A round per job of a batch would cost more than the jobs do."""
    left = (serial.left_in_batch(step.ticket.key) if step.ticket else 0 for step in steps)
    return least_run_s(min(left, default=0))


def least_run_s(jobs: int) -> float:
    """Return a time within which a serial batch with so many jobs left hardly ends."""
    return max(0.0, min(GATHER_S * (jobs - 1), GATHER_MAX_S))
