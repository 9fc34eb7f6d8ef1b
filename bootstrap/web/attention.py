"""What needs attention on the overview, the most severe first."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.anomalies import BACK_MS
from callboard.core.monitoring.attention import most_telling
from callboard.core.monitoring.changes import DEPLOY
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.search import typed
from callboard.core.monitoring.throughput import failing_names, failing_since
from callboard.core.storage.ids import FLOW_NAME, is_compensation
from callboard.core.text.printable import count
from callboard.reads.progress import count_compensations
from callboard.reads.status import queues_behind, stuck_of
from callboard.web.access import Role
from callboard.web.axis import changes_since, link_to
from callboard.web.failed import PAST_MINUTES
from callboard.web.failure_commands import buttons_of
from callboard.web.failures import REFUSED, is_refused
from callboard.web.upcoming import outage_advice

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.monitoring.attention import Stuck
    from callboard.web.commands import Ask
    from callboard.web.failed import Group
    from callboard.web.page_context import PageContext

SHOWN_MAX: Final = 20
"""The most causes of failures that are listed, and likewise reasons why jobs are stuck."""
_ALIKE_MAX: Final = 5


class Problem(NamedTuple):
    """A row of Needs attention. Buttons in `commands` replace the link `label`.

    Attributes:
        headline: The page's headline if this is the first row. Empty if the cluster's summary says it better.
        deploy: The version that came before the problem began, and the URL of Changes at that beginning.
    """

    what: str
    text: str
    href: str
    label: str = "View"
    tone: str = "warning"
    headline: str = ""
    since: str = ""
    deploy: tuple[str, str] | None = None
    commands: Sequence[Ask] = ()
    note: str = ""


def problems(context: PageContext) -> list[Problem]:
    """Return the rows."""
    kinds = _outages, _failures, _compensations, _warnings, _stuck, _backlogs
    return [row for kind in kinds for row in kind(context)]


def _outages(context: PageContext) -> Iterator[Problem]:
    status, to = context.now.status, context.to
    if status.leader is None and status.queues:
        what = "No node leads" if status.nodes else "No node runs"
        yield Problem(what, outage_advice(status), to.page("nodes"), tone="critical", headline=what)
    for stall in status.stalls[:_ALIKE_MAX]:
        what, _, text = str(stall).removeprefix("queue ").partition(": ")
        yield Problem(what, text, to.queue(stall.queue), tone="critical", headline=what)


def _failures(context: PageContext) -> Iterator[Problem]:
    """Yield the urgent causes of failures, the job types that fail with attempts left, and refused jobs."""
    now, to = context.now, context.to
    minute = now.now_ms // MINUTE_MS
    failing = context.reads.get("failing", lambda: failing_names(now.runs, minute))
    groups = [one for one in now.failed.groups if one.urgent or (one.cause.name in failing and any(one.known.minutes))]
    for group in groups[:SHOWN_MAX]:
        name = "workflow" if group.cause.name == FLOW_NAME else group.cause.name
        row = Problem(
            f"{group.number} {name} failed",
            f"{group.cause.kind}: {context.message(group)}",
            to.page("failures"),
            commands=buttons_of(context, group),
            note=REFUSED if is_refused(context, group) else "",
        )
        yield _with_beginning(context, row, name, _began_ms(context, group), group)
    if more := len(groups[SHOWN_MAX:]):
        yield Problem(f"{more:,} more", "reason" if more == 1 else "reasons", to.page("failures"), "See all")
    listed = {group.cause.name for group in groups}
    for name, runs in [one for one in failing.items() if one[0] not in listed and one[1].retried][:_ALIKE_MAX]:
        error = f" with {runs.chief_error}" if runs.chief_error else ""
        text = f"{runs.raised:,} of {runs.ended:,} recent runs failed{error}, and have attempts left"
        row = Problem(f"{name} keeps failing", text, to.page("jobs", q=typed("name", name)))
        first = failing_since(now.runs, name, minute)
        if first is None and min(now.runs) <= minute - PAST_MINUTES:
            yield row._replace(tone="critical", headline=row.what, since="over an hour ago")
        else:
            yield _with_beginning(context, row, name, (first or min(now.runs)) * MINUTE_MS)
    refused = sum(group.known.jobs for group in groups[:SHOWN_MAX] if is_refused(context, group))
    for warning in (one for one in now.status.warnings if one.kind == "refused"):
        what = warning.text.partition(": ")[0]
        headline, _, jobs_behind = what.partition(", ")
        if jobs_behind or warning.value != refused:  # otherwise the rows above have said it all
            yield Problem(what, "", to.page("failures"), headline=headline, note=REFUSED)


def _began_ms(context: PageContext, group: Group) -> int:
    """Return when a cause's failures began. Its oldest job may be from an earlier incident."""
    failures = group.known.minutes
    worst = context.now.now_ms // MINUTE_MS - failures[::-1].index(max(failures))
    minute = failing_since(context.now.runs, group.cause.name, worst)
    return group.known.oldest_ms if minute is None else minute * MINUTE_MS


def _with_beginning(
    context: PageContext, row: Problem, name: str, began_ms: int, group: Group | None = None
) -> Problem:
    """Add when a job type began to fail, and the last deploy in the hours before."""
    minute = began_ms // MINUTE_MS
    # Statistics only tell the minute. A deploy that came after one of its failures may be the fix.
    failures_ms = (group.known.oldest_ms, group.known.newest.finished_ms) if group else ()
    until_ms = min([(minute + 1) * MINUTE_MS - 1, *(at_ms for at_ms in failures_ms if at_ms >= began_ms)])
    versions = [
        str(one.fields.get("version"))
        for one in changes_since(context, 0).changes
        if one.what == DEPLOY and one.before and began_ms - BACK_MS <= one.at_ms <= until_ms
    ]
    row = row._replace(tone="critical", since=context.when(began_ms))
    if not versions:
        return row._replace(headline=f"{name} began to fail at {row.since}")
    return row._replace(
        headline=f"{name} began to fail after deploy {versions[-1]}", deploy=(versions[-1], link_to(context, minute))
    )


def _compensations(context: PageContext) -> Iterator[Problem]:
    """Sum up the last hour's compensations, if a saga or a compensation has failed in it."""
    recent = [one for one in context.now.failed.groups if any(one.known.minutes)]
    if any(one.remedy.compensated or is_compensation(one.known.newest.id, one.cause.name) for one in recent):
        total, by_state = context.read(count_compensations)
        if total.number:
            yield Problem(
                f"{total} {'saga was' if str(total) == '1' else 'sagas were'} compensated",
                f"in the last hour: {', '.join(f'{jobs:,} {state}' for state, jobs in by_state.items())}",
                context.to.page("workflows", kind="compensations"),
                tone="critical" if "failed" in by_state else "warning",
            )


def _warnings(context: PageContext) -> Iterator[Problem]:
    status, nodes = context.now.status, context.to.page("nodes")
    for warning in status.warnings:
        if warning.kind != "refused":
            what = "Jobs wait behind a failed one" if warning.kind == "held_key" else "The store needs attention"
            yield Problem(what, warning.text, "", tone=warning.status, headline=what)
    for pool in status.unready[:_ALIKE_MAX]:
        text = pool.describe(details=context.person.sees)
        row = Problem("Not ready:", text, nodes, headline=f"{pool.node} lacks worker processes")
        yield row if pool.needs_attention else row._replace(tone="", headline="")
    for outlier in status.outliers:
        what, _, text = str(outlier).partition(": ")
        yield Problem(f"{what}:", text, nodes, headline=what)


def _stuck(context: PageContext) -> Iterator[Problem]:
    found = stuck_of(context.now.status)
    yield from (_stuck_row(context, one) for one in most_telling(found, SHOWN_MAX))
    if more := len(found[SHOWN_MAX:]):
        yield Problem(f"{more:,} more", "of these", context.to.page("queue", stuck="yes"), "See all")


def _stuck_row(context: PageContext, one: Stuck) -> Problem:
    to, blocked = context.to, [queue.queue for queue in context.now.status.queues if queue.blocked]
    label = {"paused": "Resume", "stopped": "Start it", "limit": "Allow more"}.get(one.kind, "View")
    about = to.flow(one.about) if one.kind == "step" else to.page("work", key=one.about)
    headline = "" if one.kind == "step" else f"Jobs in {one.queue} can't start"
    if blocked:
        headline = f"{len(blocked):,} queues are blocked" if blocked[1:] else f"{blocked[0]} is blocked"
    return Problem(
        one.what,
        one.text,
        about if one.about else to.queue(one.queue),
        label if context.may(Role.OPERATE) else "View",
        headline=headline,
    )


def _backlogs(context: PageContext) -> Iterator[Problem]:
    behind = sorted(queues_behind(context.now.status, context.now.now_ms), key=lambda one: -one.waits.due)
    for queue in behind[:_ALIKE_MAX]:
        what, since_ms = f"{queue.queue} is behind", queue.waits.due_since_ms
        yield Problem(
            what,
            "; ".join(filter(None, (f"by {count(queue.waits.due, 'job')}", queue.slots_verdict))),
            context.to.queue(queue.queue),
            headline=f"{len(behind):,} queues are behind" if behind[1:] else what,
            since="" if since_ms is None else context.when(since_ms),
        )
