"""Encoding of new jobs, range names and tokens for the scripts."""

from __future__ import annotations

import re
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final

from callboard.core.records import NewBatch, UniqueUntil
from callboard.core.records.batches import batch_id
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import join_pieces, options_of, pack_options, shared_of
from callboard.core.storage.ids import COUNTS, HEAD, MEMBER, split_id
from callboard.core.storage.placement import has_eta, pushed_expiry_ms, pushed_spot
from callboard.core.storage.unique_keys import former_keys, names_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.core.records import Held, NewJob

ASSIGNMENTS_PER_MS: Final = 100
"""A term's assignment numbers start at its time in ms times this, which exceeds any server's rate."""
INLINE_MAX_BYTES: Final = 512
"""Larger bodies are stored apart from their batch, which every operation on a job reads."""
BESIDE_MIN_BYTES: Final = 4_096
"""Bodies of this size or more are sent outside the msgpack, since the server hashes each string that a script makes."""
SLICE_BYTES: Final = 2_000
"""A multi-job batch's bodies are stored in slices of about this size, which bounds the read for one job."""
SLICE_MAX_JOBS: Final = 256
"""The most jobs per slice. Removing one body rewrites the end offsets of all others."""
ID_AT: Final = 22
"""The offset of the id in a range's name."""

_OF_MANY: Final = re.compile(rb"\d{14}([0-9a-f]{4})([0-9a-f]{4}).{28}\*", re.DOTALL)
_ESCAPED: Final = re.compile(rb"\\x([0-9a-f]{2})")


def encode_jobs(parts: Iterable[NewJob | NewBatch]) -> list[list[object]]:
    """Encode new jobs for insert.lua, as groups of consecutive similar jobs and as multi-job batches."""
    groups: list[list[object]] = []
    for _, alike in groupby(parts, _group_key):
        found = list(alike)
        jobs = [part for part in found if not isinstance(part, NewBatch)]
        groups += [_group(jobs)] if jobs else [_batch_group(part) for part in found if isinstance(part, NewBatch)]
    return groups


def set_beside(groups: list[list[Any]]) -> list[bytes]:
    """Extract the large bodies, and replace each in its group by its 1-based index in the result."""
    beside: list[bytes] = []
    for group in groups:
        bodies = group[7]
        if max(map(len, bodies)) >= BESIDE_MIN_BYTES:
            for at, body in enumerate(bodies):
                if len(body) >= BESIDE_MIN_BYTES:
                    beside.append(body)
                    bodies[at] = len(beside)
    return beside


def _group_key(job: NewJob | NewBatch) -> tuple[object, ...]:
    return () if isinstance(job, NewBatch) else (shared_of(job), job.unique is None, MEMBER in job.id)


def slice_jobs(bodies: Sequence[bytes]) -> int:
    """Return the number of jobs in each slice of a multi-job batch."""
    return min(SLICE_MAX_JOBS, max(1, SLICE_BYTES * len(bodies) // (sum(map(len, bodies)) + 2 * len(bodies))))


def _batch_group(batch: NewBatch) -> list[object]:
    group, bodies = _group([batch.job]), batch.bodies
    per = slice_jobs(bodies)
    group[6:8] = [batch_id(batch)], [join_pieces(bodies[at : at + per]) for at in range(0, len(bodies), per)]
    return [*group, len(bodies), per]


def _group(jobs: list[NewJob]) -> list[object]:
    first = jobs[0]
    wait_list, index = pushed_spot(first, 0, 0.0)  # the script adds the store's time, and knows the queue's aging
    expires_ms = 0 if first.expires_s is None else max(1, pushed_expiry_ms(first, 0) or 0)
    period_ms = max(1, round((first.unique_period_s or 0.0) * 1000)) if first.unique_until is UniqueUntil.PERIOD else 0
    position = [index] if has_eta(first) else index
    return [
        first.queue,
        first.priority,
        wait_list,
        position,
        expires_ms,
        period_ms,
        [job.id for job in jobs],
        [job.body for job in jobs],
        first.unique is not None and [job.unique for job in jobs],
        False if first.key_spec is None else first.key_spec,
        first.name,
        pack_options(options_of(first)),
        MEMBER in first.id,
        first.unique is not None and _former(jobs),
    ]


def _former(jobs: Sequence[NewJob]) -> list[list[str]]:
    """Return a group's names, and one former key for each job and name. A shared key has only empty ones."""
    names = names_of(jobs[0].name, jobs[0].aliases)
    return [names, [key for job in jobs for key in former_keys(job.unique, job.aliases) or [""] * len(names)]]


def in_many(ref: int, job_id: str) -> bool:
    """Return True if the job may be in a multi-job batch. At offset 0, scripts also try a batch of one."""
    found = split_id(job_id)
    return found is not None and found[1] == ref % ASSIGNMENT_SPAN


def run_of(ref: int, job_id: str, jobs: int = 1) -> str | bytes:
    """Return the name of the range from this job on, possibly part of a stored one. Several jobs must be `in_many`."""
    batch, position = divmod(ref, ASSIGNMENT_SPAN)
    if job_id[12:13] == COUNTS and in_many(ref, job_id):
        return f"{batch:014d}{position:04x}{position + jobs:04x}{job_id[:-4]}{HEAD}"
    # no range starts at ffff
    return stored_id(str(batch).zfill(14) + ("ffff0001" if position else "00000001") + job_id)


def span_of(run: bytes) -> tuple[int, int] | None:
    """Return `first` and `till` of a multi-job batch's range, or None for any other name."""
    found = _OF_MANY.fullmatch(run)
    first, till = (int(found[1], 16), int(found[2], 16)) if found else (0, 0)
    return (first, till) if first < till <= ASSIGNMENT_SPAN else None


def part_of(run: bytes, first: int, till: int) -> bytes:
    """Return the name of another range of the same multi-job batch."""
    return b"%b%04x%04x%b" % (run[:14], first, till, run[ID_AT:])


def ref_in(run: bytes) -> int:
    """Return the ref of a range's first job, or 0 for a malformed name."""
    return int(run[:14]) * ASSIGNMENT_SPAN + (span_of(run) or (0,))[0] if run[:14].isdigit() else 0


def singles_of(run: bytes, below: int = 0) -> Iterator[bytes]:
    """Return a name for each job of a range, last first. In a multi-job batch, `below` is an exclusive ref bound."""
    span = span_of(run)
    if span is None:
        return iter((run,))
    till = min(span[1], span[0] + below - ref_in(run)) if below else span[1]
    return (part_of(run, position, position + 1) for position in reversed(range(span[0], till)))


def assignment_of(held: Held) -> str:
    """Return the job's assignment number, or "" if its token belongs to another offset."""
    assignment, position = divmod(held.token.seq, ASSIGNMENT_SPAN)
    return str(assignment) if position == held.ref % ASSIGNMENT_SPAN else ""


def pack_held(held: Held) -> tuple[str | bytes, int, str]:
    """Return a held job's range, epoch and assignment."""
    return run_of(held.ref, held.id), held.token.epoch, assignment_of(held)


def shown_text(data: bytes) -> str:
    r"""Decode any bytes for display, writing invalid UTF-8 as escapes like `\xff`."""
    return data.decode("utf-8", "backslashreplace")


def stored_id(job_id: str) -> str | bytes:
    """Convert a displayed id back to the stored one. Valid ids contain no backslash."""
    if "\\x" not in job_id:
        return job_id
    return _ESCAPED.sub(lambda found: bytes([int(found[1], 16)]), job_id.encode("utf-8", "replace"))
