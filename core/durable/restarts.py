"""Forks and reruns of durable jobs: the checks, and the changes that carry them out. `rewind.py` cuts the history.

| kind | id | list | data |
|---|---|---|---|
| `data` | `fork` and a job | that job | the id of its latest fork; for a failed child, of the fork that repeats it |
| `data` | `original` and a fork | that fork | the id of the job that it was made of |
"""

from __future__ import annotations

from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.core.body import as_fork, is_fork, read_body
from callboard.core.commands.retry_now import due_now
from callboard.core.durable import history_format, streams
from callboard.core.durable.children import children_among, only_job_of
from callboard.core.durable.events import awaits_id
from callboard.core.durable.gathered_results import missing_results
from callboard.core.durable.history import history_in
from callboard.core.durable.history_format import begun_of, named, numbers_of, whole, with_entries
from callboard.core.durable.job_warnings import JobWarning, put_warned
from callboard.core.durable.primitives import PRIMITIVES, WAITS
from callboard.core.durable.published import drop_values
from callboard.core.durable.rewind import open_children, rewind
from callboard.core.durable.steps import ADDED, OURS, pack_steps, steps_of
from callboard.core.errors import Conflict, NotFound, QueueError, Unavailable
from callboard.core.execution.result import RESULT_MAX_BYTES, reference_in
from callboard.core.execution.run_entries import SAGA_CHECK_MS, page_id, put_saga, put_steps, stream_id, undone_id
from callboard.core.kv.compare_and_set import move_guard
from callboard.core.kv.kinds import AWAITS, DATA, EVENT, PROGRESS, REFUSED, SAGA, STEP
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Move, Put
from callboard.core.lifecycle import FINISHED, HELD, LIVE, Event
from callboard.core.records import JobState, NewJob, Token, UniqueUntil
from callboard.core.results import large_results
from callboard.core.scheduling.replace import live_holders, push
from callboard.core.scheduling.replacements import successors_of, with_key
from callboard.core.storage.batches import unpack_options
from callboard.core.storage.ids import FLOW_NAME, is_member
from callboard.core.storage.job_states import in_parts, states_of
from callboard.core.storage.wait_lists import ADMIT_LATER, is_unfinished_fork
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flows

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.durable.rewind import Rewound
    from callboard.core.kv.store import KvStore
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

Action = Literal["fork", "rerun"]
STATES: Final = {"fork": FINISHED, "rerun": LIVE | {JobState.FAILED}}
"""The jobs that each action is for."""
HAS_FORKED: Final = "fork"
"""The guard that exists once a fork has taken over the work of a failed job."""
_FORK: Final = "fork "
_ORIGINAL: Final = "original "
_RERUN: Final = "rerun "
_RESTARTED: Final = f"{OURS}restarted "
"""The prefix, before a digest of step and label, of the record of a fork or rerun. Later ones keep it."""
_ENTRIES_AT_ONCE: Final = 50


class RestartRefused(Conflict):
    """A job can't be forked or rerun now. The message has none of its data."""


class Lineage(NamedTuple):
    """The ids of the job that a job was forked from, and of its own latest fork. Empty where there is none."""

    original: str
    fork: str


def lineage_of(store: KvStore, job_id: str) -> Lineage:
    """Read a job's lineage. Without the payload key it is empty."""
    ids = [_ORIGINAL + job_id, _FORK + job_id]
    found = {
        one.id: one.data.decode() for one in store.read_entries([ByIds(DATA, ids)]).entries[0] if one.data.isascii()
    }
    return Lineage(*(found.get(entry_id, "") for entry_id in ids))


def repairs_of(store: KvStore, job_ids: Sequence[str]) -> dict[str, str]:
    """Return "fork", "rerun" or "forked" for each of these jobs that is one, or that was repaired that way."""
    words = {_ORIGINAL: "fork", _RERUN: "rerun", _FORK: "forked"}
    found = store.read_entries([ByIds(DATA, [prefix + job_id for job_id in job_ids]) for prefix in words]).entries
    return {
        one.id.removeprefix(prefix): words[prefix]
        for prefix, entries in zip(words, found, strict=True)
        for one in entries
    }


def forked_among(store: KvStore, job_ids: Sequence[str]) -> set[str]:
    """Return those of these jobs whose work a fork does. Without any, the store is not called."""
    return {one.list_name for one in entries_by_id(store, DATA, [_FORK + job_id for job_id in job_ids]).values()}


def mark_as_fork(store: KvStore, job_id: str, fork_id: str) -> None:
    """Record that a job which was pushed separately does another one's work, so that bulk retries skip the other."""
    marks = ((_FORK, job_id, fork_id), (_ORIGINAL, fork_id, job_id))
    store.apply_changes(
        [
            Change([Put(DATA, prefix + owner, other.encode(), owner), move_guard(HAS_FORKED)], owner=owner)
            for prefix, owner, other in marks
        ],
        durable=True,
    )


def digest_of(*parts: object) -> str:
    """Return a short digest of plain values."""
    return sha256(ascii(parts).encode()).hexdigest()[:24]


class StoredJob:
    """A job with its durable entries.

    Attributes:
        page: The condition that its history is unchanged: each write of a run includes the last page.
        commits: The results of its transactional steps, by entry id.
    """

    def __init__(self, store: JobStore, job: JobRecord) -> None:
        """Read the entries. Raises CodecError, and NotFound or Conflict if the job has changed meanwhile."""
        # The saga comes before the mark of its compensations, which outlasts it.
        found = store.read_entries(
            [
                InList(STEP, job.id),
                InList(EVENT, job.id),
                ByIds(SAGA, [job.id]),
                ByIds(REFUSED, [job.id]),
                ByIds(DATA, [undone_id(job.id), stream_id(job.id), _FORK + job.id]),
            ]
        )
        self.store, self.job, self.now_ms = store, job_of(store, job.id), found.now_ms
        if (self.job.ref, self.job.finished_ms) != (job.ref, job.finished_ms):
            raise _changed(job.id)
        steps, self.events, sagas, refusals, data = found.entries
        self.steps, self.data = {one.id: one for one in steps}, {one.id: one for one in data}
        self.is_saga, self.is_refused = bool(sagas), bool(refusals)
        self.pages = history_in(job.id, steps)
        last = page_id(job.id, len(self.pages) - 1)
        self.page = Expect(STEP, last, self.steps[last].version if last in self.steps else ABSENT)
        self.commits = {one.id: steps_of(one.data) for one in steps if one.id.startswith(f"{job.id} tx ")}
        self.history = whole(self.pages)
        self.history |= {
            name: data for name, data in whole(list(self.commits.values())).items() if name not in self.history
        }

    def was_restarted(self, step: str | None, label: str) -> bool:
        """Return True if the job has a fork, or came from a fork or rerun with this step and label."""
        return _FORK + self.job.id in self.data or _RESTARTED + digest_of(step, label) in self.history


def job_of(store: JobStore, job_id: str) -> JobRecord:
    """Return a job. Raises NotFound."""
    if (job := store.job(job_id)) is None:
        raise NotFound(
            f"no job has the id {job_id[:200]!r}: it was never pushed here, or was pruned, purged or forgotten", job_id
        )
    return job


def refusal(action: Action, job: JobRecord) -> str:
    """Return why a job's record rules the action out, or an empty string."""
    if job.name == FLOW_NAME or (is_member(job.id) and (action == "fork" or job.state not in STATES[action])):
        return "it is a workflow or a part of one: rerun that workflow's step, or restart its parent job"
    if job.state not in STATES[action]:
        return (
            "it has not ended: rerun it, or cancel it first"
            if action == "fork"
            else f"it is {job.state.name.lower()}: fork it"
        )
    if not job.body:
        return "its arguments are no longer stored: push it again"
    ends = [run.end for run in job.history if run.end in (Event.FAIL_TO_HOOK.value, Event.OPERATOR_RETRY.value)]
    if job.state in HELD or (job.state in LIVE and ends[-1:] == [Event.FAIL_TO_HOOK.value]):
        return "it is running: try again when it sleeps or has ended"
    if action == "rerun" and job.state is JobState.FAILED and job.unique is not None:
        return "it has failed, and another job may hold its unique key by now: fork it"
    return ""


def _refused(action: Action, job_id: str, reason: str) -> Conflict:
    return RestartRefused(f"can't {action} job {job_id}: {reason}", job_id)


def _changed(job_id: str) -> Conflict:
    return RestartRefused(f"job {job_id} is changing state right now, and nothing was done: try again", job_id)


class Restart(NamedTuple):
    """A fork or rerun that has passed its checks.

    Attributes:
        failed_children: The failed jobs whose work new children do. A retry of them would do it twice.
    """

    stored: StoredJob
    rewound: Rewound
    warnings: Sequence[JobWarning]
    failed_children: Sequence[str]


def plan(action: Action, stored: StoredJob, step: str | None, label: str = "") -> Restart:
    """Decide what a fork or rerun keeps, without writing. Raises Conflict, NotFound, ResultLost and CodecError."""
    job, history = stored.job, stored.history
    if reason := refusal(action, job) or _refusal_by_entries(stored):
        raise _refused(action, job.id, reason)
    if action == "rerun" and (successor := successors_of(stored.store, [job.id]).get(job.id)):
        raise _refused(action, job.id, f"job {successor} has replaced it: fork it")
    if action == "fork" and stored.is_refused:
        raise _refused(action, job.id, "it was refused, and still has its compensations: retry it or rerun it")
    read_body(job.body)
    if not history and is_fork(job.body):
        raise _refused(
            action,
            job.id,
            "it is a fork whose steps were never copied, so all of them would run again: fork the original job",
        )
    if step is not None and history_format.CARRIED + step in history:
        raise _refused(
            action,
            job.id,
            f"{step!r} keeps its messages from before a fork or rerun, and so has no place "
            "among the steps: name the step after it",
        )
    children = open_children(history)
    states = states_of(stored.store, list(children.values()))
    rewound = _rewind(
        action, stored, step, [name for name, child in children.items() if states.get(child) is not JobState.COMPLETED]
    )
    for name, child in children.items():
        if states.get(child) in LIVE and name in rewound.again:
            raise _refused(
                action,
                job.id,
                f"its child {name!r} would start again, and has not ended: wait for it, or `callboard cancel {child}`",
            )
    if named(history, ADDED) != named(rewound.history, ADDED):
        raise _refused(action, job.id, "it has added jobs to its workflow since that step: rerun what it has added")
    rewound.history[_RESTARTED + digest_of(step, label)] = b"+"
    replaced = [
        begun_of(data).child for name, data in named(history, history_format.CHILD).items() if name in rewound.again
    ]
    return Restart(stored, rewound, _warnings(action, rewound), _failed_below(stored.store, replaced))


def _rewind(action: Action, stored: StoredJob, step: str | None, not_completed: Sequence[str]) -> Rewound:
    """Cut the history as if it had all results of gathered children. A fork gets copies; a rerun reads them itself."""
    job, history = stored.job, stored.history
    results: dict[str, dict[str, bytes]] = {}
    if action == "fork" or step in open_children(history):
        results = missing_results(stored.store, job, history)
    pruned = [name for name in not_completed if name in results]
    # Pruned children have left no times to compare. Keeping them can be corrected later; repeating them can't.
    unordered = tuple(name for name in pruned if name != step) if step in pruned else ()
    if step in results:  # the order of their ends decides which start again
        history = whole([history, *(results[name] for name in unordered), *results.values()])
    lost = [name for name in not_completed if name not in results]
    rewound = rewind(job.id, history, step, lost if action == "fork" else ())
    for name, entries in results.items():
        if action == "fork" and name in rewound.kept:
            rewound.history.update(entries)
        else:
            for entry in entries:
                rewound.history.pop(entry, None)
    return rewound._replace(unordered=unordered)


def _warnings(action: Action, rewound: Rewound) -> list[JobWarning]:
    warnings = [
        JobWarning(
            "messages_reordered",
            name,
            (
                f"{name!r} was cancelled and waits again, so it may get a newer message before those that later takes "
                "keep"
            ),
        )
        for name in rewound.overtaking[:1]
    ]
    warnings += [
        JobWarning(
            "child_order_unknown",
            name,
            (
                f"pruned children keep their results ({len(rewound.unordered)}, such as {name!r}), though they may "
                "have ended after the child that starts again: to repeat them, restart from an earlier "
                "step, or push a new job"
            ),
        )
        for name in rewound.unordered[:1]
    ]
    if action == "fork":
        nested = dict.fromkeys(key.partition(" ")[2] for key in named(rewound.history, history_format.REGISTERED))
        warnings += [
            JobWarning(
                "compensation_not_copied",
                name,
                (
                    f"the compensation {name!r} was registered within a step, and the fork has it only if that step "
                    "runs again: should the fork fail, undo that work yourself"
                ),
            )
            for name in nested
        ]
    return warnings


def _failed_below(store: JobStore, children: Sequence[str]) -> list[str]:
    """Return the failed ones among these children, their jobs and their descendants."""
    failed: list[str] = []
    while children:
        ids = {*children, *map(only_job_of, children)}  # the plan of an old child may be gone
        ids.update(
            step.job_id(row.flow, index)
            for part in in_parts(children)
            for row in read_flows(store, part)
            for step in plan_of(row).steps
            for index in range(len(step.jobs))
        )
        states = states_of(store, sorted(ids))
        failed += [job_id for job_id, state in states.items() if state is JobState.FAILED]
        ended = [job_id for job_id, state in states.items() if state in FINISHED]
        children = [link.child for part in in_parts(ended) for link in children_among(store, part)]
    return failed


def _refusal_by_entries(stored: StoredJob) -> str:
    if undone_id(stored.job.id) in stored.data:
        return "its compensations have begun, and undo its steps: push a new job"
    if stored.is_saga and not stored.is_refused and stored.job.state in (JobState.FAILED, JobState.CANCELLED):
        return "the leader has yet to stop its children or start its compensations: try again in a moment"
    if f"{stored.job.id} returned" in stored.steps:
        return "it has saved job.state, and would change it twice: push a job that corrects the state"
    return ""


def _put_history(job_id: str, history: Mapping[str, bytes]) -> list[Put]:
    pages: list[dict[str, bytes]] = [{}]
    for part in in_parts(list(history), _ENTRIES_AT_ONCE):
        pages[-1:] = with_entries(pages, {entry: history[entry] for entry in part})
    return [put_steps(job_id, pack_steps(page, ""), number) for number, page in enumerate(pages)]


# Rerun


def rerun(restart: Restart) -> None:
    """Replace a job's history and wake it, in one change. Raises Conflict if it has run since it was read."""
    stored, history = restart.stored, restart.rewound.history
    job_id, wake, rollback = stored.job.id, _wake(stored.job, stored.now_ms), _roll_back_stream(restart)
    pages = _put_history(job_id, history | {warning.key: warning.message.encode() for warning in restart.warnings})
    commits = tuple(entry_id for entry_id, result in stored.commits.items() if result.keys() - history.keys())
    drops = [
        *(Drop(STEP, page_id(job_id, number)) for number in range(len(pages), len(stored.pages))),
        *(Drop(STEP, entry_id) for entry_id in stored.steps if entry_id.startswith(commits)),  # with their locks
        *(Drop(AWAITS, awaits_id(job_id, n)) for n in range(numbers_of(history.get(history_format.AWAITED))[0] or 1)),
        *(drop for one in PRIMITIVES.values() for drop in one.rerun(stored, history)),
        *drop_values(job_id, stored.history),
        Drop(PROGRESS, job_id),
    ]
    writes = [
        Put(DATA, _RERUN + job_id, b"", job_id),
        *pages,
        *drops,
        *rollback.writes,
        put_saga(job_id, SAGA_CHECK_MS),
    ]
    change = wake._replace(
        writes=[*writes, put_warned(job_id)] if restart.warnings else writes,
        notify=rollback.notify,
        moves=[*wake.moves, *(Move(child, Event.FORGET, needed=True) for child in restart.failed_children)],
        expects=[*wake.expects, *rollback.expects, stored.page, Expect(DATA, undone_id(job_id), ABSENT)],
        owner=job_id,
    )
    if not stored.store.apply_changes([change], durable=True).done[0]:
        raise _changed(job_id)


def _wake(job: JobRecord, now_ms: int) -> Change:
    """Return a change that lets the job run, and fails if a node has it. A job that is due keeps its position."""
    if job.state is JobState.DELAYED or job.list_name == ADMIT_LATER:
        return due_now(job, now_ms)
    if job.state is JobState.WAITING:
        return Change(
            moves=[
                Move(
                    job.id,
                    Event.REQUEUE,
                    needed=True,
                    leaves=job.list_name,
                    list_name=job.list_name,
                    position=job.position,
                )
            ]
        )
    event = Event.OPERATOR_RETRY if job.state is JobState.FAILED else Event.REWIND
    return Change(moves=[Move(job.id, event, needed=True)])


def _roll_back_stream(restart: Restart) -> Change:
    stored, job_id = restart.stored, restart.stored.job.id
    if (entry := stored.data.get(stream_id(job_id))) is None:
        return Change()
    head, token = streams.head_in(entry.data), stored.job.token or Token(0, 0)
    emitted = {piece.step for piece in streams.visible(streams.read_entries(stored.store, job_id, head))}
    rollbacks = [streams.Retraction(name, None) for name in restart.rewound.again if name in emitted]
    chunks = streams.append(head, rollbacks, token, restart.rewound.history.__contains__)
    return streams.put_chunks((job_id, token), chunks, entry.version) if chunks else Change()


# Fork


def fork(restart: Restart, fork_id: str) -> bool:
    """Push a fork that can't start, copy its history, and release it. Return False if it was there already.

    Raises:
        Conflict: The id or the unique key is another job's.
        ResultLost: A large result is gone.
    """
    store, job = restart.stored.store, restart.stored.job
    new, holder = replace(job_like(job), id=fork_id, waits=True), None
    if job.unique is None and (key := with_key(store, job).unique):  # a repair must cancel no newer job
        new = replace(new, unique=key, replaces=True)
        holder = next(iter(live_holders(store, new)), None)
    if (holder := holder or push(store, [new]).ids[0]) != fork_id:
        raise _refused("fork", job.id, f"job {holder} holds its unique key: try again when that is released")
    pushed = store.job(fork_id)
    if pushed and is_unfinished_fork(pushed) and (pushed.name, pushed.body) == (job.name, as_fork(job.body)):
        is_new = [Expect(STEP, fork_id, ABSENT)]
        try:
            if store.apply_changes(_release(restart, fork_id, is_new), durable=True).done[0]:
                return True
        except QueueError as error:
            if not isinstance(error, Unavailable):  # no repetition would finish it
                store.apply_changes([Change(expects=is_new, moves=[Move(fork_id, Event.PURGE)])])
            raise
    if lineage_of(store, fork_id).original != job.id and lineage_of(store, job.id).fork != fork_id:
        raise _refused("fork", job.id, f"the id {fork_id} is taken: choose another id, or another label")
    return False


def job_like(job: JobRecord) -> NewJob:
    """Return a new job with the arguments and options of a stored one, and no id yet. Raises Conflict."""
    if (options := unpack_options(job.options)) is None:
        raise _refused("fork", job.id, "its options can't be read: push it again")
    # The length of a unique key's period is not stored.
    until = UniqueUntil.DONE if options.unique_until is UniqueUntil.PERIOD else options.unique_until
    return NewJob(
        "",
        job.name,
        job.queue,
        as_fork(job.body),
        job.priority,
        max_attempts=options.max_attempts,
        timeout_s=options.timeout_s,
        backoff=options.backoff,
        unique=job.unique,
        unique_until=until,
        has_failed_hook=options.has_failed_hook,
        at_most_once=options.at_most_once,
        result_ttl_s=options.result_ttl_ms / 1000,
        gate=job.key_spec,
    )


def _release(restart: Restart, fork_id: str, is_new: Sequence[Expect]) -> list[Change]:
    """Copy the large results, and return the changes that write all else and let the fork start."""
    store, job_id = restart.stored.store, restart.stored.job.id
    if store.read_entries([ByIds(SAGA, [fork_id])]).entries[0]:
        raise _refused("fork", job_id, f"an earlier job with the id {fork_id} is still being undone: choose another id")
    omitted = history_format.FORGIVEN, *(key for one in WAITS.values() if one.outcome == "replayed" for key in one.keys)
    history = {entry: data for entry, data in restart.rewound.history.items() if not entry.startswith(omitted)}
    history.setdefault(history_format.FIRST_ID, job_id.encode())
    history |= {warning.key: warning.message.encode() for warning in restart.warnings}
    for name, data in history.items():
        if not name.startswith(OURS) and (len(data) > RESULT_MAX_BYTES or reference_in(data) is not None):
            history[name] = large_results.store_large(store, (fork_id, None), large_results.whole(store, data), name)
    writes = [
        *_put_history(fork_id, history),
        *(put for one in PRIMITIVES.values() for put in one.fork(restart.stored, history, fork_id)),
        Put(DATA, _ORIGINAL + fork_id, job_id.encode(), fork_id),
    ]
    if named(history, history_format.WARNING):
        writes.append(put_warned(fork_id))
    if restart.failed_children or restart.stored.job.state is JobState.FAILED:
        writes.append(move_guard(HAS_FORKED))
    return [
        Change(writes, is_new, moves=[Move(fork_id, Event.BEGIN, needed=True)], owner=fork_id),
        *(
            Change([Put(DATA, _FORK + replaced, fork_id.encode(), replaced)], is_new, owner=replaced)
            for replaced in (job_id, *restart.failed_children)
        ),
    ]
