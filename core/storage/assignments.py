"""Hands and tokens: a run that an assign gives to a pool has a number, and each job's token is made of that."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.codec import SEALED
from callboard.core.records import AssignedRange, Token
from callboard.core.storage.ids import PACK_PLACES, split_id

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import TakenJob

HAND_PLACES: Final = PACK_PLACES
"""Jobs that a hand can have. A token's `seq` may be more than Lua counts exactly: so stores keep hand and place."""


def token_of(epoch: int, hand: int, place: int = 0) -> Token:
    """That of a hand's job, by its place in its pack."""
    return Token(epoch, hand * HAND_PLACES + place)


def parts_of(token: Token) -> tuple[int, int, int]:
    """Epoch, hand and place."""
    return token.epoch, *divmod(token.seq, HAND_PLACES)


def hands_of(jobs: Iterable[TakenJob]) -> list[AssignedRange]:
    """Single jobs as hands, in their order: those that can be are together."""
    found: list[tuple[TakenJob, list[bytes]]] = []
    last: TakenJob | None = None
    for job in jobs:
        if last is not None and _follows(last, job):
            found[-1][1].append(job.body)
        else:
            found.append((job, [job.body]))
        last = job
    return [AssignedRange(first, tuple(bodies)) for first, bodies in found]


def _follows(before: TakenJob, job: TakenJob) -> bool:
    epoch, seq = before.token
    if job.ref != before.ref + 1 or job.token != (epoch, seq + 1) or not job.token.seq % HAND_PLACES:
        return False
    counted = split_id(before.id)
    if counted is None or split_id(job.id) != (counted[0], counted[1] + 1):
        return False
    fresh = job.attempt == 1 and job.error is None and not (job.careful or job.step)
    alike = job._replace(ref=before.ref, id=before.id, token=before.token, body=before.body) == before
    return fresh and alike and job.body.startswith(SEALED) is before.body.startswith(SEALED)


def body_bytes(hands: Iterable[AssignedRange]) -> int:
    """Of all their jobs."""
    return sum(sum(map(len, hand.bodies)) for hand in hands)
