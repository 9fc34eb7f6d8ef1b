"""A job's runs as an application sees them, from its stored history."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from callboard.core.error_record import read_error
from callboard.core.lifecycle import Event
from callboard.core.records import JobState
from callboard.core.storage.history import may_have_run
from callboard.core.storage.store_clock import instant

if TYPE_CHECKING:
    from collections.abc import Iterator
    from datetime import datetime

    from callboard.core.records import JobRecord

_OUTCOMES: Final = {
    event.value: outcome
    for outcome, events in {
        "failed": (Event.RETRY, Event.FAIL, Event.FAIL_TO_HOOK),
        "lost": (Event.LOSE, Event.DOUBT, Event.LOSE_ONCE, Event.LOSE_ONCE_TO_HOOK, Event.QUARANTINE),
        "snoozed": (Event.SNOOZE,),
        "slept": (Event.SLEEP,),
        "cancelled": (Event.CANCEL,),
        "interrupted": (Event.RELEASE,),
    }.items()
    for event in events
}
_BEFORE_HOOK: Final = (Event.FAIL_TO_HOOK.value, Event.LOSE_ONCE_TO_HOOK.value)


@dataclass(frozen=True, slots=True)
class JobRun:
    """One run of a job, as in `JobView.runs`. Times are by the store's clock.

    Attributes:
        outcome: "running", "completed", "failed", "snoozed", "slept", "cancelled", "interrupted" (its node stopped) or
            "lost" (its node died). Only a run that completed or failed is an attempt.
        started_at: Its start. A run that ended before its start was stored has its end here.
        finished_at: Its end, or None while it runs.
        node: The node that ran it.
        error_kind: The kind of its error. Empty if it had none.
        error: That error's message.
        traceback: That error's traceback.
    """

    outcome: str
    started_at: datetime
    finished_at: datetime | None
    node: str
    error_kind: str = ""
    error: str = ""
    traceback: str = field(default="", repr=False)


def runs_of(job: JobRecord) -> tuple[JobRun, ...]:
    """Return the retained runs of a job, oldest first, without those of its `on_failure`."""
    return tuple(_runs(job))


def _runs(job: JobRecord) -> Iterator[JobRun]:
    is_in_hook = False
    for run in job.history:
        outcome = _OUTCOMES.get(run.end)
        if outcome and not is_in_hook and run.assigned_ms and may_have_run([run]):
            # A loss is noticed long after the run's start.
            started_ms = run.started_ms or (run.taken_ms if outcome == "lost" else run.ended_ms)
            yield JobRun(outcome, instant(started_ms), instant(run.ended_ms), run.node, *read_error(run.error))
        is_in_hook = run.end in _BEFORE_HOOK or (is_in_hook and run.end != Event.OPERATOR_RETRY.value)
    if job.token is None or is_in_hook:
        return
    if job.state is JobState.COMPLETED and job.finished_ms:
        yield JobRun("completed", instant(job.started_ms or job.finished_ms), instant(job.finished_ms), job.node or "")
    elif job.state is JobState.RUNNING and job.started_ms:
        yield JobRun("running", instant(job.started_ms), None, job.node or "")
