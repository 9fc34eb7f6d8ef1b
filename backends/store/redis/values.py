"""What scripts are told of jobs: new ones, the names of their runs, their tokens."""

from __future__ import annotations

import re
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from callboard.core.records import NewBatch, UniqueUntil
from callboard.core.storage.assignments import HAND_PLACES
from callboard.core.storage.batches import join_pieces, options_of, pack_options, shared_of
from callboard.core.storage.ids import COUNTS, HEAD, MEMBER, split_id
from callboard.core.storage.placement import pushed_expiry_ms, pushed_spot

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import Held, NewJob

HANDS_PER_MS: Final = 100
"""A term's hands begin at its time in ms times this, which is more than a server gives."""
INLINE_MAX_BYTES: Final = 512
"""Larger bodies lie apart from their pack, which every act on a job reads."""
BESIDE_MIN_BYTES: Final = 4_096
"""From this size on a body travels beside a script's msgpack: the server hashes each string that a script makes."""
SLICE_BYTES: Final = 2_000
"""The bodies of a pack of many lie in slices of about this size, so that who takes one job reads no more."""
SLICE_MAX_JOBS: Final = 256
"""A script that takes one body out of a slice writes anew where each of the others ends."""
ID_AT: Final = 22
"""Where the id begins in a run's name."""

_OF_MANY: Final = re.compile(rb"\d{14}([0-9a-f]{4})([0-9a-f]{4}).{28}\*", re.DOTALL)
_ESCAPED: Final = re.compile(rb"\\x([0-9a-f]{2})")


def pack_jobs(parts: Iterable[NewJob | NewBatch]) -> list[list[object]]:
    """New jobs as insert.lua takes them: in groups of those that follow each other and are alike, and packs of many."""
    groups: list[list[object]] = []
    for _, alike in groupby(parts, _likeness):
        found = list(alike)
        jobs = [part for part in found if not isinstance(part, NewBatch)]
        groups += [_group(jobs)] if jobs else [_pack_group(part) for part in found if isinstance(part, NewBatch)]
    return groups


def set_beside(groups: list[list[Any]]) -> list[bytes]:
    """Take the large bodies out of these groups, and leave their places among them, counted from 1."""
    beside: list[bytes] = []
    for group in groups:
        bodies = group[7]
        if max(map(len, bodies)) >= BESIDE_MIN_BYTES:
            for at, body in enumerate(bodies):
                if len(body) >= BESIDE_MIN_BYTES:
                    beside.append(body)
                    bodies[at] = len(beside)
    return beside


def _likeness(job: NewJob | NewBatch) -> tuple[object, ...]:
    return () if isinstance(job, NewBatch) else (shared_of(job), job.unique is None, MEMBER in job.id)


def pack_id_of(pack: NewBatch) -> str:
    """What a pack of many is stored under."""
    return pack.job.id[:-4] + HEAD


def _pack_group(pack: NewBatch) -> list[object]:
    group, bodies = _group([pack.job]), pack.bodies
    per = min(SLICE_MAX_JOBS, max(1, SLICE_BYTES * len(bodies) // (sum(map(len, bodies)) + 2 * len(bodies))))
    group[6:8] = [pack_id_of(pack)], [join_pieces(bodies[at : at + per]) for at in range(0, len(bodies), per)]
    return [*group, len(bodies), per]


def _group(jobs: list[NewJob]) -> list[object]:
    first = jobs[0]
    line, place = pushed_spot(first, 0, 0.0)  # the script adds the store's time, and knows the queue's aging
    expires_ms = 0 if first.expires_s is None else max(1, pushed_expiry_ms(first, 0) or 0)
    period_ms = max(1, round((first.unique_period_s or 0.0) * 1000)) if first.unique_until is UniqueUntil.PERIOD else 0
    return [first.queue, first.priority, line, place, expires_ms, period_ms, [job.id for job in jobs],
            [job.body for job in jobs], first.unique is not None and [job.unique for job in jobs],
            False if first.gate is None else first.gate, first.name, pack_options(options_of(first)),
            MEMBER in first.id]


def in_many(ref: int, job_id: str) -> bool:
    """Whether it may be a job of a pack of many. At place 0, scripts look for a pack of one, too."""
    found = split_id(job_id)
    return found is not None and found[1] == ref % HAND_PLACES


def run_of(ref: int, job_id: str, jobs: int = 1) -> str | bytes:
    """The name of the run from this job on, which may be a part of a stored one; several must be `in_many`."""
    pack, place = divmod(ref, HAND_PLACES)
    if job_id[12:13] == COUNTS and in_many(ref, job_id):
        return f"{pack:014d}{place:04x}{place + jobs:04x}{job_id[:-4]}{HEAD}"
    return stored_id(str(pack).zfill(14) + ("ffff0001" if place else "00000001") + job_id)  # no run begins at ffff


def span_of(run: bytes) -> tuple[int, int] | None:
    """`first` and `till` of a run of a pack of many; None: it is no such run."""
    found = _OF_MANY.fullmatch(run)
    first, till = (int(found[1], 16), int(found[2], 16)) if found else (0, 0)
    return (first, till) if first < till <= HAND_PLACES else None


def part_of(run: bytes, first: int, till: int) -> bytes:
    """The name of other jobs of the same pack of many."""
    return b"%b%04x%04x%b" % (run[:14], first, till, run[ID_AT:])


def ref_in(run: bytes) -> int:
    """Of its first job; 0 of a run that is none of ours."""
    return int(run[:14]) * HAND_PLACES + (span_of(run) or (0,))[0] if run[:14].isdigit() else 0


def singles_of(run: bytes, below: int = 0) -> Iterator[bytes]:
    """A name for each of its jobs, the last one first; of a pack of many only those below a ref, if one is said."""
    span = span_of(run)
    if span is None:
        return iter((run,))
    till = min(span[1], span[0] + below - ref_in(run)) if below else span[1]
    return (part_of(run, place, place + 1) for place in reversed(range(span[0], till)))


def hand_of(held: Held) -> str:
    """The number of its hand; empty where its token is that of another place."""
    hand, place = divmod(held.token.seq, HAND_PLACES)
    return str(hand) if place == held.ref % HAND_PLACES else ""


def pack_held(held: Held) -> tuple[str | bytes, int, str]:
    """Run, epoch and hand."""
    return run_of(held.ref, held.id), held.token.epoch, hand_of(held)


def shown_text(data: bytes) -> str:
    r"""A text, whatever its bytes are: those that are no UTF-8 stand in it as `\xff`."""
    return data.decode("utf-8", "backslashreplace")


def stored_id(job_id: str) -> str | bytes:
    """An id as it stands in the store, of one as it is shown: no id of ours has a backslash."""
    if "\\x" not in job_id:
        return job_id
    return _ESCAPED.sub(lambda found: bytes([int(found[1], 16)]), job_id.encode("utf-8", "replace"))
