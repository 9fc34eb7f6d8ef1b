"""Conversion of an old job, on any store, to a batch of one that is in a wait list or has ended.

The old formats had no WAITING state. Such a job was delayed until one of three dates thousands of years ahead, and a
job with limits had a separate row that named its wait list.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.error_record import encode_error
from callboard.core.execution.run_entries import put_progress, put_steps
from callboard.core.kv.kinds import OF_A_JOB
from callboard.core.kv.values import LIST_NAME_MAX, NUMBER_MAX
from callboard.core.lifecycle import (
    CALLED_OFF,
    HELD,
    LIVE,
    Due,
    ErrorFate,
    Event,
    Holding,
    charged,
    doubts_after,
    due_ms,
    release_event,
    transition,
)
from callboard.core.limits.stored_admission import put_holds
from callboard.core.records import ErrorRecord, JobState, RunRecord, Step, Token, UniqueUntil
from callboard.core.storage.assignments import parts_of
from callboard.core.storage.batches import BatchOptions, pack_options
from callboard.core.storage.change_feed import LIMITED, concerns_workflows
from callboard.core.storage.end_errors import node_lost, node_stopped
from callboard.core.storage.history import add_run
from callboard.core.storage.ids import FLOW_NAME, is_member
from callboard.core.storage.key_lists import KEY, RESTS, TENANT
from callboard.core.storage.placement import AGING_STRICT_S, Placed, Spot, ready_spot
from callboard.core.storage.wait_lists import ADMIT_LATER, FLOW, LATER, STEP, state_in

from .records import JobFlags, JobLife, RangeEnd, RangeRun, StoredBatch, StoredRange

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.kv.values import Put
    from callboard.core.records import ProgressView

WAITS_FROM_MS: Final = 100_000_000_000_000
WAIT_LISTS_FROM_MS: Final = 150_000_000_000_000
UNROUTABLE_FROM_MS: Final = 200_000_000_000_000
"""From these due times on, a delayed job waited for other jobs, waited for admission, or was unroutable."""
PROGRESS_MAX: Final = 500
"""The most characters in a progress message."""
DIGITS_MAX: Final = 16
"""Every timestamp and ref has fewer digits than this."""
WHY_ENDED: Final = "the store was migrated"
"""The reason recorded for ending the old sessions."""
HOLDER_STATES: Final = JobState.DELAYED, JobState.RUNNING
"""The states of the change feed's admission entries that are retained; see `stays_in_feed`."""
_NEWER: Final = "~"
"""The old name prefix of jobs with limits or in workflows."""
_LIST_PREFIXES: Final = {"k:": KEY, "t:": TENANT, "q:": RESTS}
COUNTERS: Final = {
    JobState.WAITING: "delayed",
    JobState.DELAYED: "delayed",
    JobState.READY: "ready",
    JobState.FAILED: "failed",
    JobState.COMPLETED: "finished",
    JobState.CANCELLED: "finished",
    JobState.ASSIGNED: "assigned",
    JobState.RUNNING: "running",
}
"""The queue counter of each state, on SQL."""


class OldKeySpec(NamedTuple):
    """The separate row of a job with limits.

    Attributes:
        list_name: Its wait list: "" if it was admitted, "!" if it was in none.
        key_spec: See `core/storage/key_spec.py`.
    """

    list_name: str
    position: int
    key_spec: bytes


class LastRun(NamedTuple):
    """A job's last assignment, as far as it got."""

    token: Token
    node: str = ""
    assigned_ms: int | None = None
    taken_ms: int | None = None
    started_ms: int | None = None


class Life(NamedTuple):
    """A job's counters, error and history.

    Attributes:
        history: The history in its store's encoding.
    """

    attempts: int = 0
    losses: int = 0
    doubts: int = 0
    step: Step = Step.HANDLE
    error: bytes | None = None
    history: bytes | None = None
    run: LastRun | None = None


class OldJob(NamedTuple):
    """A job in either old format.

    Attributes:
        name: The stored name.
        state: The stored state, never WAITING.
        cancel: Its execution was asked to stop. For a forgotten job, its id is free.
        limited: It needs admission. `key_spec` is its limits row, if found.
        damage: A description of its unreadable part. A damaged job must not run.
    """

    ref: int
    id: str
    state: JobState
    queue: str = ""
    name: str = ""
    priority: int = 0
    rank: int = 0
    due_ms: int = 0
    pushed_ms: int = 0
    finished_ms: int | None = None
    expires_ms: int | None = None
    unique: str | None = None
    options: BatchOptions = BatchOptions()
    body: bytes = b""
    life: Life = Life()
    session: int | None = None
    cancel: bool = False
    result: bytes | None = None
    result_until_ms: int | None = None
    progress: ProgressView | None = None
    remembered: bytes | None = None
    limited: bool = False
    key_spec: OldKeySpec | None = None
    damage: str = ""

    @property
    def is_unroutable(self) -> bool:
        """True if the job is unroutable."""
        return self.state is JobState.DELAYED and self.due_ms >= UNROUTABLE_FROM_MS


class Scene(NamedTuple):
    """The store-wide facts that a job's conversion depends on.

    Attributes:
        aging_s: The aging of the queues that set their own.
        stopping: The sessions whose nodes were stopping.
        asked_ms: The earliest admission time by job id, for requests that the leader had not read yet.
    """

    now_ms: int
    aging_s: Mapping[str, float]
    stopping: Collection[int]
    asked_ms: Mapping[str, int]


class Batch(NamedTuple):
    """A batch of one job, numbered with the job's old ref."""

    number: int
    id: str
    queue: str
    name: str
    priority: int
    due_ms: int
    pushed_ms: int
    expires_ms: int | None
    unique: str | None
    key_spec: bytes | None
    options: BatchOptions
    body: bytes


class End(NamedTuple):
    """A job's final state and result.

    Attributes:
        free: An operator purged or forgot it, so its id may be reused.
    """

    state: JobState
    finished_ms: int
    result: bytes | None = None
    result_until_ms: int | None = None
    free: bool = False

    def stored(self) -> RangeEnd:
        """Return it as the end of a range."""
        kept = (self.result, self.result_until_ms) if self.result and self.result_until_ms else (b"", 0)
        return RangeEnd(self.state, self.finished_ms, self.free, *kept)


class Carried(NamedTuple):
    """A converted job, ready to be written.

    Attributes:
        was: The old job.
        last_run: The execution that the migration ends, for the history.
        entries: The entries for progress, steps and held limit keys. Each store writes the expiry entry itself.
        in_feed: The migration ends the job, and the change feed must report that.
        frees_key: That end frees its unique key.
    """

    was: OldJob
    batch: Batch
    where: Spot | End
    life: Life
    last_run: RunRecord | None
    entries: Sequence[Put]
    in_feed: bool
    frees_key: bool

    @property
    def state(self) -> JobState:
        """The state after the migration."""
        return state_in(self.where.list_name) if isinstance(self.where, Spot) else self.where.state

    @property
    def ends_now(self) -> bool:
        """True if the migration ends the job."""
        return self.was.state in LIVE and isinstance(self.where, End)

    @property
    def has_entries(self) -> bool:
        """True if it has key-value entries that are removed with it."""
        return any(put.kind in OF_A_JOB for put in self.entries)

    @property
    def has_life(self) -> bool:
        """True if it needs a `lives` row. Its batch and end alone can describe only one successful attempt."""
        life = self.life if isinstance(self.where, Spot) else self.life._replace(run=None)
        if self.state is JobState.COMPLETED:
            return self.has_entries or self.life.run is None or life != Life(attempts=1)
        return self.has_entries or self.last_run is not None or life != Life()

    def stored(self, history: bytes) -> StoredBatch:
        """Return it as a batch, given its old history as encoded by `core/storage/history.py`."""
        batch, life, last = self.batch, self.life, self.life.run
        run = (
            RangeRun()
            if last is None
            else RangeRun(
                *parts_of(last.token), None, last.node, last.assigned_ms or 0, last.taken_ms or 0, last.started_ms or 0
            )
        )
        row = JobLife(
            life.attempts,
            life.losses,
            life.doubts,
            int(life.step),
            JobFlags(has_entries=self.has_entries),
            batch.due_ms,
            life.error or b"",
            add_run(history, self.last_run) if self.last_run else history,
        )
        where = self.where if isinstance(self.where, Spot) else self.where.stored()
        return StoredBatch(
            batch.number,
            batch.id,
            1,
            batch.queue,
            batch.name,
            batch.priority,
            batch.due_ms,
            batch.pushed_ms,
            batch.expires_ms or 0,
            batch.unique or "",
            batch.key_spec,
            pack_options(batch.options),
            batch.body,
            [StoredRange(0, 1, where, run, row if self.has_life else None)],
        )


def carried(was: OldJob, scene: Scene) -> Carried:
    """Convert an old job."""
    if was.state is JobState.FORGOTTEN:
        was = was._replace(body=b"", life=Life(), progress=None, remembered=None)
    if was.state in LIVE and was.limited and was.key_spec is None:  # without the row it would exceed its limits
        was = was._replace(damage=was.damage or "the row that names its limits is gone")
    job, last_run = _settled(was, scene)
    name = job.name if job.name == FLOW_NAME else job.name.removeprefix(_NEWER)
    where = _spot(job, scene) if job.state in LIVE else _end(job, scene)
    ends_now = was.state in LIVE and job.state not in LIVE
    batch = Batch(
        job.ref,
        job.id,
        job.queue,
        name,
        job.priority,
        job.due_ms if job.due_ms < WAITS_FROM_MS else 0,
        job.pushed_ms,
        job.expires_ms,
        job.unique,
        job.key_spec.key_spec if job.limited and job.key_spec else None,
        job.options if name == job.name else job.options._replace(sealed_name=job.name),
        job.body,
    )
    keeps_key = job.options.unique_until is UniqueUntil.PERIOD and job.state not in CALLED_OFF
    return Carried(
        was,
        batch,
        where,
        job.life,
        last_run,
        _entries(was, batch, where, scene),
        in_feed=ends_now and concerns_workflows(job.id, was.state, job.state, flow=name == FLOW_NAME),
        frees_key=ends_now and job.unique is not None and not keeps_key,
    )


def counts_of(jobs: Iterable[Carried]) -> dict[str, Counter[str]]:
    """Return these jobs' additions to the queue counters. Only `completed` and `cancelled` keep their old values."""
    counts: dict[str, Counter[str]] = {}
    for job in jobs:
        if (counter := COUNTERS.get(job.state)) is not None:
            of_queue = counts.setdefault(job.batch.queue, Counter())
            of_queue[counter] += 1
            of_queue["cancelled"] += job.ends_now and job.state is JobState.CANCELLED
    return counts


def mended(text: str) -> str:
    r"""Make text read with `surrogateescape` storable, by writing invalid UTF-8 bytes as escapes like `\xff`."""
    return text if text.isascii() else text.encode("utf-8", "surrogateescape").decode("utf-8", "backslashreplace")


def with_sound_texts(job: OldJob) -> OldJob:
    """Make a job's strings storable. Mark it as damaged if its id, name or queue is not UTF-8."""
    spoiled = next(
        (what for what, text in (("id", job.id), ("name", job.name), ("queue", job.queue)) if mended(text) != text),
        None,
    )
    if spoiled is not None:
        job = job._replace(
            id=mended(job.id),
            name=mended(job.name),
            queue=mended(job.queue),
            damage=job.damage or f"its {spoiled} in the store is not UTF-8",
        )
    return job if job.unique is None else job._replace(unique=mended(job.unique))


def stays_in_feed(job_id: str, state: int) -> bool:
    """Return True if the leader still needs this old change feed entry.

    The leader reads the wait lists when its term begins, and ended or waiting jobs hold no keys by then. An old end,
    read late, would free the keys of a later execution. It does need the entries of key holders that wait for their
    next attempt or were postponed.
    """
    return not job_id.startswith(LIMITED) or (job_id != LIMITED and state in HOLDER_STATES)


def asked_ms(feed: Sequence[tuple[str, int, bytes | None]]) -> dict[str, int]:
    """Build `Scene.asked_ms` from the old change feed's (id, state, data), given oldest first."""
    return {
        job_id.removeprefix(LIMITED): int(data) if data and data.isdigit() and len(data) < DIGITS_MAX else 0
        for job_id, state, data in feed
        if state == JobState.WAITING and job_id.startswith(LIMITED) and job_id != LIMITED
    }


def _settled(job: OldJob, scene: Scene) -> tuple[OldJob, RunRecord | None]:
    """Return the job released from its session or the unroutable jobs, and the execution that this ends."""
    if job.damage and job.state in LIVE:
        why = ErrorRecord("DamagedRow", f"{job.damage}: another program wrote it, or the disk is failing")
        life = job.life._replace(error=encode_error(why))
        return job._replace(state=JobState.FAILED, finished_ms=scene.now_ms, life=life), None
    if job.is_unroutable:
        return _after(job, Event.REROUTE, None, scene), None
    if job.state not in HELD:
        return job, None
    life, once, planned = job.life, job.options.at_most_once, job.session in scene.stopping
    run = life.run or LastRun(Token(0, 0))
    event = release_event(
        Holding(
            job.state,
            life.step,
            life.losses,
            started=run.started_ms is not None,
            careful=life.doubts > 0 or once,
            once=once,
            has_hook=job.options.has_failed_hook,
            cancel_asked=job.cancel,
            planned=planned,
        )
    )
    error = node_stopped(run.node) if planned else node_lost(run.node, WHY_ENDED)
    last_run = RunRecord(
        run.token, run.node, run.assigned_ms or 0, run.taken_ms or 0, run.started_ms, scene.now_ms, event.value, error
    )
    return _after(job, event, error, scene), last_run if job.state is JobState.RUNNING else None


def _after(job: OldJob, event: Event, error: bytes | None, scene: Scene) -> OldJob:
    """Apply an event that makes the job ready or ends it."""
    life = job.life
    then = transition(job.state, life.step, event)
    if then is None:
        raise ValueError(f"{event.value} can't happen to a job that is {job.state.name.lower()}")
    attempts, losses = charged(then.charge, life.attempts, life.losses)
    life = life._replace(
        attempts=attempts,
        losses=losses,
        doubts=doubts_after(then.charge, life.doubts),
        step=life.step if then.step is None else then.step,
        error={ErrorFate.KEPT: life.error, ErrorFate.SET: error}.get(then.error),
    )
    job = job._replace(state=then.to, life=life, finished_ms=None if then.to in LIVE else scene.now_ms)
    if then.due is Due.KEPT:
        return job
    job = job._replace(due_ms=due_ms(then.due, scene.now_ms, 0.0))
    return job._replace(rank=_ready(job, scene).position)


def _ready(job: OldJob, scene: Scene) -> Spot:
    return ready_spot(
        Placed(job.queue, job.priority, job.pushed_ms, job.due_ms, job.life.losses),
        scene.aging_s.get(job.queue, AGING_STRICT_S),
    )


def _spot(job: OldJob, scene: Scene) -> Spot:
    """Return the job's wait list and position. A ready job keeps its rank even if its queue's aging has changed."""
    if job.state is JobState.READY:
        spot = _ready(job, scene)._replace(position=job.rank)
    elif job.due_ms < WAITS_FROM_MS:
        spot = Spot(LATER, job.due_ms)
    elif job.limited and job.key_spec is not None:
        spot = _limited_spot(job, job.key_spec, scene)
    else:
        spot = Spot((FLOW if job.name == FLOW_NAME else STEP) + job.queue, job.pushed_ms)
    return spot._replace(position=max(-NUMBER_MAX, min(spot.position, NUMBER_MAX)))


def _limited_spot(job: OldJob, key_spec: OldKeySpec, scene: Scene) -> Spot:
    """Return the position of a job with limits. Only its wait list or the change feed shows that its step began."""
    if key_spec.list_name == "later":
        return Spot(ADMIT_LATER, key_spec.position)
    if (kind := _LIST_PREFIXES.get(key_spec.list_name[:2])) is not None:
        wait_list = kind + key_spec.list_name[2:].replace("\n", " ", 1)
        if len(wait_list) <= LIST_NAME_MAX and wait_list.isprintable():
            return Spot(wait_list, key_spec.position)
    if (
        key_spec.list_name == "!"
        and is_member(job.id)
        and job.due_ms < WAIT_LISTS_FROM_MS
        and job.id not in scene.asked_ms
    ):
        return Spot(STEP + job.queue, job.pushed_ms)
    return Spot(ADMIT_LATER, scene.asked_ms.get(job.id, scene.now_ms))


def _end(job: OldJob, scene: Scene) -> End:
    finished_ms = scene.now_ms if job.finished_ms is None else job.finished_ms
    if job.state is JobState.COMPLETED:
        return End(job.state, finished_ms, job.result, job.result_until_ms)
    return End(job.state, finished_ms, free=job.state is JobState.FORGOTTEN and job.cancel)


def _entries(was: OldJob, batch: Batch, where: Spot | End, scene: Scene) -> list[Put]:
    """Return the job's key-value entries. A ready or delayed job counts as admitted, whatever its limits row said."""
    puts: list[Put] = []
    if batch.key_spec is not None and isinstance(where, Spot) and state_in(where.list_name) is not JobState.WAITING:
        puts.append(put_holds(was.id, batch.key_spec))
    if was.progress is not None and was.life.run is not None and was.state not in HELD:
        fraction, message, at_ms = was.progress
        puts.append(
            put_progress(was.id, was.life.run.token, fraction, message)._replace(position=at_ms, from_now=False)
        )
    if was.remembered is not None:
        puts.append(put_steps(was.id, was.remembered)._replace(position=scene.now_ms, from_now=False))
    return puts
