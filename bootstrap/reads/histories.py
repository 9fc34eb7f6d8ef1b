"""A job's stored steps, sleeps, runs and events, for commands and pages."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.durable.approvals import prompt_in, question_id
from callboard.core.durable.events import Receiver, answer_in
from callboard.core.durable.history import History as StoredHistory
from callboard.core.durable.history import load_history
from callboard.core.durable.job_warnings import warnings_in
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import DATA, EVENT
from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import InList
from callboard.core.monitoring.history import Entry, History, history_of
from callboard.core.monitoring.step_views import steps_and_waits
from callboard.core.storage.ids import flow_of

if TYPE_CHECKING:
    from callboard.core.durable.events import Answer
    from callboard.core.durable.history_format import StepRecord
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

EVENTS_MAX: Final = 500
"""The maximum events read for one job or workflow. Each may have 64 KiB."""


def read_steps(store: JobStore, job_id: str) -> list[StepRecord]:
    """Return a job's steps and waits. Raises CodecError."""
    return steps_and_waits(load_history(store, job_id))


def read_history(store: JobStore, job: JobRecord) -> History:
    """Read a job's history. Encrypted or damaged parts are left out and reported. Raises StoreUnavailable."""
    left_out: list[str] = []
    steps: list[StepRecord] | None = None
    stored: dict[str, bytes] = {}
    unreadable: CodecError | None = None
    try:
        steps = steps_and_waits(stored := load_history(store, job.id))
    except CodecError as error:
        unreadable = error
        left_out.append(f"its steps, sleeps and runs can't be read: {error.message}")
    queries = [InList(EVENT, mailbox_id, EVENTS_MAX + 1) for mailbox_id in dict.fromkeys((job.id, flow_of(job.id)))]
    entries = [entry for entries in store.read_entries(queries).entries for entry in entries]
    answers: dict[str, Answer] = {}
    receiver = Receiver(job.id, [job.id, flow_of(job.id)])
    for entry in entries[:EVENTS_MAX]:
        try:
            answer = answer_in(entry)
            if entry.list_name == job.id or not (answer.of_child or receiver.other_owner(answer)):
                answers.setdefault(answer.name, answer)
        except CodecError as error:
            left_out.append(f"an event can't be read: {error.message}")
    if len(entries) > EVENTS_MAX:
        left_out.append(f"of its events the first {EVENTS_MAX} are shown")
    found = history_of(job, steps, list(answers.values()))
    try:
        found = found._replace(entries=_with_questions(store, job.id, found.entries, stored))
    except CodecError as error:
        left_out.append(f"its questions can't be read: {error.message}")
    return History(
        found.entries,
        tuple(dict.fromkeys([*left_out, *found.left_out])),
        warnings_in(stored, job),
        {} if unreadable else stored,
        unreadable,
    )


def _with_questions(
    store: JobStore, job_id: str, entries: tuple[Entry, ...], stored: dict[str, bytes]
) -> tuple[Entry, ...]:
    asked = set(StoredHistory(stored).asked.names())
    names = {question_id(job_id, one.name): one.name for one in entries if one.name in asked}
    prompts = {names[key]: prompt_in(one) for key, one in entries_by_id(store, DATA, list(names)[:EVENTS_MAX]).items()}
    return tuple(one._replace(prompt=prompts.get(one.name)) if one.what == "event" else one for one in entries)
