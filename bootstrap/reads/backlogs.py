"""How long what is ready lasts, by the history of the last minutes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.watching.forecast import LOOK_BACK_MINUTES, minutes_left, pace
from callboard.core.watching.minutes import History

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.ports import JobStore
    from callboard.core.records import QueueCounts

_MINUTE_MS = 60_000


def backlogs_s(store: JobStore, counts: Iterable[QueueCounts], now_ms: int, history: History | None = None,
               ) -> dict[str, float]:
    """Seconds until a queue is empty, for each of which that can be told. Reads nothing where no job is ready.

    Args:
        store: whose notes of the last minutes are read.
        counts: of the queues.
        now_ms: the store's clock.
        history: of the last minutes, by who has read them.
    """
    waiting = {one.queue: one.ready for one in counts if one.ready and not one.paused}
    if not waiting:
        return {}
    if history is None:
        last = now_ms // _MINUTE_MS - 1
        first = last - LOOK_BACK_MINUTES
        history = History(store.minutes(first, last), first, last)
    found: dict[str, float] = {}
    for queue, ready in waiting.items():
        line = history.queue(queue)
        minutes = minutes_left(ready, pace(line.ended, line.waiting))
        if minutes is not None:
            found[queue] = minutes * 60
    return found
