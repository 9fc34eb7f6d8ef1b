"""The steps of one or several running jobs, stored by a single statement.

If a condition fails for any of them, the statement writes nothing and the general path takes over.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.kv.runs import STEP
from callboard.core.kv.values import ABSENT, Change, Expect, Put
from callboard.core.storage.assignments import HAND_PLACES
from callboard.core.storage.ids import split_id

if TYPE_CHECKING:
    from collections.abc import Sequence


class StepWrite(NamedTuple):
    """One job's row of `notes.write_steps`.

    Attributes:
        version: The version that the page must have.
        other: An entry of which the caller wants to know whether it exists.
    """

    job_id: str
    pack_id: str
    place: int
    epoch: int
    hand: int
    page: str
    version: int
    data: bytes
    other: str


def step_writes(changes: Sequence[Change]) -> list[StepWrite]:
    """Return the rows if the changes are pairs that write one page each and test one other entry; else none."""
    if len(changes) % 2:
        return []
    rows = [row for pair in zip(changes[::2], changes[1::2], strict=True) if (row := _step_write(*pair))]
    return rows if 2 * len({row.job_id for row in rows}) == len(changes) else []


def _step_write(write: Change, test: Change) -> StepWrite | None:
    match write, test:
        case (Change([Put(id=page, data=bytes(data))], [Expect(version=version)], run=(job_id, token)),
              Change(expects=[Expect(id=other)])):
            if (write != Change([Put(STEP, page, data, job_id, from_now=True)], [Expect(STEP, page, version)],
                                run=(job_id, token)) or test != Change(expects=[Expect(STEP, other, ABSENT)])):
                return None
        case _:
            return None
    hand, place = divmod(token.seq, HAND_PLACES)
    pack_id, index = split_id(job_id) or (job_id, 0)
    if index != place or (version == ABSENT and pack_id != job_id):  # a first step may have to split a range
        return None
    return StepWrite(job_id, pack_id, place, token.epoch, hand, page, version, data, other)
