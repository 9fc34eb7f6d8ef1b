"""The admin command that gives waiting jobs a new due time. See docs/internals/limits.md for jobs with keys."""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import Conflict, InvalidArgument, NotFound
from callboard.core.kv.compare_and_set import hold_guard, move_guard
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import Change, Drop, Expect, Move, Unchanged
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.leader.holds import was_held
from callboard.core.lifecycle import HELD, LIVE, Event
from callboard.core.limits.stored_admission import ADMISSION_GUARD, HOLDS, RELOAD
from callboard.core.records import JobState
from callboard.core.scheduling import debounce
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.history import INTERRUPTIONS
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.key_lists import SERIAL, Joined, spec_of
from callboard.core.storage.permits import PENDING, is_permit_taken
from callboard.core.storage.wait_lists import ADMIT_LATER, FLOW, LATER, STEP, UNROUTABLE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.commands.recalls import Sleep
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

PAGE: Final = 100
"""Jobs per transaction. They are read with their arguments."""
TRIES_MAX: Final = 8
_FIRST_PAUSE_S: Final = 0.01
"""The pause before the second try. It doubles, so all tries take just over a second."""
NEARLY_DUE_MS: Final = 30_000
"""The leader may be admitting a job that is due within twice this time, before the write that moves it has ended."""
_BEFORE_HOOK: Final = (Event.FAIL_TO_HOOK.value, Event.LOSE_ONCE_TO_HOOK.value)


class Reason(Enum):
    """Why a job was not rescheduled. The value is the cause, in words."""

    UNKNOWN = "no job has this id"
    ENDED = "it has ended"
    FAILED = "it has failed"
    ON_A_NODE = "a node has it already"
    ASLEEP = "it is a durable job that sleeps or waits, and its code decides until when"
    WOKEN = "it is a durable job that has started, and is about to go on"
    WORKFLOW = "it is a workflow"
    AWAITS_STEPS = "it waits for other steps, not for a time"
    UNROUTABLE = "it waits for a node that can run it, not for a time"
    HELD = "the jobs of its name are paused, or their retries are held"
    SERIAL_ORDER = "it waits for its serial key's turn, and later jobs of that key would overtake it"
    EXPIRES = "it would expire before the new time"
    CHANGING = "it is changing state right now"


_REMEDIES: Final = {
    Reason.UNKNOWN: "it may have been purged, forgotten or pruned",
    Reason.ENDED: "push a new job, with another id",
    Reason.FAILED: "`callboard failed retry` runs it again",
    Reason.ON_A_NODE: "`callboard cancel` stops it",
    Reason.ASLEEP: "to end a wait early, let it wait for an event with a timeout, and send that event",
    Reason.WOKEN: "`callboard cancel` stops it",
    Reason.WORKFLOW: "reschedule the jobs of its first steps, whose ids are WORKFLOW~STEP",
    Reason.AWAITS_STEPS: "reschedule the step that it waits for",
    Reason.UNROUTABLE: "`callboard why` says what the nodes lack",
    Reason.HELD: "`callboard resume --name NAME` lets them run",
    Reason.SERIAL_ORDER: "to give up its place, cancel it and push a new job",
    Reason.EXPIRES: "choose an earlier time, or cancel it and push a new job",
    Reason.CHANGING: "try again, and check that a leader is running",
}
_OF_WAIT_LISTS: Final = {FLOW: Reason.WORKFLOW, STEP: Reason.AWAITS_STEPS, UNROUTABLE: Reason.UNROUTABLE}


class Rescheduled(NamedTuple):
    """The outcome for one job.

    Attributes:
        reason: Why it was left as it was. None if it has the new time.
        due_ms: That time, by the store's clock.
        was_due: It was to be due at once, and was so already. It has kept its place.
    """

    reason: Reason | None = None
    due_ms: int = 0
    was_due: bool = False


def reschedule_one(
    store: JobStore,
    job_id: str,
    delay_s: float,
    eta_ms: int | None,
    sleep: Sleep | None = None,
    *,
    dry_run: bool = False,
) -> Rescheduled:
    """Reschedule one job, as `reschedule` does.

    Raises:
        NotFound: No job has this id.
        Conflict: It can't be rescheduled. The message has the cause and the remedy.
    """
    outcome = reschedule(store, [job_id], delay_s, eta_ms, dry_run=dry_run, sleep=sleep)[job_id]
    if outcome.reason is None:
        return outcome
    error = NotFound if outcome.reason is Reason.UNKNOWN else Conflict
    raise error(f"job {job_id} can't be rescheduled: {outcome.reason.value}; {_REMEDIES[outcome.reason]}", job_id)


def reschedule(
    store: JobStore,
    job_ids: Sequence[str],
    delay_s: float,
    eta_ms: int | None = None,
    *,
    dry_run: bool = False,
    sleep: Sleep | None = None,
) -> dict[str, Rescheduled]:
    """Give any number of jobs one new due time, each atomically and durably. Return an outcome for each id.

    Args:
        store: The job store.
        job_ids: The jobs.
        delay_s: Seconds from now, by the store's clock.
        eta_ms: An instant instead. One in the past means now.
        dry_run: Change nothing, and return what would happen.
        sleep: Waits before another try for jobs that are changing state. With None, they are tried again at once.

    Raises:
        InvalidArgument: The time is more than ten years ahead.
    """
    due_ms = due_ms_of(store.store_now_ms(), delay_s, eta_ms)
    outcomes: dict[str, Rescheduled] = {}
    left = list(dict.fromkeys(job_ids))
    for tries in range(TRIES_MAX):
        if tries and sleep is not None:
            sleep(_FIRST_PAUSE_S * 2 ** (tries - 1))
        for page in in_parts(left, PAGE):
            outcomes |= _try_page(store, page, due_ms, dry_run=dry_run, is_repeat=tries > 0)
        left = [job_id for job_id in left if outcomes[job_id].reason is Reason.CHANGING]
        if not left:
            break
    return outcomes


def due_ms_of(now_ms: int, delay_s: float, eta_ms: int | None) -> int:
    """Return the time that a reschedule asks for. Raises InvalidArgument if it is more than ten years ahead."""
    due_ms = now_ms + round(delay_s * 1000) if eta_ms is None else eta_ms
    if due_ms > now_ms + DELAY_MAX_S * 1000:
        raise InvalidArgument("the new time must be within ten years")
    return due_ms


def _try_page(
    store: JobStore, job_ids: Sequence[str], due_ms: int, *, dry_run: bool, is_repeat: bool
) -> dict[str, Rescheduled]:
    """Read the jobs, and move those that may be moved and have not changed since."""
    jobs = {job.id: job for job in store.records(job_ids)}
    holds = entries_by_id(store, HOLDS, [job.id for job in jobs.values() if job.key_spec is not None])
    now_ms = store.store_now_ms()
    due_ms = max(due_ms, now_ms)

    outcomes = {job_id: _debounced(store, job_id, due_ms, dry_run=dry_run) for job_id in job_ids if job_id not in jobs}
    outcomes |= {job.id: _decide(job, holds.get(job.id), due_ms, now_ms) for job in jobs.values()}
    moving = [job for job in jobs.values() if outcomes[job.id].reason is None and not outcomes[job.id].was_due]
    if dry_run or not moving:
        return outcomes

    # Advancing the guard makes the leader reload all keys, so a job that it can't be admitting goes without.
    guarded = {job.id for job in moving if _leader_may_move(job, now_ms + 2 * NEARLY_DUE_MS, is_repeat=is_repeat)}
    changes = [_change(job, holds.get(job.id), due_ms, is_guarded=job.id in guarded) for job in moving]
    if guarded:  # whether or not it holds, this locks the guard before the jobs, as the leader's writes do
        changes.append(Change(expects=[hold_guard(ADMISSION_GUARD, ())]))
    written = store.apply_changes(changes, durable=True)

    for job, is_done in zip(moving, written.done, strict=False):
        came_late = job.id not in guarded and _leader_may_move(job, written.now_ms + NEARLY_DUE_MS)
        if not is_done or came_late:
            outcomes[job.id] = Rescheduled(Reason.CHANGING)
    return outcomes


def _debounced(store: JobStore, job_id: str, due_ms: int, *, dry_run: bool) -> Rescheduled:
    """Reschedule a job that has no row."""
    job = debounce.record_of(store, job_id, store.job)
    if job is None:
        return Rescheduled(Reason.UNKNOWN)
    if job.list_name == debounce.WAIT_LIST and (dry_run or debounce.reschedule(store, job_id, due_ms)):
        return Rescheduled(due_ms=due_ms)
    return Rescheduled(Reason.CHANGING)


def _decide(job: JobRecord, holds: KvEntry | None, due_ms: int, now_ms: int) -> Rescheduled:
    """Return what rescheduling does to a job. `holds` is its entry, if it is admitted."""
    if (reason := _why_not(job)) is not None:
        return Rescheduled(reason)
    if job.expires_ms is not None and job.expires_ms <= due_ms:
        return Rescheduled(Reason.EXPIRES)
    if due_ms <= now_ms and not _waits_for_time(job, now_ms):
        return Rescheduled(due_ms=now_ms, was_due=True)
    if job.list_name.startswith(SERIAL):
        return Rescheduled(Reason.SERIAL_ORDER)
    if job.key_spec is not None and _leader_is_behind(job, holds):
        return Rescheduled(Reason.CHANGING)
    return Rescheduled(due_ms=due_ms)


def can_run_now(job: JobRecord, now_ms: int) -> bool:
    """Return whether a job waits for a time that `reschedule` may bring forward."""
    return _why_not(job) is None and _waits_for_time(job, now_ms)


def _why_not(job: JobRecord) -> Reason | None:
    """Return why a job can't be rescheduled to any time, or None."""
    last_end = next((run.end for run in reversed(job.history) if run.end not in INTERRUPTIONS), None)
    if job.state not in LIVE:
        return Reason.FAILED if job.state is JobState.FAILED else Reason.ENDED
    if job.state in HELD:
        return Reason.ON_A_NODE
    if last_end in _BEFORE_HOOK:
        return Reason.FAILED
    if last_end == Event.SLEEP.value:
        return Reason.ASLEEP if job.list_name in {LATER, ADMIT_LATER} else Reason.WOKEN
    if was_held(job):
        return Reason.HELD
    return next((reason for prefix, reason in _OF_WAIT_LISTS.items() if job.list_name.startswith(prefix)), None)


def _waits_for_time(job: JobRecord, now_ms: int) -> bool:
    """Return whether a job is not due yet."""
    return job.list_name in {LATER, ADMIT_LATER, debounce.WAIT_LIST} and job.position > now_ms


def _leader_is_behind(job: JobRecord, holds: KvEntry | None) -> bool:
    """Return whether the leader has yet to process a run of a job with keys, and needs its entry for that."""
    if holds is None:
        return job.state is not JobState.WAITING
    has_uncounted_start = bool(holds.position & PENDING) and is_permit_taken(holds.position, spec_of(holds.data))
    return job.state is not JobState.READY or has_uncounted_start


def _leader_may_move(job: JobRecord, until_ms: int, *, is_repeat: bool = False) -> bool:
    """Return whether admission may decide on a job up to this time. A repeat can't tell, as its time may be new."""
    return job.key_spec is not None and (is_repeat or job.list_name != ADMIT_LATER or job.position <= until_ms)


def _change(job: JobRecord, holds: KvEntry | None, due_ms: int, *, is_guarded: bool) -> Change:
    """Return the change that moves a job, unless it has moved or run since it was read."""
    unchanged = Unchanged(job.pushed_ms, job.token, job.list_name)
    move = Move(job.id, Event.RESCHEDULE, needed=True, position=due_ms, unchanged=unchanged)
    if job.key_spec is None:
        return Change(moves=[move], notify=[DUE_TOPIC])

    # It gives up its keys, and asks for admission at the new time. It keeps its serial key's turn, if it has it.
    move = move._replace(event=Event.REQUEUE, leaves=job.list_name, list_name=ADMIT_LATER)
    joined = LIMITED, JobState.WAITING, Joined(1, due_ms, ADMIT_LATER).pack()
    if not is_guarded:
        return Change(moves=[move], feed_items=[joined])
    released = [] if holds is None else [holds]
    return Change(
        writes=[move_guard(ADMISSION_GUARD), *(Drop(HOLDS, entry.id) for entry in released)],
        expects=[Expect(HOLDS, entry.id, entry.version) for entry in released],
        moves=[move],
        feed_items=RELOAD,
    )
