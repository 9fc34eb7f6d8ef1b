"""The Failures page: causes, counts and the outcomes of trial retries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.durable.refusals import refused_among
from callboard.core.text.printable import count
from callboard.web import charts
from callboard.web.failure_commands import buttons_of
from callboard.web.family import has_failed_compensation

if TYPE_CHECKING:
    from callboard.web.failed import Group
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 100
REFUSED: Final = "Refused, and not compensated yet: retry after a fix, or cancel."
_TRIALS: Final = {
    "works": "One was tried: it works.",
    "failed": "One was tried: it failed again.",
    "waits": "One is being tried.",
}


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    snapshot = context.now
    groups, number, seen, whole, rare, parents, _ = snapshot.failed
    failed = snapshot.status.jobs.failed_jobs
    reasons = f"{number:,} or more reasons" if rare > 0 or not whole else count(number, "reason")
    sentence = (
        f"{count(failed, 'job')} failed permanently, for {reasons}." if failed > 0 else ("There are no failed jobs.")
    )
    under = (
        "A job is listed here when no automatic retry is left."
        if whole
        else (f"They are being counted: {seen:,} so far." if seen < failed else "They are being counted again.")
    )
    return {
        "sentence": sentence,
        "under": under,
        "rows": [_row(context, group) for group in groups[:ROWS_MAX]],
        "more": number - ROWS_MAX,
        "rare": rare,
        "parents": parents,
    }


def _when(context: PageContext, group: Group) -> str:
    newest, oldest = group.known.newest.finished_ms, group.known.oldest_ms
    start, end = context.when(oldest), context.when(newest)
    return f"at {end}" if start == end else f"between {start} and {end}"


def _row(context: PageContext, group: Group) -> dict[str, Any]:
    return {
        "group": group,
        "place": group.cause.place if group.cause.in_code else "",
        "when": _when(context, group),
        "past": charts.marks(group.known.minutes[-context.now.minutes :], f"{group.number} failed"),
        "note": _TRIALS.get(group.tried, REFUSED if is_refused(context, group) else ""),
        "is_undo_failed": has_failed_compensation(context, group.remedy),
        "actions": buttons_of(context, group),
        "list": context.to.page("jobs", q=f"state:failed cause:{group.key}"),
    }


def is_refused(context: PageContext, group: Group) -> bool:
    """Return True if the newest job of a cause was refused."""
    if all(one.kind != "refused" for one in context.now.status.warnings):
        return False
    newest = tuple(one.known.newest.id for one in context.now.failed.groups)
    return group.known.newest.id in context.read(refused_among, newest)
