"""A job's wait list, rank, due time and expiry, after its push and after each event that makes it wait."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.lifecycle import Event, isolated
from callboard.core.records import JobState
from callboard.core.storage.history import is_woken
from callboard.core.storage.ids import FLOW_NAME, is_member
from callboard.core.storage.key_lists import first_wait_list
from callboard.core.storage.wait_lists import ADMIT_LATER, ALONE, FLOW, LATER, STEP

if TYPE_CHECKING:
    from callboard.core.records import NewJob

AGING_STRICT_S: Final = 100 * 365 * 86_400.0
"""An aging period so long that priorities are strict."""
UNBEGUN_MS: Final = 10**14
"""An offset of about 3,000 years that suspends a job's expiry until its workflow step starts."""
_BACK_IN: Final = {Event.REOPEN: FLOW, Event.RESUME: FLOW, Event.RERUN: STEP}


def rank(priority: int, due_ms: int, aging_s: float = AGING_STRICT_S) -> int:
    """Return a job's sort key. It never changes while the job waits, so an index can maintain the order.

    Args:
        priority: -100 to 100; higher goes first.
        due_ms: The job's due time.
        aging_s: The waiting time that equals one level of priority. 0 means first come, first served.
    """
    return due_ms - priority * round(aging_s * 1000)


def woken_rank(priority: int, due_ms: int, pushed_ms: int, aging_s: float) -> int:
    """Return the rank of a job that woke up at `due_ms`: half a priority higher, and no worse than at its push.

    The push matters only with aging, where half a priority may be less than the age of the backlog.
    """
    return rank(priority, min(pushed_ms, due_ms - round(aging_s * 1000) // 2), aging_s)


class Spot(NamedTuple):
    """A wait list and a position in it."""

    list_name: str
    position: int


class Placed(NamedTuple):
    """The attributes that decide where a job waits, with their values after the event."""

    queue: str
    priority: int
    pushed_ms: int
    due_ms: int
    losses: int
    history: bytes | None = None


def waits_for_others(job: NewJob) -> bool:
    """Return True if a new job waits for other jobs. A workflow's job with keys does: the leader starts its step."""
    return job.waits or job.name == FLOW_NAME or (job.key_spec is not None and is_member(job.id))


def ready_at_once(job: NewJob) -> bool:
    """Return True if a new job waits only for a slot."""
    return job.key_spec is None and job.delay_s <= 0 and not waits_for_others(job)


def has_eta(job: NewJob) -> bool:
    """Return True if a new job is due at an instant, so that its position does not depend on the time of the write."""
    return job.eta_ms is not None and job.delay_s > 0 and not waits_for_others(job)


def pushed_due_ms(job: NewJob, now_ms: int) -> int:
    """Return a new job's due time, or 0 if it waits for something other than time."""
    if job.key_spec is not None or waits_for_others(job):
        return 0
    return job.eta_ms if job.eta_ms and has_eta(job) else now_ms + max(0, round(job.delay_s * 1000))


def pushed_expiry_ms(job: NewJob, now_ms: int) -> int | None:
    """Return a new job's expiry time. If it waits for other steps, `begun_expiry_ms` sets the real one later."""
    if job.expires_s is None:
        return None
    return now_ms + round(job.expires_s * 1000) + (UNBEGUN_MS if is_member(job.id) and waits_for_others(job) else 0)


def begun_expiry_ms(event: Event, expires_ms: int | None, pushed_ms: int, now_ms: int) -> int | None:
    """Return the expiry time of a job whose step starts with this event, or None to leave it unchanged."""
    if expires_ms is None or expires_ms < UNBEGUN_MS or event not in {Event.BEGIN, Event.ASK}:
        return None
    return expires_ms - UNBEGUN_MS - pushed_ms + now_ms


def known_expiry_ms(expires_ms: int | None) -> int | None:
    """Return the expiry time to display. It is unknown until the job's step starts."""
    return None if expires_ms is None or expires_ms >= UNBEGUN_MS else expires_ms


def pushed_spot(job: NewJob, now_ms: int, aging_s: float) -> Spot:
    """Return a new job's list and position. Unless it `has_eta`, pass 0 to get an offset from the store's time."""
    if waits_for_others(job):
        return Spot((FLOW if job.name == FLOW_NAME else STEP) + job.queue, now_ms)
    if job.eta_ms and has_eta(job):
        return Spot(LATER if job.key_spec is None else ADMIT_LATER, job.eta_ms)
    if job.key_spec is not None:
        wait_list, position = first_wait_list(job.key_spec, round(job.delay_s * 1000))
        return Spot(wait_list, now_ms + position)
    due_ms = pushed_due_ms(job, now_ms)
    return Spot(LATER, due_ms) if job.delay_s > 0 else Spot(job.queue, rank(job.priority, due_ms, aging_s))


def ready_spot(job: Placed, aging_s: float) -> Spot:
    """Return the list and position of a ready job."""
    wait_list = ALONE + job.queue if isolated(job.losses) else job.queue
    if is_woken(job.history):
        return Spot(wait_list, woken_rank(job.priority, job.due_ms, job.pushed_ms, aging_s))
    return Spot(wait_list, rank(job.priority, job.due_ms, aging_s))


def spot_after(
    event: Event, to: JobState, job: Placed, *, aging_s: float, asks_ms: int, ordered: Spot | None = None
) -> Spot:
    """Return the list and position of a job that an event has made ready, delayed or waiting.

    Args:
        event: The result of `core.lifecycle.meant`.
        to: The result of `core.lifecycle.landing`.
        job: The job after the event.
        aging_s: Its queue's aging period.
        asks_ms: The current time plus the event's delay.
        ordered: The caller's target for SET_ASIDE and REQUEUE. SET_ASIDE ignores its position.
    """
    if to is JobState.READY:
        return ready_spot(job, aging_s)
    if ordered is not None and event in {Event.SET_ASIDE, Event.REQUEUE}:
        return Spot(ordered.list_name, job.pushed_ms) if event is Event.SET_ASIDE else ordered
    if to is JobState.DELAYED:
        return Spot(LATER, job.due_ms)
    wait_list = _BACK_IN.get(event)
    return Spot(ADMIT_LATER, asks_ms) if wait_list is None else Spot(wait_list + job.queue, job.pushed_ms)
