"""What a node does with the notes of jobs that hold keys, before and after they start: `core/limits/permits.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.limits.permits import ASKS, PENDING, USED, Start, start_of
from callboard.core.notes.gates import HOLDS, STARTED, put_flags
from callboard.core.notes.values import ABSENT, Change, Expect, These
from callboard.core.storing.news import GATE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.notes.store import NoteStore
    from callboard.core.records import Held, TakenJob, Token


class Leave(NamedTuple):
    """Who may start; as `core.messages.StartsAnswered`."""

    free: list[Token]
    counted: list[tuple[Token, int]]
    refused: list[Token]


def take_leave(store: NoteStore, jobs: Sequence[TakenJob]) -> Leave:
    """For 1,000 jobs at most. One read; and one write if any has a rate. Of two runs only one gets a job's leave."""
    notes = {note.id: note for note in store.notes([These(HOLDS, [job.id for job in jobs])]).notes[0]}
    leave = Leave([], [], [])
    asked: list[tuple[Token, Start, Change]] = []
    for job in jobs:
        note = notes.get(job.id)
        start = Start.NOW if note is None else start_of(note.place, once=job.at_most_once)
        if note is not None and start is not Start.NOW:
            flags = put_flags(job.id, note.place | (USED if start is Start.TAKE else ASKS))
            change = Change([flags], [Expect(HOLDS, job.id, note.version)], run=(job.id, job.token))
            asked.append((job.token, start, change))
        elif note is not None and note.place & PENDING:
            leave.counted.append((job.token, ABSENT))
        else:
            leave.free.append(job.token)
    if asked:
        noted = store.note([change for _, _, change in asked])
        for (token, start, _), done in zip(asked, noted.done, strict=True):
            if done and start is Start.TAKE:
                leave.counted.append((token, noted.version))
            else:
                leave.refused.append(token)
    return leave


def give_leave_back(store: NoteStore, job_id: str, version: int) -> None:
    """The run that took it never started: the next one may, unless anybody has written the note since."""
    store.note([Change([put_flags(job_id, PENDING)], [Expect(HOLDS, job_id, version)])])


def tell_started(store: NoteStore, runs: Sequence[Held]) -> None:
    """News that these have started. Of a run that is over there are none: its job may have another leave by now."""
    store.note([Change(tells=[(GATE + run.id, STARTED, None)], run=(run.id, run.token)) for run in runs])
