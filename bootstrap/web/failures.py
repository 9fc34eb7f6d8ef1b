"""The Failures page: causes, counts and the outcomes of trial retries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.text.printable import count
from callboard.web import charts
from callboard.web.commands import Ask, buttons

if TYPE_CHECKING:
    from collections.abc import Sequence

    from markupsafe import Markup

    from callboard.web.failed import Group
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 100


class CauseRow(NamedTuple):
    """A cause on the page."""

    kind: str
    text: str
    name: str
    place: str
    when: str
    jobs: str
    past: Markup
    summary: str
    tone: str
    actions: tuple[Ask, ...]
    href: str
    undo_href: str


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    snapshot = context.now
    groups, number, seen, whole, rare, parents = snapshot.failed
    failed = snapshot.status.jobs.failed_jobs
    reasons = f"{number:,} or more reasons" if rare > 0 or not whole else count(number, "reason")
    sentence = (
        f"{count(failed, 'job')} failed permanently, for {reasons}." if failed > 0 else ("There are no failed jobs.")
    )
    under = (
        _largest_cause(context, groups)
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


def _largest_cause(context: PageContext, groups: Sequence[Group]) -> str:
    if not groups:
        return "A job is listed here when its attempts are used up."
    first = groups[0]
    return f"{first.number} of them {_when(context, first)}, with {first.cause.kind}."


def _when(context: PageContext, group: Group) -> str:
    newest, oldest = group.known.newest.finished_ms, group.known.oldest_ms
    start, end = context.when(oldest), context.when(newest)
    return f"at {end}" if start == end else f"between {start} and {end}"


def _row(context: PageContext, group: Group) -> CauseRow:
    text, tone = {
        "works": ("One was tried: it works.", "good"),
        "failed": ("One was tried: it failed again.", ""),
        "waits": ("One is being tried.", ""),
    }.get(group.tried, ("", ""))
    place = group.cause.place if group.cause.in_code else ""
    return CauseRow(
        group.cause.kind,
        context.message(group),
        group.cause.name,
        place,
        _when(context, group),
        group.number,
        charts.marks(group.known.minutes, f"{group.number} failed"),
        text,
        tone,
        tuple(buttons_of(context, group)),
        context.to.job(group.known.newest.id),
        context.to.flow(group.remedy.undo) if group.remedy.undo else "",
    )


def buttons_of(context: PageContext, group: Group) -> list[Ask]:
    """Return the button to retry one job or, once that has succeeded, the rest."""
    if group.tried == "waits" or group.remedy.compensated or not group.is_retryable:
        return []
    name = "retry-cause" if group.tried == "works" else "retry-one"
    fields = {
        "cause": group.key,
        "jobs": str(group.known.jobs),
        "again": "yes" if group.tried else "",
        "until": str(group.known.newest.finished_ms),
        "parent": "" if group.remedy.retry.id == group.known.newest.id else group.remedy.retry.name,
    }
    return buttons(context, [name], fields)
