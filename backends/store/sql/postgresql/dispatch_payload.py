"""A job that a push gave to a pool, as a notification says it: so its node need not read it."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.columns import taken

if TYPE_CHECKING:
    from callboard.backends.store.sql.new_jobs import Alike
    from callboard.core.records import TakenJob

TEXT_MAX: Final = 7_500
"""Bytes of what is said of a job: PostgreSQL takes less than 8,000 for all."""


def pack_given(row: Alike) -> str:
    """All that is known before the row is written; ASCII."""
    common, ((job_id, _, body, _),) = row.common, row.own
    about = (job_id, common.name, common.queue, b64encode(body).decode(), b64encode(common.options).decode(),
             common.pushed_ms, common.due_ms)
    return json.dumps(about, separators=(",", ":"))


def unpack_given(text: str) -> TakenJob:
    """The job; text: its pack, its epoch, its hand, and what was packed, to which a later version may add."""
    pack, epoch, hand, about = text.split(" ", 3)
    job_id, name, queue, body, options, pushed_ms, due_ms, *_ = json.loads(about)
    return taken((int(pack), job_id, name, queue, b64decode(body), b64decode(options), pushed_ms, None, 0, 0, 0, 0,
                  due_ms, None, 1, 0, int(epoch), int(hand), 0, 1))
