"""What a running job leaves in the store: its progress, and the steps that it has done. Both go with the job."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.notes.store import NoteStore
from callboard.core.notes.values import Change, Put, These
from callboard.core.records import ProgressView

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import Progress, SessionId, Token

PROGRESS: Final = "progress"
"""What a run last said of its progress; its id is the job's, its place when the store heard it."""
STEP: Final = "step"
"""What a job has done so far, in pages. The first one has the job's own id."""
EVENT: Final = "event"
AWAITS: Final = "awaits"
"""See `core/notes/events.py`."""
DATA: Final = "data"
"""A part of a large result."""
OF_A_JOB: Final = (PROGRESS, STEP, EVENT, AWAITS, DATA)
"""Kinds whose line is a job's id: they go when it is pruned, purged or forgotten. Who puts one names that job."""
WAKES: Final = "wakes"
"""See `core/notes/events.py`."""
CAUSES: Final = "causes"
"""See `core/notes/causes.py`."""
OF_USERS: Final = (EVENT, DATA, CAUSES)
"""Kinds whose data are sealed where there is a payload key, by `JobStore.note` itself."""


class RunNotes(NoteStore, Protocol):
    """Notes that are written only while a run is under way."""

    def report_progress(self, session: SessionId, reports: Sequence[Progress]) -> None:
        """Keep what running jobs say of their progress, the newest of each; of another token or state: drop it."""
        del session  # a token is of one session
        if reports:
            self.note([Change([put_progress(held.id, held.token, fraction, message)], run=(held.id, held.token))
                       for held, fraction, message in reports])

    def remember(self, job_id: str, token: Token, data: bytes, page: int = 0) -> bool:
        """Keep what a running job has done so far (`core/running/steps.py`), in place of what was kept. Durable.

        It stays through later attempts, also those that an operator asks for, and goes with the job.

        Returns:
            False where the token is not the job's any more, or it does not run: nothing was kept.
        """
        return self.note([Change([put_steps(job_id, data, page)], run=(job_id, token))], durable=True).done[0]

    def remembered(self, job_id: str, page: int = 0) -> bytes | None:
        """What was kept for a job; None: nothing."""
        (found,) = self.notes([These(STEP, (page_id(job_id, page),))]).notes
        return found[0].data if found else None


def page_id(job_id: str, page: int) -> str:
    """The id of a page of what a job has done."""
    return f"{job_id} {page}" if page else job_id


def put_steps(job_id: str, data: bytes, page: int = 0) -> Put:
    """The note of such a page."""
    return Put(STEP, page_id(job_id, page), data, job_id, from_now=True)


def put_progress(job_id: str, token: Token, fraction: float | None, message: str) -> Put:
    """The note of what a run says now. A finish writes it, too, where its outcome has some."""
    return Put(PROGRESS, job_id, encode([*token, fraction, message], what="a job's progress"), job_id, from_now=True)


def progress_in(data: bytes, place: int, token: Token | None) -> ProgressView | None:
    """What that note says of a job whose last token this is; None: it is of an earlier run."""
    try:
        found: Any = decode(data)
    except CodecError:
        found = None
    match found:
        case [int() as epoch, int() as seq, float() | int() | None as fraction, str() as message, *_]:
            return ProgressView(fraction, message, place) if (epoch, seq) == token else None
        case _:
            return ProgressView(None, "its progress can't be read: another program has written it", place)
