"""What is kept beside a task's job, and goes with it: its exception in full, and a state that was set by hand.

They are notes of the kind that a payload key seals.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.notes.runs import DATA
from callboard.core.notes.values import Change, Put, These

if TYPE_CHECKING:
    from callboard.core.context import JobContext
    from callboard.core.ports import JobStore

ERROR: Final = "error"
STATE: Final = "state"
MAX_BYTES: Final = 256 << 10


class Aside(NamedTuple):
    """What is kept of a job; empty where nothing is, or it can't be read."""

    error: dict[str, Any]
    state: dict[str, Any]


def keep(store: JobStore, job_id: str, what: str, value: dict[str, Any], by: JobContext | str) -> bool:
    """Keep plain data in place of what was kept; False where that run is over, or that job is gone.

    Args:
        store: the job's.
        job_id: of which it tells.
        what: ERROR or STATE.
        value: the data.
        by: the run that says it, or the id of a job: it goes with that job.

    Raises:
        PayloadTooLarge: Raised when it has more than 256 KiB.
    """
    data = encode(value, max_bytes=MAX_BYTES, what=f"a task's {what}")
    put = Put(DATA, _note_id(job_id, what), data, by if isinstance(by, str) else by.job_id)
    change = Change([put], owner=by) if isinstance(by, str) else Change([put], run=(by.job_id, by.token))
    return store.note([change], durable=True).done[0]


def kept(store: JobStore, job_id: str) -> Aside:
    """Both, in one read."""
    ids = [_note_id(job_id, what) for what in (ERROR, STATE)]
    try:
        found = {note.id: decode(note.data, max_bytes=MAX_BYTES) for note in store.notes([These(DATA, ids)]).notes[0]}
    except CodecError:  # sealed, or not ours: the job's own record tells the rest
        found = {}
    return Aside(*(cast("dict[str, Any]", one) if isinstance(one := found.get(name), dict) else {} for name in ids))


def _note_id(job_id: str, what: str) -> str:
    return f"celery {what} {sha256(job_id.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"
