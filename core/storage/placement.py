"""Where a job stands after its push, and after each event that lets it wait."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.lifecycle import Event, isolated
from callboard.core.limits.wait_lists import first_line
from callboard.core.records import JobState
from callboard.core.storage.history import is_woken
from callboard.core.storage.ids import FLOW_NAME, is_member
from callboard.core.storage.wait_lists import ALONE, FLOW, GATE_LATER, LATER, STEP

if TYPE_CHECKING:
    from callboard.core.records import NewJob

AGING_STRICT_S: Final = 100 * 365 * 86_400.0
"""Aging that no job lives to see: strict priority."""
UNBEGUN_MS: Final = 10**14
"""Added to when a job expires whose step has not begun, so that no time reaches it: some 3,000 years."""
_BACK_IN: Final = {Event.REOPEN: FLOW, Event.RESUME: FLOW, Event.RERUN: STEP}


def rank(priority: int, due_ms: int, aging_s: float = AGING_STRICT_S) -> int:
    """The rank of a job; it never changes while the job waits, so an index keeps the order.

    Args:
        priority: -100 to 100; higher goes first.
        due_ms: when it was or will be due.
        aging_s: seconds of waiting that make up for one step of priority; 0 is first come, first served.
    """
    return due_ms - priority * round(aging_s * 1000)


def woken_rank(priority: int, due_ms: int, pushed_ms: int, aging_s: float) -> int:
    """Return the rank of a job that woke up at `due_ms`: half a priority higher, and no worse than at its push.

    The push matters only with aging, where half a priority may be less than the age of the backlog.
    """
    return rank(priority, min(pushed_ms, due_ms - round(aging_s * 1000) // 2), aging_s)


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
    history: bytes | None = None


def waits_for_others(job: NewJob) -> bool:
    """Whether a new job waits for other jobs. A workflow's job with keys does, too: the leader lets its step begin."""
    return job.waits or job.name == FLOW_NAME or (job.gate is not None and is_member(job.id))


def ready_at_once(job: NewJob) -> bool:
    """Whether a new job waits for nothing but a slot."""
    return job.gate is None and job.delay_s <= 0 and not waits_for_others(job)


def pushed_due_ms(job: NewJob, now_ms: int) -> int:
    """When a new job is due; 0: at no time, for it waits for something else."""
    return 0 if job.gate is not None or waits_for_others(job) else now_ms + max(0, round(job.delay_s * 1000))


def pushed_expiry_ms(job: NewJob, now_ms: int) -> int | None:
    """When a new job expires. For one that waits for other steps, that is settled by `begun_expiry_ms`."""
    if job.expires_s is None:
        return None
    return now_ms + round(job.expires_s * 1000) + (UNBEGUN_MS if is_member(job.id) and waits_for_others(job) else 0)


def begun_expiry_ms(event: Event, expires_ms: int | None, pushed_ms: int, now_ms: int) -> int | None:
    """When a job expires whose step begins by this event; None: that stays as it is."""
    if expires_ms is None or expires_ms < UNBEGUN_MS or event not in {Event.BEGIN, Event.ASK}:
        return None
    return expires_ms - UNBEGUN_MS - pushed_ms + now_ms


def known_expiry_ms(expires_ms: int | None) -> int | None:
    """As people see it: before its step begins, nobody knows."""
    return None if expires_ms is None or expires_ms >= UNBEGUN_MS else expires_ms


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
    line = ALONE + job.queue if isolated(job.losses) else job.queue
    if is_woken(job.history):
        return Spot(line, woken_rank(job.priority, job.due_ms, job.pushed_ms, aging_s))
    return Spot(line, rank(job.priority, job.due_ms, aging_s))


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
    line = _BACK_IN.get(event)
    return Spot(GATE_LATER, asks_ms) if line is None else Spot(line + job.queue, job.pushed_ms)
