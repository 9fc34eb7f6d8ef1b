"""Data stored beside a task's job and deleted with it: its full exception, and a custom state.

Both are key-value entries of the kind that a payload key encrypts.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.runs import DATA
from callboard.core.kv.values import Change, Put, These

if TYPE_CHECKING:
    from callboard.core.context import JobContext
    from callboard.core.ports import JobStore

ERROR: Final = "error"
STATE: Final = "state"
MAX_BYTES: Final = 256 << 10


class Aside(NamedTuple):
    """A job's stored exception and state. Each is empty if it is missing or unreadable."""

    error: dict[str, Any]
    state: dict[str, Any]


def keep(store: JobStore, job_id: str, what: str, value: dict[str, Any], by: JobContext | str) -> bool:
    """Store plain data, replacing the previous value. Return False if the run has ended or the job is gone.

    Args:
        store: The job's store.
        job_id: The job that the data describes.
        what: ERROR or STATE.
        value: The data.
        by: The run that writes it, or a job's id. The data is deleted with that job.

    Raises:
        PayloadTooLarge: The data exceeds 256 KiB.
    """
    data = encode(value, max_bytes=MAX_BYTES, what=f"a task's {what}")
    put = Put(DATA, _note_id(job_id, what), data, by if isinstance(by, str) else by.job_id)
    change = Change([put], owner=by) if isinstance(by, str) else Change([put], run=(by.job_id, by.token))
    return store.note([change], durable=True).done[0]


def kept(store: JobStore, job_id: str) -> Aside:
    """Read a job's exception and state in one call."""
    ids = [_note_id(job_id, what) for what in (ERROR, STATE)]
    try:
        found = {note.id: decode(note.data, max_bytes=MAX_BYTES) for note in store.notes([These(DATA, ids)]).notes[0]}
    except CodecError:  # encrypted or foreign: fall back to the job's own record
        found = {}
    return Aside(*(cast("dict[str, Any]", one) if isinstance(one := found.get(name), dict) else {} for name in ids))


def _note_id(job_id: str, what: str) -> str:
    return f"celery {what} {sha256(job_id.encode('utf-8', 'surrogatepass')).hexdigest()[:32]}"
