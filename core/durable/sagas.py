"""The stored sagas: jobs whose end the leader has to act on. `core/durable/ending.py` has the rules.

| kind | id | list | position | data |
|---|---|---|---|---|
| `saga` | job | | when the leader checks the job | whether its function has returned |
| `undo` | job and name | job | its number | the job to push; `dependents.py` has the other entries |
| `data` | `undone` and job | job | | the id of the workflow that runs its compensations |
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import FRAME_MAX_BYTES, decode, encode
from callboard.core.durable.children import DEPTH_MAX, children_of
from callboard.core.durable.dependents import (
    dependents_among,
    dependents_in,
    mark_id,
    marks_in,
    read_children,
    read_states,
)
from callboard.core.durable.ending import DependentState, Mark, Role, SagaFacts
from callboard.core.durable.events import AWAITED_MAX, Awaited, event_id, put_awaits
from callboard.core.durable.sleepers import is_asleep
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError
from callboard.core.execution.run_entries import RETURNED, SAGA_CHECK_MS, TOPIC, put_saga, undone_id
from callboard.core.kv.kinds import DATA, SAGA, STEP, UNDO
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Cursor, Expect, InList, Put, Scan
from callboard.core.lifecycle import CALLED_OFF, HELD, LIVE
from callboard.core.records import JobState, NewJob, Step
from callboard.core.scheduling.cron_format import job_data, job_in
from callboard.core.storage.end_errors import has_expired
from callboard.core.storage.ids import CHILD, COMPENSATIONS, FLOW_NAME, MEMBER, flow_of, is_compensation, is_member
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of
from callboard.core.storage.key_lists import is_of_tenant, serial_key
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import pack_body, plan_of
from callboard.core.workflows.stored_plans import read_flows

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.durable.ending import Dependent
    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord, TakenJob, Token

COMPENSATIONS_MAX: Final = 100
PREDECESSOR: Final = "the earlier job with this id"
_SOON_MS: Final = 50
_READY_MS: Final = 60_000
_WAITING_MS: Final = 3_600_000
PARKED_MS: Final = round(DELAY_MAX_S * 1000)
"""The check interval of a saga for which nothing changes unannounced."""
_PARKED_MAX: Final = 20
_MAX_BYTES: Final = 2 * FRAME_MAX_BYTES
_ID_MAX: Final = 180
_BATCH: Final = 100


def put_undo(job_id: str, name: str, number: int, undo: NewJob) -> Put:
    """Return the write that records a compensation. Numbers begin at 1."""
    return Put(UNDO, event_id(job_id, name), encode(job_data(undo), max_bytes=_MAX_BYTES, flat=True), job_id, number)


def undo_in(entry: KvEntry) -> NewJob:
    """Decode what `put_undo` wrote. Raises CodecError."""
    found: Any = decode(entry.data, max_bytes=_MAX_BYTES)
    try:
        return job_in(found)
    except (TypeError, LookupError, ValueError) as error:
        raise CodecError(
            f"a compensation of job {entry.list_name} can't be read: another program has written it"
        ) from error


def stored_compensations(store: JobStore, job_id: str) -> list[NewJob]:
    """Return the jobs that a job's end would push, also for the children that it undoes. Raises CodecError."""
    found, owners = list[NewJob](), [job_id]
    while owners:
        entries = store.read_entries([InList(UNDO, owner := owners.pop())]).entries[0]
        found += [undo_in(entry) for entry in entries if entry.position > 0]
        if any(one.undoes for one in dependents_in(entries)):
            sagas = [
                job
                for one in read_children(store, owner)
                if one.dependent.undoes
                for step in (*one.kept, one.ending)
                for job in step
            ]
            states = states_of(store, sagas)
            owners += [job for job in sagas if states.get(job) not in LIVE]
    return found


def record_returns(store: KvStore, jobs: Iterable[TakenJob]) -> None:
    """Record which of these completing jobs are sagas that returned before their first step, unaware of it.

    Their records may be pruned before the leader's next check.
    """
    tokens = {job.id: job.token for job in jobs if not job.first_run and job.step is Step.HANDLE}
    for part in in_parts(list(tokens)):
        ids = [entry.id for entry in store.read_entries([ByIds(SAGA, part)]).entries[0] if entry.data != RETURNED]
        # without steps, the saga is an earlier job's
        if ids and (own := store.read_entries([ByIds(STEP, ids)]).entries[0]):
            store.apply_changes(
                [Change([put_saga(page.id, SAGA_CHECK_MS, RETURNED)], run=(page.id, tokens[page.id])) for page in own]
            )


def await_predecessor(saga: KvEntry, run: tuple[str, Token], now_ms: int) -> Change:
    """Return the change by which a job waits for the end of an earlier one with its id."""
    awaited = Awaited(WaitKind.JOB, PREDECESSOR, now_ms, None, saga.id)
    return Change(
        [put_saga(saga.id, 0), put_awaits(saga.id, awaited)],
        [Expect(SAGA, saga.id, saga.version)],
        run=run,
        notify=[TOPIC],
    )


def waiting_for_turns(store: JobStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return those of these jobs and their descendants that have a serial key and are not admitted, with the key."""
    found: dict[str, str] = {}
    for _ in range(DEPTH_MAX):
        jobs = [job for part in in_parts(job_ids) for job in store.records(part)]
        found |= {job.id: key for job in jobs if job.state is JobState.WAITING and (key := serial_key(job.key_spec))}
        flows = [link.child for job in jobs if is_asleep(job) for link in children_of(store, job.id, AWAITED_MAX)]
        job_ids = [
            job_id
            for part in in_parts(flows)
            for row in read_flows(store, part)
            for job_id in plan_of(row).job_ids(row.flow, At.OPEN)
        ]
        if not job_ids:
            break
    return found


def next_check_ms(job: JobRecord, now_ms: int) -> int:
    """Return the time until a live job is checked again: longer, the longer nothing has happened to it."""
    if job.state is JobState.FAILED:  # it is refused
        return PARKED_MS
    quiet_ms = now_ms - max(job.taken_ms or 0, job.history[-1].ended_ms if job.history else 0)
    if job.state in HELD:
        return max(_SOON_MS, min(quiet_ms, SAGA_CHECK_MS))
    # An execution that fails before its first step notifies nobody, so also check when the job is due.
    due_ms = job.position if job.state is JobState.WAITING else job.due_ms
    instants = [abs(at_ms - now_ms) for at_ms in (due_ms, job.expires_ms) if at_ms]
    if is_asleep(job):
        return max(_SOON_MS, min(instants, default=PARKED_MS))
    longest_ms = _READY_MS if job.state is JobState.READY else _WAITING_MS
    return max(_SOON_MS, min(max(quiet_ms, SAGA_CHECK_MS), longest_ms, *instants))


def undo_workflow_id(job_id: str, salt: int = 0) -> str:
    """Return the id of the workflow that compensates a job; with a salt, one to use if that is taken."""
    plain = f"{COMPENSATIONS}{job_id.replace(MEMBER, '.')}"[:_ID_MAX]
    return f"{plain}.{sha256(f'{job_id} {salt}'.encode()).hexdigest()[:12]}" if salt else plain


def saga_of(store: KvStore, flow_id: str) -> str:
    """Return the job that a workflow compensates, or "" if there is none or its id was shortened."""
    if not flow_id.startswith(COMPENSATIONS):
        return ""
    salted = flow_id.removeprefix(COMPENSATIONS)
    # The id may have a salt, and up to two of its last dots may stand for MEMBER.
    ids = {MEMBER.join(one.rsplit(".", dots)) for one in (salted, salted.rpartition(".")[0]) for dots in range(3)}
    return next((job_id for job_id, undo in undone_by(store, sorted(ids)).items() if undo == flow_id), "")


def workflow_of(flow_id: str, compensations: Sequence[NewJob]) -> list[NewJob]:
    """Return a workflow that runs the compensations one by one, the last first, however each ends."""
    steps: list[StepPlan] = []
    jobs: list[NewJob] = []
    for number, job in enumerate(reversed(compensations), 1):
        step = StepPlan(
            f"{number}-{job.name[:90]}",
            tuple(one.name for one in steps[-1:]),
            always=bool(steps),
            many=False,
            delay_s=job.delay_s,
            jobs=bytearray([At.WAITS]),
        )
        steps.append(step)
        jobs.append(replace(job, id=step.job_id(flow_id, 0), waits=True, delay_s=0.0))
    return [NewJob(flow_id, FLOW_NAME, jobs[0].queue, pack_body(steps, "compensations"), waits=True), *jobs]


def undone_by(store: KvStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return the compensating workflow of each of these jobs that has one; an empty id if it can't be decrypted."""
    (entries,) = store.read_entries([ByIds(DATA, [undone_id(job_id) for job_id in job_ids])]).entries
    return {entry.list_name: entry.data.decode() if entry.data.isascii() else "" for entry in entries}


def check_now(store: KvStore, job_ids: Sequence[str], epoch: Epoch | None = None) -> None:
    """Have the leader check at once those of these jobs that have something to undo."""
    for change in checks_now(store, job_ids):
        store.apply_changes([change], epoch)


def checks_now(store: KvStore, job_ids: Sequence[str]) -> list[Change]:
    """Return the changes of `check_now`."""
    return [
        Change([put_saga(entry.id, 0) for entry in found], notify=[TOPIC])
        for part in in_parts(job_ids)
        if (found := store.read_entries([ByIds(SAGA, part)]).entries[0])
    ]


def check_parked(store: JobStore, epoch: Epoch, cursor: Cursor | None) -> Cursor | None:
    """Have the next few parked sagas checked unless they are still asleep, and return where to continue."""
    found = store.read_entries([Scan(SAGA, _PARKED_MAX, cursor)])
    if parked := [entry.id for entry in found.entries[0] if entry.position > found.now_ms + _WAITING_MS]:
        asleep = {job.id for job in store.records(parked) if is_asleep(job)}
        check_now(store, [job_id for job_id in parked if job_id not in asleep], epoch)
    return found.cursor


def check_ended(store: JobStore) -> None:
    """Have the leader check at once all sagas that are no longer live. It reads them all, so it is for tests."""
    job_ids = [entry.id for page in scan(store, SAGA, IDS_MAX) for entry in page]
    states = states_of(store, job_ids)
    check_now(store, [job_id for job_id in job_ids if states.get(job_id) not in LIVE])


def announce_purge(store: JobStore) -> bool:
    """Notify the leader of the sagas that a purge has made due. Return False if the store has no sagas."""
    has_sagas = bool(store.read_entries([InList(SAGA, limit=1)]).entries[0])
    if has_sagas:
        store.notify(TOPIC)
    return has_sagas


def has_waiting_compensations(store: JobStore, queue: str, tenant: str | None) -> bool:
    """Return True if compensations are among the newest waiting jobs of a queue, or of a tenant there."""
    if not any(one.delayed or one.ready for one in store.counts([queue])):
        return False
    return any(
        is_compensation(job.id, job.name) and (tenant is None or is_of_tenant(job.key_spec, tenant))
        for state in (JobState.WAITING, JobState.READY, JobState.DELAYED)
        for job in store.jobs(state, queue, COMPENSATIONS_MAX)
    )


# Reads the facts from which `core/durable/ending.py` decides, for a batch of sagas at a time.


class Saga(NamedTuple):
    """A saga as it was read.

    Attributes:
        job: The job that has its id now.
        page_version: The version of its first page of steps, which is written with the saga and deleted with its job.
        parent: The job whose end waits for this one, if any.
        error: Why its facts are incomplete.
    """

    entry: KvEntry
    job: JobRecord | None
    page_version: int
    facts: SagaFacts
    parent: str = ""
    error: CodecError | None = None

    @property
    def is_replaced(self) -> bool:
        """True if a new job or a rerun has its id."""
        return self.page_version == ABSENT and self.job is not None and self.job.state is not JobState.FORGOTTEN


def read_due(store: JobStore, epoch: Epoch) -> tuple[list[Saga], int]:
    """Return a batch of the sagas that are due for a check, and the store's time."""
    found = store.read_entries([InList(SAGA, limit=_BATCH, last=None)], epoch)
    ids = [entry.id for entry in found.entries[0]]
    # Jobs after their entries, so that a retried job is never undone. Pages last, so that a new job is recognised.
    jobs = {job.id: job for job in store.records(ids)}
    pages, undone, marked = (
        {entry.list_name: entry.version for entry in entries}
        for entries in store.read_entries(
            [
                ByIds(STEP, ids),
                ByIds(DATA, [undone_id(job_id) for job_id in ids]),
                ByIds(UNDO, [mark_id(job_id, mark) for job_id in ids for mark in (Mark.DISCARDS, Mark.REFUSED)]),
            ]
        ).entries
    )
    idle, active = list[Saga](), list[Saga]()
    for entry in found.entries[0]:
        job = jobs.get(entry.id)
        state = job.state if job is not None and entry.id in pages else JobState.FORGOTTEN
        facts = SagaFacts(state, entry.data == RETURNED, entry.id in undone, has_expired=has_expired(job))
        (idle if facts.is_live and entry.id not in marked else active).append(
            Saga(entry, job, pages.get(entry.id, ABSENT), facts)
        )
    return [*idle, *(_with_families(store, active) if active else ())], found.now_ms


def _with_families(store: JobStore, sagas: Sequence[Saga]) -> list[Saga]:
    ids = [saga.entry.id for saga in sagas]
    lists = store.read_entries([InList(UNDO, job_id, last=1) for job_id in ids]).entries  # up to the first compensation
    parents = dependents_among(store, [flow_of(job_id) for job_id in ids if is_member(job_id)])
    dependents: list[Dependent] = []
    errors: dict[str, CodecError] = {}
    for saga, entries in zip(sagas, lists, strict=True):
        try:
            dependents += [
                one for one in dependents_in(entries) if not saga.facts.is_live or one.role is Role.DISCARDED
            ]
        except CodecError as error:
            errors[saga.entry.id] = error
    states = {job_id: list[DependentState]() for job_id in ids}
    for state in read_states(store, dependents):
        states[state.dependent.owner].append(state)
    found: list[Saga] = []
    for job_id, saga, entries in zip(ids, sagas, lists, strict=True):
        parent = parents.get(flow_of(job_id))
        facts = saga.facts._replace(
            marks=marks_in(entries),
            dependents=states[job_id],
            has_compensations=any(entry.position > 0 for entry in entries),
            has_parent=parent is not None and parent.is_cancelled_by_owner and not saga.is_replaced,
        )
        found.append(saga._replace(facts=facts, parent=parent.owner if parent else "", error=errors.get(job_id)))
    return _with_workflows(store, found)


def _with_workflows(store: JobStore, sagas: Sequence[Saga]) -> list[Saga]:
    """Add which refused jobs their workflows have given up. A cancel does not reach a job that has failed."""
    refused = {saga.entry.id: saga for saga in sagas if Mark.REFUSED in saga.facts.marks and is_member(saga.entry.id)}
    states = states_of(store, sorted({flow_of(job_id) for job_id in refused}))
    for job_id, saga in refused.items():
        # Any other workflow has failed with its job, and may have been pruned since.
        is_cancelled = job_id.startswith(CHILD) and states.get(flow_of(job_id), JobState.FORGOTTEN) in CALLED_OFF
        refused[job_id] = saga._replace(facts=saga.facts._replace(is_called_off=is_cancelled or saga.is_replaced))
    return [refused.get(saga.entry.id, saga) for saga in sagas]
