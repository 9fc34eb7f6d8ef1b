"""What a running job leaves in the store: its progress, and the steps that it has done. Both go with the job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.core.checks import PAGE_MAX
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.execution.memory import read_pages, whole
from callboard.core.kv.store import KvStore
from callboard.core.kv.values import ByIds, Change, InList, Put
from callboard.core.records import ProgressView, Token
from callboard.core.storage.history import has_slept

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.records import JobRecord, Progress, RunRecord, SessionId

PROGRESS: Final = "progress"
"""What a run last said of its progress; its id is the job's, its place when the store heard it."""
STEP: Final = "step"
"""What a job has done so far, in pages. The first one has the job's own id."""
EVENT: Final = "event"
AWAITS: Final = "awaits"
"""See `core/kv/events.py`."""
DATA: Final = "data"
"""A part of a large result."""
OF_A_JOB: Final = (PROGRESS, STEP, EVENT, AWAITS, DATA)
"""Kinds whose line is a job's id: they go when it is pruned, purged or forgotten. Who puts one names that job."""
WAKES: Final = "wakes"
"""See `core/kv/events.py`."""
CAUSES: Final = "causes"
"""See `core/kv/causes.py`."""
SAGA: Final = "saga"
UNDO: Final = "undo"
RETURNED: Final = b"returned"
"""See `core/kv/sagas.py`."""
SAGA_CHECK_MS: Final = 1_000
"""The longest time between two checks of a saga that runs, or was just woken."""
STATE: Final = "state"
"""See `core/kv/state.py`."""
TOPIC: Final = "flows"
"""The leader reads calls and sagas with the news of workflows."""
OF_USERS: Final = (STEP, EVENT, DATA, CAUSES, UNDO, STATE)
"""Kinds whose data are sealed where there is a payload key, by `JobStore.note` itself."""


class RunEntries(KvStore, Protocol):
    """Notes that are written only while a run is under way."""

    def records(self, job_ids: Sequence[str]) -> tuple[JobRecord, ...]:
        """The store's own: `OperatorStore.records`."""
        ...

    def report_progress(self, session: SessionId, reports: Sequence[Progress]) -> None:
        """Keep what running jobs say of their progress, the newest of each; of another token or state: drop it."""
        del session  # a token is of one session
        for first in range(0, len(reports), PAGE_MAX):
            part = reports[first : first + PAGE_MAX]
            earlier = self._earlier_progress(part)
            self.note([Change([put_progress(held.id, held.token, fraction, message, earlier.get(held.id))],
                              run=(held.id, held.token)) for held, fraction, message in part])

    def _earlier_progress(self, reports: Sequence[Progress]) -> dict[str, bytes]:
        """Return the stored progress of the jobs that have slept, where an earlier run reported it."""
        tokens = {one.held.id: one.held.token for one in reports}
        (notes,) = self.notes([ByIds(PROGRESS, tuple(tokens))]).notes
        found = {note.id: note.data for note in notes if progress_in(note.data, 0, tokens[note.id]) is None}
        return {job.id: found[job.id] for job in self.records(list(found)) if has_slept(job.history)} if found else {}

    def remember(self, job_id: str, token: Token, data: bytes, page: int = 0) -> bool:
        """Keep what a running job has done so far (`core/execution/steps.py`), in place of what was kept. Durable.

        It stays through later attempts, also those that an operator asks for, and goes with the job.

        Returns:
            False where the token is not the job's any more, or it does not run: nothing was kept.
        """
        return self.note([Change([put_steps(job_id, data, page)], run=(job_id, token))], durable=True).done[0]

    def remembered(self, job_id: str, page: int = 0) -> bytes | None:
        """What was kept for a job; None: nothing."""
        (found,) = self.notes([ByIds(STEP, (page_id(job_id, page),))]).notes
        return found[0].data if found else None


def page_id(job_id: str, page: int) -> str:
    """The id of a page of what a job has done."""
    return f"{job_id} {page}" if page else job_id


def memory_in(job_id: str, notes: Sequence[KvEntry]) -> list[dict[str, bytes]]:
    """Return the pages among a job's `step` notes, one at least. Raises CodecError."""
    data = {note.id: note.data for note in notes}
    return read_pages(lambda page: data.get(page_id(job_id, page)))


def read_memory(store: KvStore, job_id: str) -> dict[str, bytes]:
    """Return all that a job remembers, with one request. Raises CodecError."""
    return whole(memory_in(job_id, store.notes([InList(STEP, job_id)]).notes[0]))


def watched_id(job_id: str) -> str:
    """Return the id of the `step` note that says that somebody waits for one of the job's steps."""
    return f"{job_id} watched"


def stream_id(job_id: str) -> str:
    """Return the id of the `data` note that is the head of a job's stream."""
    return f"stream {job_id}"


def put_steps(job_id: str, data: bytes | None, page: int = 0) -> Put:
    """Return the note of such a page. Without data, it only gets a new version."""
    return Put(STEP, page_id(job_id, page), data, job_id, from_now=True)


def put_saga(job_id: str, after_ms: int, data: bytes | None = None) -> Put:
    """Return the note that has the leader check a job. Without data, only an existing note is moved."""
    return Put(SAGA, job_id, data, place=after_ms, from_now=True)


def undone_id(job_id: str) -> str:
    """Return the id of the `data` note that says that a job's compensations have begun."""
    return f"undone {job_id}"


def put_progress(job_id: str, token: Token, fraction: float | None, message: str, stored: bytes | None = None) -> Put:
    """Return the note of what a run reports. A finish writes it, too, where its outcome has a report.

    `stored` is the note's data so far, given only for a job that `has_slept`. Such a job repeats its reports from the
    top, so an earlier run's fraction and token stay until this run reaches that fraction.
    """
    if stored is not None and (report := _report_in(stored)) is not None:
        reporter, reached, text = report
        if reporter != token and reached is not None and (fraction is None or fraction < reached):
            token, fraction, message = reporter, reached, message if fraction is None else text
    return Put(PROGRESS, job_id, encode([*token, fraction, message], what="a job's progress"), job_id, from_now=True)


def progress_in(data: bytes, place: int, token: Token | None, runs: Sequence[RunRecord] = ()) -> ProgressView | None:
    """Return the progress of a job with this last token and history. An earlier run's counts only if it has slept."""
    if (report := _report_in(data)) is None:
        return ProgressView(None, "its progress can't be read: another program has written it", place)
    reporter, fraction, message = report
    return ProgressView(fraction, message, place) if reporter == token or has_slept(runs) else None


def _report_in(data: bytes) -> tuple[Token, float | None, str] | None:
    try:
        found: Any = decode(data)
    except CodecError:
        return None
    match found:
        case [int() as epoch, int() as seq, float() | int() | None as fraction, str() as message, *_]:
            return Token(epoch, seq), fraction, message
        case _:
            return None
