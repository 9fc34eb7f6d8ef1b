"""Cleanup of large results that are not deleted with a job's row. `core/kv/large_results.py` stores them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.result import LARGE_MAX_BYTES
from callboard.core.kv.large_results import EXPIRING, LARGE, SOON_MS, kept_in
from callboard.core.kv.runs import DATA
from callboard.core.kv.tags import ANY_DUE
from callboard.core.kv.values import Change, Drop, Expect, InLine, Put, Sweep
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.large_results import Kept, ResultFiles
    from callboard.core.kv.values import Note
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord

LATER_MS: Final = 3_600_000
"""The interval between checks whether a job or workflow still exists."""
LOOKS_MAX: Final = 100


class Over(NamedTuple):
    """Files that are no longer needed, and the entry that lists them."""

    note_id: str
    version: int
    files: Sequence[str]


class Looked(NamedTuple):
    """The result of a cleanup check.

    Attributes:
        over: Files to pass to `remove_files`. Otherwise a later check finds them again.
        more: More entries may be due.
        tags_due: The tag index is due for cleanup. This shares the read, to save an idle leader another one.
    """

    over: Sequence[Over]
    more: bool
    tags_due: bool


def result_stays_ms(record: JobRecord | None, now_ms: int) -> int:
    """Return the minimum remaining lifetime of the large result of a job outside a workflow; 0 to delete it now."""
    if record is None:
        return 0
    if record.state is JobState.COMPLETED:
        left_ms = 0 if record.result is None else (record.result_until_ms or 0) - now_ms
        return max(0, min(left_ms, LATER_MS))
    if record.state in (JobState.ASSIGNED, JobState.RUNNING):
        return SOON_MS
    return LATER_MS if record.state in LIVE else 0  # its node may yet report the run that wrote it


def look(store: JobStore, epoch: Epoch) -> Looked:
    """Process the first due entries, and delete expired parts. Raises as `LeaderStore` operations do."""
    found = store.notes([InLine(LARGE, limit=LOOKS_MAX, last=None), ANY_DUE], epoch)
    due = _first(found.notes[0])
    if not due:
        return Looked((), more=False, tags_due=bool(found.notes[1]))
    # Jobs are read after the entries, and a writer updates its entry first, so new data is never taken for expired.
    every = [kept for _, kept in due if kept is not None]
    records = {record.id: record for record in store.records([kept.owner for kept in every if kept.expires])}
    states = store.job_states([kept.owner for kept in every if not kept.expires])

    def stays_ms(kept: Kept | None) -> int:
        if kept is None:  # a newer version may know what it means
            return LATER_MS
        if kept.expires:
            return result_stays_ms(records.get(kept.owner), found.now_ms)
        return 0 if states.get(kept.owner) in (None, JobState.FORGOTTEN) else LATER_MS

    noted = store.note([_change(note, kept, stays_ms(kept)) for note, kept in due], epoch)
    over = [Over(note.id, noted.version, kept.files) for (note, kept), done in zip(due, noted.done, strict=True)
            if done and kept is not None and kept.files and not stays_ms(kept)]
    return Looked(over, more=len(due) == LOOKS_MAX or len(due) < len(found.notes[0]), tags_due=bool(found.notes[1]))


def _first(notes: Sequence[Note]) -> list[tuple[Note, Kept | None]]:
    """Decode as many entries as one transaction may clean up."""
    taken: list[tuple[Note, Kept | None]] = []
    room_bytes = LARGE_MAX_BYTES
    for note in notes:
        if room_bytes <= 0:
            break
        taken.append((note, kept := kept_in(note)))
        room_bytes -= 0 if kept is None else kept.parts_bytes
    return taken


def _change(note: Note, kept: Kept | None, stays_ms: int) -> Change:
    writes: list[Put | Drop | Sweep] = [Put(LARGE, note.id, None, place=stays_ms or LATER_MS, from_now=True)]
    if kept is not None and not stays_ms:
        writes = writes if kept.files else [Drop(LARGE, note.id)]  # keep the entry until its files are gone
        if kept.expires:
            writes.append(Sweep(DATA, kept.owner, EXPIRING))
    return Change(writes, [Expect(LARGE, note.id, note.version)])


def remove_files(store: JobStore, files: ResultFiles, over: Sequence[Over]) -> None:
    """Delete the files, and then their entries. Raises Unavailable."""
    for one in over:
        for name in one.files:
            files.remove(name)
    store.note([Change([Drop(LARGE, one.note_id)], [Expect(LARGE, one.note_id, one.version)]) for one in over])
