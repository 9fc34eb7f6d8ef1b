"""A single-statement update of a running job's key-value entry, as written by each durable step after the first.

If any condition fails, the statement writes nothing and the general path takes over.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.sql.job_locks import names_of
from callboard.core.kv.runs import STEP
from callboard.core.kv.values import ABSENT, Change, Expect, Put
from callboard.core.storage.assignments import HAND_PLACES

from .arrays import Texts

if TYPE_CHECKING:
    from collections.abc import Sequence


def step_values(changes: Sequence[Change]) -> tuple[object, ...] | None:
    """Return the first parameters of `notes.update_step`, if the changes update a page and test one other entry."""
    match changes:
        case [Change([Put(id=page, data=bytes(data))], [Expect(version=version)], run=(job_id, token)),
              Change(expects=[Expect(id=other)])] if version != ABSENT:
            update = Change([Put(STEP, page, data, job_id, from_now=True)], [Expect(STEP, page, version)],
                            run=(job_id, token))
            if list(changes) == [update, Change(expects=[Expect(STEP, other, ABSENT)])]:
                hand, place = divmod(token.seq, HAND_PLACES)
                return Texts(names_of([job_id])), token.epoch, hand, place, page, version, data, other, job_id
        case _:
            pass
    return None
