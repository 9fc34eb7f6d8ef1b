"""What the jobs of a workflow have left in the store that matters when they are done once more."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import CodecError
from callboard.core.lifecycle import FINISHED
from callboard.core.notes.jobstates import in_parts, states_of
from callboard.core.notes.runs import STEP, read_memory
from callboard.core.notes.values import These
from callboard.core.running.steps import ADDED

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.ports import JobStore

_PART: Final = 200  # each may have a page of steps


def ended(store: JobStore, job_ids: Sequence[str]) -> set[str]:
    """Those that are over, and not pruned."""
    return {job_id for job_id, state in states_of(store, job_ids).items() if state in FINISHED}


def remembering(store: JobStore, job_ids: Sequence[str]) -> list[str]:
    """Those that have done something under a name."""
    return [note.id for part in in_parts(job_ids, _PART) for note in store.notes([These(STEP, part)]).notes[0]]


def names_of(store: JobStore, job_id: str) -> list[str]:
    """The names of all that a job remembers. Raises CodecError."""
    return list(read_memory(store, job_id))


def has_added(names: Iterable[str]) -> bool:
    """Whether a job with this memory has added to its workflow: without it, it would add the same again."""
    return any(name.startswith(ADDED) for name in names)


def fit_for_anew(store: JobStore, job_ids: Sequence[str]) -> dict[str, bool]:
    """Whether each can be done once more. One whose memory can't be read may have added, and can't."""
    fit = ended(store, job_ids)
    for job_id in remembering(store, sorted(fit)):
        try:
            if has_added(names_of(store, job_id)):
                fit.remove(job_id)
        except CodecError:
            fit.remove(job_id)
    return {job_id: job_id in fit for job_id in job_ids}
