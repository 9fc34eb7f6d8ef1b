"""The overview: a headline, key figures, what needs attention, the charts and the queues."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.monitoring.waiting import earliest
from callboard.core.text.printable import count
from callboard.web.activity import activity
from callboard.web.attention import problems
from callboard.web.axis import marks_of_minutes
from callboard.web.queues import queue_table

if TYPE_CHECKING:
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 200
"""The maximum queues shown. The busiest are chosen."""


class Figure(NamedTuple):
    """A key figure. `tone` is its CSS class."""

    label: str
    value: str
    remark: str
    href: str
    tone: str = ""


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    status, found = context.now.status, problems(context)
    first = next((one for one in found if one.tone), None)
    busiest = sorted(status.queues, key=lambda one: -(one.ready + one.running + one.delayed))[:ROWS_MAX]
    blamed = [one.deploy[0] for one in found if one.deploy]
    is_calm = status.health == "healthy" and not status.jobs.failed_jobs
    return {
        "headline": (first and first.headline)
        or status.summary.partition(", ")[0].removesuffix("."),  # its worst clause
        "tone": first.tone if first else "healthy" * bool(status.leader) if is_calm else "warning",
        "figures": _figures(context),
        "problems": found,
        "more": len(status.queues) - len(busiest),
        **queue_table(context, sorted(busiest, key=lambda one: one.queue), with_totals=True),
        **activity(context, blamed),
        "marks_of_minutes": partial(marks_of_minutes, context, blamed=blamed),
    }


def _figures(context: PageContext) -> list[Figure]:
    now, to = context.now, context.to
    status, queues = now.status, now.status.queues
    failed, lately = status.jobs.failed_jobs, sum(sum(one.known.minutes) for one in now.failed.groups)
    longest = now.age(earliest(one.waits.since_ms for one in queues))
    backlog = f"{sum(one.waits.jobs for one in queues):,}{'+' * any(one.waits.at_least for one in queues)}"
    running = status.busy_slots
    leader = f"leader: {status.leader}" if status.leader else "no leader"
    return [
        Figure("Failed", f"{failed:,}", f"{lately:,} in the last hour", to.page("failures"), "critical" * bool(failed)),
        Figure("Backlog", backlog, f"longest {longest}" if longest else "no job waits", to.page("queue")),
        Figure("Running", f"{running:,}", f"of {count(status.slots, 'slot')}", to.page("jobs", q="state:running")),
        Figure("Asleep", str(status.sleeping), "in a sleep or wait", to.page("jobs", q="state:delayed")),
        Figure(
            "Approvals", str(status.approvals), "open", to.page("approvals"), "warning" * bool(status.approvals.number)
        ),
        Figure("Nodes", f"{len(status.nodes):,}", leader, to.page("nodes")),
    ]
