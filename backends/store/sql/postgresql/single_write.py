"""The update of one note of a running job as one statement: what each step after a job's first one writes.

The statement writes nothing unless all conditions hold, and then the general operation decides.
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
    """Return the first values of `notes.update_step`, if the changes update a page and test for one other note."""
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
