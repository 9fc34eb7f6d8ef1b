"""Ids that say where their jobs belong: to a workflow's step, or to a pack.

The ids of a pack count on. Each has 32 hexadecimal digits: 12 of milliseconds since 1970, an `f`, 15 random ones, and 4
for the job's place. The first 28 are the pack's head. No UUID has an `f` there, nor has another id that we make.
"""

from __future__ import annotations

import re
from typing import Final

PACK_PLACES: Final = 4_096
"""Jobs that a pack can have."""
COUNTS: Final = "f"
"""The 13th digit of an id that counts."""
HEAD: Final = "*"
"""Stands behind the head where that is a pack's id, and in no job's."""
_HEAD_DIGITS: Final = 28
_COUNTING: Final = re.compile(r"[0-9a-f]{12}f[0-9a-f]{15}0[0-9a-f]{3}")
_HEX: Final = "0123456789abcdef"
_LAST_TWO: Final = tuple(high + low for high in _HEX for low in _HEX)

MEMBER: Final = "~"
"""Stands in the ids of a workflow's jobs, `FLOW~step` or `FLOW~step~17`, and in no id that a push may give."""
LONE: Final = -1
"""The place of a step's job that has no place in its id: it is the only one."""
FLOW_NAME: Final = "~workflow"
"""The name of the job that a workflow is. No name that a program gives begins so."""
EVENT_NAME: Final = "callboard.event"
"""The name of the job that a step is which waits for an event."""


def flow_of(job_id: str) -> str:
    """The workflow that a job belongs to: its own id, or the part of a member's id."""
    return job_id.partition(MEMBER)[0]


def within(flow_id: str, job_id: str) -> str:
    """The id that a workflow, or a step or job of it, has in this workflow."""
    return flow_id + job_id.removeprefix(flow_of(job_id))


def is_member(job_id: str) -> bool:
    """Whether it is a job of a workflow."""
    return MEMBER in job_id


def step_of(job_id: str) -> tuple[str, int]:
    """The id of a member's step, and the job's place in it; LONE where it has none."""
    step_id, _, number = job_id.rpartition(MEMBER)
    return (step_id, int(number)) if MEMBER in step_id and number.isdecimal() else (job_id, LONE)


def id_in_step(step_id: str, place: int) -> str:
    """The id of a step's job."""
    return step_id if place == LONE else f"{step_id}{MEMBER}{place}"


def split_id(job_id: str) -> tuple[str, int] | None:
    """The id of the pack that may have this job, and its place there; None: it is a pack of its own.

    A pack of one with the job's whole id goes before that.
    """
    if _COUNTING.fullmatch(job_id) is None:
        return None
    return job_id[:_HEAD_DIGITS] + HEAD, int(job_id[_HEAD_DIGITS:], 16)


def id_at(pack_id: str, place: int) -> str:
    """The id of a pack's job."""
    return f"{pack_id[:-1]}{place:04x}" if pack_id.endswith(HEAD) else pack_id


def id_after(job_id: str, offset: int) -> str:
    """The id that is so many behind one that counts."""
    return f"{job_id[:_HEAD_DIGITS]}{int(job_id[_HEAD_DIGITS:], 16) + offset:04x}" if offset else job_id


def ids_from(job_id: str, jobs: int) -> list[str]:
    """So many ids from this one on."""
    if jobs == 1:
        return [job_id]
    first, ids = int(job_id[_HEAD_DIGITS:], 16), list[str]()
    for at in range(first & ~0xFF, first + jobs, 0x100):  # to join two texts takes a fifth of the time of a format
        begin = f"{job_id[:_HEAD_DIGITS]}{at >> 8:02x}"
        ids += [begin + end for end in _LAST_TWO[max(first - at, 0) : first + jobs - at]]
    return ids
