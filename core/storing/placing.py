"""Where a job stands after its push, and after each event that lets it wait."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.lifecycle import Event, isolated
from callboard.core.limits.lines import first_line
from callboard.core.records import JobState
from callboard.core.storing.ids import FLOW_NAME, is_member
from callboard.core.storing.lines import ALONE, FLOW, GATE_LATER, LATER, STEP
from callboard.core.storing.rank import rank

if TYPE_CHECKING:
    from callboard.core.records import NewJob


class Spot(NamedTuple):
    """A place in a line."""

    line: str
    place: int


class Placed(NamedTuple):
    """What decides where a job waits; all as it is after the event."""

    queue: str
    priority: int
    pushed_ms: int
    due_ms: int
    losses: int


def waits_for_others(job: NewJob) -> bool:
    """Whether a new job waits for other jobs. A workflow's job with keys does, too: the leader lets its step begin."""
    return job.waits or job.name == FLOW_NAME or (job.gate is not None and is_member(job.id))


def ready_at_once(job: NewJob) -> bool:
    """Whether a new job waits for nothing but a slot."""
    return job.gate is None and job.delay_s <= 0 and not waits_for_others(job)


def pushed_due_ms(job: NewJob, now_ms: int) -> int:
    """When a new job is due; 0: at no time, for it waits for something else."""
    return 0 if job.gate is not None or waits_for_others(job) else now_ms + max(0, round(job.delay_s * 1000))


def pushed_spot(job: NewJob, now_ms: int, aging_s: float) -> Spot:
    """Where a new job stands. Each place grows with the store's time, ms by ms: who does not know that passes 0."""
    if waits_for_others(job):
        return Spot((FLOW if job.name == FLOW_NAME else STEP) + job.queue, now_ms)
    if job.gate is not None:
        line, place = first_line(job.gate, round(job.delay_s * 1000))
        return Spot(line, now_ms + place)
    due_ms = pushed_due_ms(job, now_ms)
    return Spot(LATER, due_ms) if job.delay_s > 0 else Spot(job.queue, rank(job.priority, due_ms, aging_s))


def ready_spot(job: Placed, aging_s: float) -> Spot:
    """Where a job stands that is ready."""
    return Spot(ALONE + job.queue if isolated(job.losses) else job.queue, rank(job.priority, job.due_ms, aging_s))


def spot_after(
    event: Event, to: JobState, job: Placed, *, aging_s: float, asks_ms: int, ordered: Spot | None = None
) -> Spot:
    """Where a job stands that an event has made ready, delayed or waiting.

    Args:
        event: as `core.lifecycle.meant` gave it.
        to: as `core.lifecycle.landing` gave it.
        job: after the event.
        aging_s: its queue's.
        asks_ms: now, and the event's delay.
        ordered: for SHELVE and STAND_BACK, whose lines are named by who orders them. On a shelf the place is not.
    """
    if to is JobState.READY:
        return ready_spot(job, aging_s)
    if ordered is not None and event in {Event.SHELVE, Event.STAND_BACK}:
        return Spot(ordered.line, job.pushed_ms) if event is Event.SHELVE else ordered
    if to is JobState.DELAYED:
        return Spot(LATER, job.due_ms)
    return Spot(FLOW + job.queue, job.pushed_ms) if event is Event.REOPEN else Spot(GATE_LATER, asks_ms)
