"""The rules of key-value transactions for stores written in Python. `kv_changes.lua` has the same for Redis."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.errors import InvalidArgument
from callboard.core.kv.kinds import DEBOUNCED, EVENT, INBOX, MAIL, OF_A_JOB, WAKES
from callboard.core.kv.values import (
    ABSENT,
    ID_MAX,
    KIND_MAX,
    LIST_NAME_MAX,
    NUMBER_MAX,
    AckChanges,
    Ask,
    Cursor,
    Drop,
    KvEntry,
    Put,
    Scan,
    Sweep,
)
from callboard.core.lifecycle import Event, transition
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.wait_lists import FOR_ADMISSION, STEP

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.kv.values import Change, Expect, Move
    from callboard.core.records import JobChange, Step, Token

MOVES: Final = frozenset(
    {
        Event.BEGIN,
        Event.ADMIT,
        Event.REQUEUE,
        Event.CONCLUDE,
        Event.GIVE_UP,
        Event.REOPEN,
        Event.OPERATOR_RETRY,
        Event.CANCEL,
        Event.WAKE,
        Event.RERUN,
        Event.RESUME,
        Event.PURGE,
        Event.REWIND,
        Event.RESCHEDULE,
        Event.FORGET,
    }
)
"""The lifecycle events that a change may apply. None of them needs a token."""
_OF_ADMISSION: Final = frozenset({Event.ADMIT, Event.REQUEUE})
_OF_OPERATORS: Final = frozenset({Event.RESCHEDULE, Event.REQUEUE, Event.CANCEL})
"""The events for `Move.unchanged`. For some others, stores read too little of a job to check it."""
OTHERS_MAX: Final = 2_000
"""Change-feed entries scanned for `Change.unless_feed_of`. Only a lagging leader has more, and then it waits."""
_POSITION_MAX: Final = NUMBER_MAX >> 1  # the store's time may be added


class JobFacts(NamedTuple):
    """The job state that decides whether an event applies. `list_name` is empty if the job is in no wait list."""

    state: JobState
    step: Step
    token: Token | None
    list_name: str
    pushed_ms: int = 0


class Facts(NamedTuple):
    """The state before a transaction, as far as its conditions need it.

    Attributes:
        entries: Each entry's version and position, by kind and id.
        feed: The numbers of the change-feed entries that exist.
        feed_of: The numbers of the first change-feed entries, by workflow.
    """

    now_ms: int
    entries: Mapping[tuple[str, str], tuple[int, int]]
    jobs: Mapping[str, JobFacts]
    feed: Collection[int]
    feed_of: Mapping[str, Collection[int]]


class Writes(NamedTuple):
    """A transaction's writes, one per entry, with absolute positions. Sweeps are applied first."""

    sweeps: Sequence[Sweep]
    drops: Sequence[Drop]
    puts: Sequence[Put]


def check(changes: Sequence[Change]) -> None:
    """Raise InvalidArgument for changes that some store could not apply."""
    if any(change.jobs for change in changes) and any(change.moves for change in changes):
        raise InvalidArgument("one key-value transaction pushes jobs or moves jobs, not both; split it in two")
    for change in changes:
        for write in change.writes:
            if isinstance(write, Put):
                _check_put(write, change)
        for move in change.moves:
            if move.event not in MOVES:
                raise InvalidArgument(f"a key-value write can't apply the event {move.event.value!r}", job=move.job_id)
            if move.unchanged is not None and move.event not in _OF_OPERATORS:
                raise InvalidArgument(f"the event {move.event.value!r} can't require an unchanged job", job=move.job_id)
            if move.event is Event.REQUEUE and not (
                move.list_name.startswith(FOR_ADMISSION)
                and len(move.list_name) <= LIST_NAME_MAX
                and abs(move.position) <= NUMBER_MAX
            ):
                raise InvalidArgument(
                    f"no job can wait for admission at {move.position} of {move.list_name[:60]!r}", job=move.job_id
                )


def _check_put(put: Put, change: Change) -> None:
    if not 0 < len(put.kind) <= KIND_MAX or ":" in put.kind:
        raise InvalidArgument(f"an entry's kind has 1 to {KIND_MAX} characters and no colon, unlike {put.kind[:60]!r}")
    if len(put.id) > ID_MAX or len(put.list_name) > LIST_NAME_MAX:
        raise InvalidArgument(
            f"the {put.kind} {put.id[:60]!r} can't be stored: its name may have {ID_MAX} characters, "
            f"and that of its list {LIST_NAME_MAX}"
        )
    if abs(put.position) > _POSITION_MAX:
        raise InvalidArgument(
            f"the {put.kind} {put.id[:60]!r} can't be stored at {put.position}, beyond {_POSITION_MAX}"
        )
    if isinstance(put.data, AckChanges) and put.data.n not in change.acks:
        raise InvalidArgument(f"the {put.kind} {put.id[:60]!r} takes its data from an unacknowledged change feed item")
    # The sender of an event locks no job. The leader names the job when it handles the wake-up request.
    called = put.kind == EVENT and any(isinstance(one, Put) and one[:2] == (WAKES, put.id) for one in change.writes)
    # Nor does that of a message, except the first. Later ones expect an entry that is deleted with the job.
    if put.kind in OF_A_JOB and put.list_name not in _named(change) and not called and put.kind not in (INBOX, MAIL):
        raise InvalidArgument(f"the {put.kind} {put.id[:60]!r} belongs to the job of its list, whose run must write it")


def _named(change: Change) -> list[str]:
    return [job_id for job_id in (change.run and change.run[0], change.owner) if job_id]


def is_push(change: Change) -> bool:
    """Return True if a change brings a new job. A debounced job is new when it is put aside, not when taken out."""
    debounced = [one for one in change.writes if one.kind == DEBOUNCED]
    return any(isinstance(one, Put) for one in debounced) if debounced else bool(change.jobs)


def jobs_with_entries(changes: Iterable[Change]) -> list[str]:
    """Return the jobs that get entries to be deleted with them. The store flags these, and checks no others."""
    return list(
        dict.fromkeys(
            job_id
            for change in changes
            for job_id in _named(change)
            if job_id == change.owner
            or any(
                isinstance(write, Put) and write.kind in OF_A_JOB and write.list_name == job_id
                for write in change.writes
            )
        )
    )


def started_parents(changes: Iterable[Change]) -> list[str]:
    """Return the running jobs that push jobs together with their own entries. Such a change is also a start mark."""
    return [
        change.run[0]
        for change in changes
        if change.jobs and change.run and change.run[0] in jobs_with_entries([change])
    ]


def named_jobs(changes: Sequence[Change]) -> list[str]:
    """Return the jobs whose state `Facts` must include."""
    moved = [move.job_id for change in changes for move in change.moves]
    return list(dict.fromkeys([*moved, *(job_id for change in changes for job_id in _named(change))]))


def holds(change: Change, facts: Facts) -> bool:
    """Return True if all conditions of a change hold."""
    if change.run is not None:
        job = facts.jobs.get(change.run[0])
        if job is None or job.state is not JobState.RUNNING or job.token != change.run[1]:
            return False
    if change.owner and ((owner := facts.jobs.get(change.owner)) is None or owner.state is JobState.FORGOTTEN):
        return False
    if change.unless_feed_of and not set(change.acks).issuperset(facts.feed_of.get(change.unless_feed_of, ())):
        return False
    return (
        all(_is_met(one, facts) for one in change.expects)
        and all(n in facts.feed for n in change.acks)
        and all(happens(move, facts.jobs.get(move.job_id)) for move in change.moves if move.needed)
    )


def _is_met(expect: Expect, facts: Facts) -> bool:
    version, position = facts.entries.get((expect.kind, expect.id), (ABSENT, 0))
    return version == expect.version and (not expect.unexpired or position > facts.now_ms)


def happens(move: Move, job: JobFacts | None) -> bool:
    """Return True if the move's event applies to the job."""
    if job is None or job.state is JobState.RUNNING or transition(job.state, job.step, move.event) is None:
        return False
    if move.unchanged is not None and move.unchanged != (job.pushed_ms, job.token, job.list_name):
        return False
    if move.event is Event.BEGIN:
        return job.list_name.startswith(STEP)
    return job.state is not JobState.WAITING or move.event not in _OF_ADMISSION or job.list_name == move.leaves


def moves_of(changes: Iterable[Change], jobs: Mapping[str, JobFacts]) -> tuple[list[Move], list[str]]:
    """Return the moves that apply, and the ids of the running jobs to stop."""
    moves: dict[str, Move] = {}
    stops: dict[str, None] = {}
    for move in (move for change in changes for move in change.moves):
        job = jobs.get(move.job_id)
        if happens(move, job):
            moves.setdefault(move.job_id, move)
        elif move.stops and job is not None and job.state is JobState.RUNNING:
            stops[move.job_id] = None
    return list(moves.values()), list(stops)


def delay_of(move: Move, now_ms: int) -> float:
    """Return the delay of a move's event, in seconds."""
    if move.position and move.event is Event.RESCHEDULE:
        return (move.position - now_ms) / 1000
    if move.position and move.event is Event.BEGIN:
        return max(0, move.position - now_ms) / 1000
    return min(0, move.position - now_ms) / 1000 if move.event is Event.ADMIT and move.position else move.delay_s


def writes_of(changes: Iterable[Change], now_ms: int) -> Writes:
    """Collect the changes' writes, sorted by id so that all transactions lock rows in the same order."""
    sweeps: list[Sweep] = []
    last: dict[tuple[str, str], Put | Drop] = {}
    for write in (write for change in changes for write in change.writes):
        if isinstance(write, Sweep):
            sweeps.append(write)
        elif isinstance(write, Put) and write.from_now:
            last[write.id, write.kind] = write._replace(position=now_ms + write.position, from_now=False)
        else:
            last[write.id, write.kind] = write
    ordered = [last[key] for key in sorted(last)]
    return Writes(
        sweeps, [one for one in ordered if isinstance(one, Drop)], [one for one in ordered if isinstance(one, Put)]
    )


def as_read(change: JobChange) -> JobChange:
    """Return a change-feed entry as it is read. A workflow job's result may be large, so only its first byte is."""
    if change.data is None or change.state is JobState.RUNNING or change.job_id.startswith(LIMITED):
        return change
    return change._replace(data=change.data[:1])


def cursor_after(asks: Sequence[Ask], found: Sequence[Sequence[KvEntry]]) -> Cursor | None:
    """Return the last entry's list, position and id, if the page of a scan is full."""
    for ask, page in zip(asks, found, strict=True):
        if isinstance(ask, Scan) and page and len(page) == ask.limit:
            return page[-1].list_name, page[-1].position, page[-1].id
    return None
