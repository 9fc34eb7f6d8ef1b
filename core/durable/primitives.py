"""The table of durable primitives. `docs/internals/extending.md` explains each cell, and how to add a row."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

from callboard.core.durable import approvals
from callboard.core.durable import history_format as keys
from callboard.core.durable.children import parent_of
from callboard.core.durable.events import answer_in, event_id, put_answer
from callboard.core.durable.history_format import named
from callboard.core.durable.steps import Primitive, WaitKind
from callboard.core.kv.kinds import EVENT, REFUSED, SAGA, UNDO
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import ByIds, Change, Drop, KvEntry, Put, Sweep
from callboard.core.storage.ids import flow_of, is_member
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

Outcome = Literal["cut", "carried", "replayed"]
_ERASED_AT_ONCE: Final = 200


class Original(Protocol):
    """A job as it is stored before its fork or rerun."""

    store: JobStore
    job: JobRecord
    history: dict[str, bytes]
    events: tuple[KvEntry, ...]


class Wording(NamedTuple):
    """The words for a job that sleeps in one kind of wait. The last four are templates."""

    kind: WaitKind
    code: str
    api_kind: Literal["time", "event", "job", "message"]
    verb: str
    reason: str
    noun: str
    with_deadline: str
    without_deadline: str
    hint: str | None


class PrimitiveSpec(NamedTuple):
    """One kind of durable call. Its four functions handle what it stores outside the job's history."""

    name: Primitive
    noun: str
    keys: tuple[str, ...]
    view_kind: str
    open_state: str
    has_result: bool
    outcome: Outcome
    fork: Callable[[Original, Mapping[str, bytes], str], Sequence[Put]]
    rerun: Callable[[Original, Mapping[str, bytes]], Sequence[Drop]]
    purge: Callable[[JobStore, str, str | None, int | None], object]
    erase: Callable[[JobStore, Sequence[str]], object]
    wording: Wording | Literal["as a sleep", "as its parts", "never sleeps"]


def _nothing(*_: object) -> tuple[()]:
    return ()


def _copy_events(stored: Original, kept: Mapping[str, bytes], fork_id: str) -> list[Put]:
    answers = [
        put_answer(fork_id, answer._replace(taker=fork_id))
        for answer in map(answer_in, stored.events)
        if keys.EVENT + answer.name in kept and not answer.of_child
    ]
    return answers + approvals.copy_questions(stored.store, stored.job.id, fork_id, named(kept, keys.ASKED))


def _drop_events(stored: Original, kept: Mapping[str, bytes]) -> list[Drop]:
    """Delete the answers to the waits that start again, and those that were given to children that do."""

    def cut(prefix: str) -> set[str]:
        return named(stored.history, prefix).keys() - named(kept, prefix).keys()

    job_id, names = stored.job.id, cut(keys.EVENT) | cut(keys.ASKED)
    if cut(keys.CHILD):
        taken = {one.name for one in map(answer_in, stored.events) if one.taker not in ("", job_id)}
        names |= taken - named(kept, keys.EVENT).keys()
    ids = [event_id(job_id, name) for name in names]
    if is_member(job_id):  # it would take the same answers again from its workflow and its ancestors
        link = parent_of(stored.store, job_id)
        shared = [
            event_id(one, name) for one in (flow_of(job_id), *(link.mailbox_ids if link else ())) for name in names
        ]
        ids += [
            one.id
            for one in entries_by_id(stored.store, EVENT, shared).values()
            if answer_in(one).taker in ("", job_id)
        ]
    return [*(Drop(EVENT, entry_id) for entry_id in ids), *approvals.drops(job_id)]


def _drop_approvals(store: JobStore, job_ids: Sequence[str]) -> None:
    for part in in_parts(job_ids, _ERASED_AT_ONCE):
        store.apply_changes([Change([drop for job_id in part for drop in approvals.drops(job_id)])])


def _purge_messages(store: JobStore, queue: str, tenant: str | None, until_ms: int | None) -> None:
    from callboard.core.durable import inbox  # noqa: PLC0415 - worker processes load this table, and few take messages

    inbox.purge(store, queue, tenant, until_ms)


def drop_sagas(store: JobStore, job_ids: Sequence[str]) -> None:
    """Delete the jobs' compensations, so that their ends start none."""
    for part in in_parts(job_ids, _ERASED_AT_ONCE):
        if found := store.read_entries([ByIds(SAGA, part)]).entries[0]:
            store.apply_changes(
                [Change([Drop(SAGA, entry.id), Sweep(UNDO, entry.id), Drop(REFUSED, entry.id)]) for entry in found]
            )


_WAITED: Final = "has waited for {noun} for {since}"
_SLEPT: Final = "has slept for {since} ({name!r})"
PRIMITIVES: Final[dict[str, PrimitiveSpec]] = {
    one.name: one
    for one in (
        PrimitiveSpec(
            "step",
            "step",
            (keys.DONE_AT, keys.ATTEMPT, keys.TRIES),
            "step",
            "retrying",
            has_result=True,
            outcome="cut",
            fork=_nothing,
            rerun=_nothing,
            purge=_nothing,
            erase=_nothing,
            wording="as a sleep",
        ),
        PrimitiveSpec(
            "undo",
            "compensation",
            (keys.UNDO, keys.REGISTERED),
            "compensation",
            "registered",
            has_result=False,
            outcome="replayed",
            fork=_nothing,
            rerun=_nothing,
            purge=_nothing,  # a purged job is still undone
            erase=drop_sagas,
            wording="never sleeps",
        ),
        PrimitiveSpec(
            "sleep",
            "sleep",
            (keys.SLEEP,),
            "sleep",
            "begun",
            has_result=False,
            outcome="cut",
            fork=_nothing,
            rerun=_nothing,
            purge=_nothing,
            erase=_nothing,
            wording=Wording(
                WaitKind.TIME,
                "asleep",
                "time",
                "sleeps",
                "it sleeps",
                "the end of its sleep {name!r}",
                _SLEPT + ", and wakes up in {left}",
                _SLEPT,
                None,
            ),
        ),
        PrimitiveSpec(
            "event",
            "event",
            (keys.EVENT, keys.ASKED, keys.ASKING),
            "event",
            "awaited",
            has_result=False,
            outcome="cut",
            fork=_copy_events,
            rerun=_drop_events,
            purge=_nothing,
            erase=_drop_approvals,
            wording=Wording(
                WaitKind.EVENT,
                "event",
                "event",
                "awaits",
                "it waits for the event",
                "the event {name}",
                _WAITED + "; if none comes within {left}, it goes on without",
                _WAITED + ", without a deadline",
                "`{send}` sends it",
            ),
        ),
        PrimitiveSpec(
            "run",
            "child",
            (keys.CHILD, keys.PUSHED, keys.LIVE, keys.DISCARDED),
            "child",
            "begun",
            has_result=True,
            outcome="cut",
            fork=_nothing,
            rerun=_nothing,
            purge=_nothing,
            erase=_nothing,  # children are jobs
            wording=Wording(
                WaitKind.JOB,
                "run",
                "job",
                "runs",
                "it waits for its run",
                "its run {name!r}",
                _WAITED,
                _WAITED,
                "`callboard why {id}` says what that waits for",
            ),
        ),
        PrimitiveSpec(
            "first",
            "wait_first",
            (keys.FIRST, keys.REPLY),
            "first",
            "awaited",
            has_result=True,
            outcome="cut",
            fork=_nothing,
            rerun=_nothing,
            purge=_nothing,
            erase=_nothing,
            wording="as its parts",
        ),
        PrimitiveSpec(
            "take",
            "take",
            (keys.TAKE, keys.MISSED, keys.CARRIED),
            "take",
            "awaited",
            has_result=True,
            outcome="carried",
            fork=_nothing,
            rerun=_nothing,
            purge=_purge_messages,
            erase=_nothing,  # a key's inbox goes with it
            wording=Wording(
                WaitKind.MESSAGE,
                "message",
                "message",
                "awaits",
                "it waits for a message in",
                "messages ({name!r})",
                _WAITED + ", and goes on in {left} at the latest",
                _WAITED + ", without a deadline",
                "`callboard post {id} VALUE` posts one",
            ),
        ),
    )
}
WAITS: Final = {one.keys[0]: one for one in PRIMITIVES.values() if one.name != "step"}
"""The primitives that store a `Begun`, by its prefix."""
WORDING: Final = {one.wording.kind: one.wording for one in PRIMITIVES.values() if isinstance(one.wording, Wording)}
