"""Writes that take a single statement: running jobs' starts, steps or completions, the push of one job, a status.

If a condition fails for any of them, the statement writes nothing and the general path takes over.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple, cast

from callboard.backends.store.sql.columns import new_version
from callboard.backends.store.sql.completion import is_completion
from callboard.backends.store.sql.new_jobs import SingleRow, single_row, unique_period_ms
from callboard.backends.store.sql.versions import SCHEMA_VERSION
from callboard.core.kv.kinds import STATE, STEP
from callboard.core.kv.values import ABSENT, Change, Put
from callboard.core.leader.due import DUE_TOPIC
from callboard.core.records import JobState, Outcome
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import options_of, pack_options, shared_of
from callboard.core.storage.ids import BATCH_SPAN, split_id
from callboard.core.storage.placement import has_eta, pushed_due_ms, pushed_expiry_ms, pushed_spot, waits_for_others
from callboard.core.storage.wait_lists import state_in

from .arrays import Blobs, Ints, Texts, transposed

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import Completed, Held, NewJob

    from .arrays import Array

_WRITE_FIELDS: Final = 3
"""The fields that a step's change sets: `writes`, `expects` and `run`."""


class StepWrite(NamedTuple):
    """One job's row of `kv.write_steps`.

    Attributes:
        version: The version that the page must have.
        other: An entry of which the caller wants to know whether it exists.
    """

    job_id: str
    batch_id: str
    position: int
    epoch: int
    assignment: int
    page: str
    version: int
    data: bytes
    other: str


def step_writes(changes: Sequence[Change]) -> list[StepWrite]:
    """Return the rows if the changes are pairs that write one page each and test one other entry; else none."""
    if len(changes) % 2:
        return []
    rows = [row for pair in zip(changes[::2], changes[1::2], strict=True) if (row := _step_write(*pair))]
    return rows if 2 * len({row.job_id for row in rows}) == len(changes) else []


def _step_write(write: Change, test: Change) -> StepWrite | None:
    # Plain tuples are compared, since matching and building records takes several times as long.
    if write.run is None or not len(write.writes) == len(write.expects) == len(test.expects) == 1:
        return None
    (job_id, token), put, (_, page, version, _), other = write.run, write.writes[0], write.expects[0], test.expects[0]
    if not (
        isinstance(put, Put)
        and isinstance(data := put.data, bytes)
        and put == (STEP, page, data, job_id, 0, True)
        and write.expects[0] == (STEP, page, version, False)
        and other == (STEP, other.id, ABSENT, False)
        and sum(map(bool, write)) == _WRITE_FIELDS
        and sum(map(bool, test)) == 1
    ):
        return None
    assignment, position = divmod(token.seq, ASSIGNMENT_SPAN)
    batch_id, index = split_id(job_id) or (job_id, 0)
    if index != position or (version == ABSENT and batch_id != job_id):  # a first step may have to split a range
        return None
    return StepWrite(job_id, batch_id, position, token.epoch, assignment, page, version, data, other.id)


def single_runs(runs: Iterable[Held]) -> list[tuple[int, str, int, int]]:
    """Return each run's batch, id, epoch and assignment, if all are of distinct single jobs; else nothing."""
    rows: dict[int, tuple[int, str, int, int]] = {}
    for ref, job_id, (epoch, seq) in runs:
        if ref % BATCH_SPAN or seq % ASSIGNMENT_SPAN or ref in rows or split_id(job_id):
            return []
        rows[ref] = ref // BATCH_SPAN, job_id, epoch, seq // ASSIGNMENT_SPAN
    return list(rows.values())


class Completions(NamedTuple):
    """The arrays of `changes.complete_held`, and those that `changes.complete_held_with_states` adds."""

    jobs: list[Array]
    keys: list[str]
    writes: list[Array]
    batches: list[int]


def completions(outcomes: Sequence[Outcome | Completed]) -> Completions | None:
    """Return the arrays if all are completions of distinct single jobs, and none clears or shares a state."""
    singles = [one for one in outcomes if isinstance(one, Outcome) and is_completion(one)]
    if len(singles) < len(outcomes) or not (runs := single_runs(one.held for one in singles)):
        return None
    saves = sorted(one.state for one in singles if one.state is not None)
    keys = [save.key for save in saves]
    if len(set(keys)) < len(keys) or any(write.data is None for save in saves for write in save.writes):
        return None
    writes = [
        (*write, save.version if (write.kind, write.id) == (STATE, save.key) else None)
        for save in saves
        for write in save.writes
    ]
    jobs = [
        *transposed((Ints, Texts, Ints, Ints), runs),
        Blobs([one.result for one in singles]),
        Ints([int(one.state is not None) for one in singles]),
    ]
    return Completions(
        jobs,
        keys,
        transposed((Texts, Texts, Blobs, Texts, Ints, Ints), writes) if writes else [],
        [batch for batch, *_ in runs],
    )


# The push of a single job as one statement, in a transaction of its own or in a caller's. In any unusual case the
# statement writes nothing and the general path takes over: an existing id or key; a new, limited or full queue;
# another database.


class PushedRow(NamedTuple):
    """The row of the SQL part `push_single`."""

    live_jobs: int | None
    has_rule: bool


class PushedWithinRow(NamedTuple):
    """The row of the SQL part `push_within`. Without a `transaction_id`, nothing was written."""

    live_jobs: int | None
    transaction_id: int | None
    is_serializable: bool
    position: int


class PushTarget(NamedTuple):
    """What a single job's push must know of its store.

    Attributes:
        store_id: The id of the opened store.
        aging_s: The store's default aging.
        jobs_max: The queue's job limit, or None while the queue is far below it.
        now_ms: The time, or None for the server's.
    """

    store_id: str
    aging_s: float
    jobs_max: int | None
    now_ms: int | None


def is_standalone(job: NewJob) -> bool:
    """Return whether a job belongs to no batch and waits for no other job, as `push_within` requires."""
    return not waits_for_others(job) and split_id(job.id) is None


def is_plain(job: NewJob) -> bool:
    """Return whether `push_single` writes all that the job needs: it knows no unique keys, expiry or eta."""
    return job.unique is None and job.expires_s is None and job.eta_ms is None and is_standalone(job)


def is_refused(job: NewJob, aging_ms: int | None, max_depth: int | None) -> bool:
    """Return whether the statement would write nothing to a queue with these settings."""
    return max_depth is not None or (aging_ms is not None and job.priority != 0)


def topic_of(job: NewJob) -> str:
    """Return the topic by which the leader learns of the job."""
    if job.key_spec is not None:
        return "flows"
    return DUE_TOPIC if job.delay_s > 0 else "leader"


def push_call(job: NewJob, target: PushTarget) -> tuple[str, tuple[object, ...]]:
    """Return the name and the parameters of the cheapest statement for a job for which `is_plain` is true."""
    row = cast("SingleRow", single_row(shared_of(job), target.aging_s))
    if target.jobs_max is not None:
        name = "producer.push_single"
    elif row.state is JobState.READY:
        name = "producer.push_single_ready"
    else:
        name = "producer.push_single_waiting"
    return name, _push_values(job, row, target)


def push_within_call(job: NewJob, target: PushTarget, *, must_count: bool) -> tuple[str, tuple[object, ...]]:
    """Return the same for a caller's transaction. `must_count` counts the queue's jobs even at SERIALIZABLE."""
    wait_list, position = pushed_spot(job, 0, target.aging_s)
    row = SingleRow(wait_list, position, pushed_due_ms(job, 0), state_in(wait_list), pack_options(options_of(job)))
    return "producer.push_within" if job.unique is None else "producer.push_unique_within", (
        *_push_values(job, row, target),
        int(must_count),
        int(bool(job.eta_ms) and has_eta(job)),
        pushed_expiry_ms(job, 0),
        None if job.expires_s is None else new_version(),
        job.unique,
        unique_period_ms(job),
    )


def _push_values(job: NewJob, row: SingleRow, target: PushTarget) -> tuple[object, ...]:
    """Return the parameters of the SQL part `queue_for_single`."""
    is_ready = row.state is JobState.READY
    return (
        job.queue,
        job.name,
        job.priority,
        row.due_ms or 0,
        row.options,
        job.id,
        job.body,
        int(not is_ready),
        int(is_ready),
        target.store_id,
        SCHEMA_VERSION,
        row.list_name,
        row.position,
        target.jobs_max,
        job.key_spec,
        target.now_ms,
    )


def group_row(job: NewJob, aging_s: float) -> tuple[object, ...]:
    """Return the row of `producer.push_group` for a job for which `is_plain` is true."""
    row = cast("SingleRow", single_row(shared_of(job), aging_s))
    return (
        job.id,
        job.queue,
        job.name,
        job.priority,
        job.body,
        job.gate,
        row.options,
        row.list_name,
        row.position,
        row.due_ms,
        int(row.state is JobState.READY),
    )


def status_write(changes: Sequence[Change]) -> tuple[str, bytes, int | None] | None:
    """Return the boot id, status and membership TTL in ms, if the changes are just what follows a heartbeat."""
    if len(changes) != 1 or changes[0] != Change(changes[0].writes):
        return None
    match changes[0].writes:
        case [Put("status", boot_id, bytes(data), "", 0, True)]:
            return boot_id, data, None
        case [Put("status", boot_id, bytes(data), "", 0, True), Put("member", member, None, "", ttl_ms, True)]:
            return (boot_id, data, ttl_ms) if member == boot_id else None
        case _:
            return None
