"""What scripts are told of jobs: new ones, the names of their runs, their tokens."""

from __future__ import annotations

import re
from itertools import groupby
from typing import TYPE_CHECKING, Final

from callboard.core.records import Token, UniqueUntil
from callboard.core.storing.hands import HAND_PLACES
from callboard.core.storing.ids import MEMBER
from callboard.core.storing.options import options_of, pack_options, shared_of
from callboard.core.storing.placing import pushed_spot

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import Held, NewJob

HANDS_PER_MS: Final = 100
"""A term's hands begin at its time in ms times this, which is more than a server gives."""
INLINE_MAX_BYTES: Final = 512
"""Larger bodies lie apart from their pack, which every act on a job reads."""

_ESCAPED: Final = re.compile(rb"\\x([0-9a-f]{2})")


def pack_jobs(jobs: Iterable[NewJob]) -> list[list[object]]:
    """New jobs as insert.lua takes them: in groups of those that follow each other and are alike."""
    return [_group(list(alike)) for _, alike in groupby(jobs, _likeness)]


def _likeness(job: NewJob) -> tuple[object, ...]:
    return shared_of(job), job.unique is None, MEMBER in job.id


def _group(jobs: list[NewJob]) -> list[object]:
    first = jobs[0]
    line, place = pushed_spot(first, 0, 0.0)  # the script adds the store's time, and knows the queue's aging
    expires_ms = 0 if first.expires_s is None else max(1, round(first.expires_s * 1000))
    period_ms = max(1, round((first.unique_period_s or 0.0) * 1000)) if first.unique_until is UniqueUntil.PERIOD else 0
    return [first.queue, first.priority, line, place, expires_ms, period_ms, [job.id for job in jobs],
            [job.body for job in jobs], first.unique is not None and [job.unique for job in jobs],
            False if first.gate is None else first.gate, first.name, pack_options(options_of(first)),
            MEMBER in first.id]


def run_of(ref: int, job_id: str) -> str | bytes:
    """The name of the run that is the one job of this pack."""
    return stored_id(f"{ref:014d}00000001{job_id}")


def hand_of(token: Token) -> str:
    """The hand whose one job has this token, as a field; empty where it is the token of none."""
    return "" if token.seq % HAND_PLACES else str(token.seq // HAND_PLACES)


def pack_held(held: Held) -> tuple[str | bytes, int, str]:
    """Run, epoch and hand."""
    return run_of(held.ref, held.id), held.token.epoch, hand_of(held.token)


def shown_text(data: bytes) -> str:
    r"""A text, whatever its bytes are: those that are no UTF-8 stand in it as `\xff`."""
    return data.decode("utf-8", "backslashreplace")


def stored_id(job_id: str) -> str | bytes:
    """An id as it stands in the store, of one as it is shown: no id of ours has a backslash."""
    if "\\x" not in job_id:
        return job_id
    return _ESCAPED.sub(lambda found: bytes([int(found[1], 16)]), job_id.encode("utf-8", "replace"))
