"""All queues as a list, with a filter: each can be found, however many there are and however little is in it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.web.upcoming import empty_at, outlook, reasons_of, stuck_of, waiting_told

if TYPE_CHECKING:
    from callboard.core.monitoring.attention import Stuck
    from callboard.status import QueueView
    from callboard.web.page_context import Look

ROWS_MAX: Final = 1_000
_TYPED_MAX: Final = 200


class Row(NamedTuple):
    """A queue on the list."""

    name: str
    waiting: str
    oldest: str
    running: str
    failed: str
    told: str
    held: bool


def listed(look: Look) -> dict[str, Any]:
    """What the template shows: those with the typed text in their names; with `stuck`, those that need a person."""
    typed, only_stuck = look.query.get("q", "").strip()[:_TYPED_MAX], bool(look.query.get("stuck"))
    queues, reasons = look.now.status.queues, reasons_of(look.now)
    stuck = {one.queue for one in stuck_of(look.now)}
    found = [one for one in queues if typed.lower() in one.queue.lower() and (one.queue in stuck or not only_stuck)]
    found.sort(key=lambda one: one.queue.lower() != typed.lower())
    which = f" with “{typed}” in the name" * bool(typed) + " waiting for a person" * only_stuck
    number = f"{len(found):,} of {len(queues):,}" if which else f"{len(queues):,}"
    return {"typed": typed, "only_stuck": only_stuck, "more": len(found) - ROWS_MAX,
            "sentence": f"{number} queue{'s' * (len(queues) != 1)}{which}.",
            "listed": [_row(look, one, reasons.get(one.queue)) for one in found[:ROWS_MAX]]}


def _row(look: Look, queue: QueueView, reason: Stuck | None) -> Row:
    told = outlook(look.now, queue, reason, lambda minutes: empty_at(look, minutes))
    return Row(queue.queue, waiting_told(queue), look.now.age(queue.waits.since_ms), queue.busy if queue.slots else "",
               f"{queue.failed:,}" if queue.failed else "",
               told or ("paused" if queue.paused else "; ".join(queue.apart)), held=reason is not None)
