"""The overview page: history, current state and forecast, with one row per queue."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from markupsafe import Markup

from callboard.core.monitoring.attention import most_telling
from callboard.core.monitoring.waiting import earliest
from callboard.core.text.printable import count
from callboard.status import blocked_queues, stuck_of
from callboard.web import charts
from callboard.web.access import Role
from callboard.web.activity import activity
from callboard.web.failures import buttons_of
from callboard.web.upcoming import (
    SOON_MINUTES,
    details,
    due_minutes,
    empties,
    empty_at,
    outlook,
    rate_text,
    ticks,
    under,
    waiting_text,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.monitoring.attention import Stuck
    from callboard.status import QueueView
    from callboard.web.commands import Ask
    from callboard.web.page_context import PageContext
    from callboard.web.snapshot import Snapshot

ROWS_MAX: Final = 200
"""The maximum queues shown. The busiest are chosen."""
WANTS_MAX: Final = 20
_NOTHING: Final = Markup()


class QueueRow(NamedTuple):
    """A row of the overview."""

    name: str
    waiting: str = ""
    oldest: str = ""
    running: str = ""
    rate: str = ""
    past: Markup = _NOTHING
    next: str = ""
    track: Markup = _NOTHING
    kind: str = ""
    href: str = ""
    idle: bool = False


class Want(NamedTuple):
    """An item that needs attention. Buttons in `commands` replace the link `label`."""

    what: str
    text: str
    label: str
    href: str
    tone: str = ""
    past: Markup = _NOTHING
    commands: tuple[Ask, ...] = ()


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    snapshot = context.now
    reasons = blocked_queues(snapshot.status)
    queues = _shown(snapshot.status.queues)
    rows = [_totals_row(snapshot), *(_row(context, queue, reasons.get(queue.queue)) for queue in queues)]
    # A sleeper with keys or a tenant is listed as waiting, any other as delayed.
    keyed = sum(one.in_line - one.waits.unadmitted for one in snapshot.status.queues)
    return {
        "under": under(snapshot.status) + details(snapshot, lambda minutes: empty_at(context, minutes)),
        "asleep": f"state:{'waiting' if 2 * keyed > snapshot.status.sleeping.number else 'delayed'}",
        "rows": rows,
        "wants": [*_urgent(context), *_stuck_items(context)],
        "more": len(snapshot.status.queues) - len(queues),
        **activity(context),
    }


def _shown(queues: Sequence[QueueView]) -> list[QueueView]:
    busiest = sorted(queues, key=lambda one: -(one.ready + one.running + one.delayed))[:ROWS_MAX]
    return sorted(busiest, key=lambda one: one.queue)


def _urgent(context: PageContext) -> list[Want]:
    """Return the urgent failure causes."""
    groups, href = context.now.failed.urgent, context.to.page("failures")
    found = [
        Want(
            f"{group.number} {group.cause.name} failed",
            f"{group.cause.kind}: {context.message(group)}",
            "View",
            href,
            "fail",
            charts.marks(group.known.minutes, f"Failures of {group.cause.name} by the minute"),
            tuple(buttons_of(context, group)),
        )
        for group in groups[:WANTS_MAX]
    ]
    more = len(groups) - len(found)
    if more:
        found.append(Want(f"{more:,} more", "reason" if more == 1 else "reasons", "See all", href, "fail"))
    return found


def _stuck_items(context: PageContext) -> list[Want]:
    waits = stuck_of(context.now.status)
    found = [_stuck_item(context, one) for one in most_telling(waits, WANTS_MAX)]
    more = len(waits) - len(found)
    rest = Want(f"{more:,} more", "of these", "See all", context.to.page("queue", stuck="yes"))
    return [*found, rest] if more else found


def _stuck_item(context: PageContext, one: Stuck) -> Want:
    label = {"paused": "Resume", "stopped": "Start it", "limit": "Allow more"}.get(one.kind, "View")
    href = (
        context.to.flow(one.about)
        if one.kind == "step"
        else (context.to.page("work", key=one.about) if one.about else context.to.queue(one.queue))
    )
    return Want(one.what, one.text, label if context.may(Role.OPERATE) else "View", href)


def _totals_row(snapshot: Snapshot) -> QueueRow:
    """Return the row of totals."""
    lines, status = list(snapshot.history.queues.values()), snapshot.status
    completed = [sum(column) for column in zip(*(line.completed for line in lines), strict=True)]
    failed = [sum(column) for column in zip(*(line.failed for line in lines), strict=True)]
    running = min(status.slots, sum(queue.running for queue in status.queues))
    return QueueRow(
        "All queues",
        waiting_text(*status.queues),
        snapshot.age(earliest(queue.waits.since_ms for queue in status.queues)),
        running=f"{running:,} of {status.slots:,}",
        rate=rate_text(snapshot, completed),
        idle=not running,
        kind="all",
        past=charts.bars(completed, failed, "Jobs that completed, by the minute; below them those that failed"),
    )


def _row(context: PageContext, queue: QueueView, reason: Stuck | None) -> QueueRow:
    snapshot = context.now
    line = snapshot.history.queue(queue.queue)
    minutes = None if reason else empties(snapshot, queue)
    due, fires = due_minutes(snapshot, queue.queue), ticks(snapshot, queue.queue)
    text = outlook(snapshot, queue, reason, lambda minutes: empty_at(context, minutes))
    return QueueRow(
        queue.queue,
        waiting_text(queue),
        snapshot.age(queue.waits.since_ms),
        queue.busy if queue.slots else "",
        rate_text(snapshot, line.completed),
        charts.bars(line.completed, line.failed, f"{queue.queue}: completed by the minute, failed below"),
        text or _next_text(context, queue, due, fires),
        charts.track(SOON_MINUTES, minutes, [*due, *(at for at, _ in fires)]),
        "held" if reason or queue.stalled or queue.stopped else "grows" if queue.grows and not queue.closed else "",
        context.to.queue(queue.queue),
        idle=not queue.running,
    )


def _next_text(context: PageContext, queue: QueueView, due: Sequence[float], fires: Sequence[tuple[float, str]]) -> str:
    """Summarise what happens next in a queue."""
    if queue.waits.keys:
        return queue.apart[-1]
    if fires and (not due or fires[0][0] <= due[0]):
        return f"{fires[0][1]} at {empty_at(context, fires[0][0])}"
    if due:
        return f"{count(len(due), 'delayed job')} {'from' if len(due) > 1 else 'at'} {empty_at(context, due[0])}"
    return "; ".join(queue.apart) or (queue.hours.brief if queue.hours else "")
