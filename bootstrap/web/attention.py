"""What needs attention on the overview: the status's problems, the last hour's failed jobs, and backlogs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.attention import STUCK_KINDS, most_telling
from callboard.core.monitoring.job_problems import deploy_before
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.search import typed
from callboard.core.monitoring.throughput import failing_since
from callboard.core.storage.ids import FLOW_NAME, is_compensation
from callboard.core.text.printable import count
from callboard.reads.progress import count_compensations
from callboard.reads.status import queues_behind
from callboard.web.access import Role
from callboard.web.axis import changes_since, link_to
from callboard.web.failure_commands import buttons_of
from callboard.web.failures import REFUSED, is_refused
from callboard.web.upcoming import outage_advice

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.monitoring.problems import Problem
    from callboard.web.commands import Ask
    from callboard.web.failed import Group
    from callboard.web.page_context import PageContext

SHOWN_MAX: Final = 20
"""The most causes of failures that are listed, and likewise reasons why jobs are stuck."""
_ALIKE_MAX: Final = 5
_OUTAGES: Final = ("leader", "stalled")


class Row(NamedTuple):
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


def problems(context: PageContext) -> list[Row]:
    """Return the rows."""
    kinds = _outages, _failures, _compensations, _others, _stuck, _backlogs
    return [row for kind in kinds for row in kind(context)]


def _of_kinds(context: PageContext, *kinds: str) -> list[Problem]:
    return [one for one in context.now.status.problems if one.kind in kinds]


def _row(context: PageContext, problem: Problem, href: str) -> Row:
    """Return a row with a problem's own words."""
    what, _, text = problem.text.removeprefix("queue ").partition(": ")
    if problem.detail and context.person.sees:
        text = f"{text}: {problem.detail}"
    since = "" if problem.since_ms is None else context.when(problem.since_ms)
    tone = "" if problem.status == "healthy" else problem.status
    return Row(what, text, href, tone=tone, headline=what, since=since)


def _outages(context: PageContext) -> Iterator[Row]:
    status, to = context.now.status, context.to
    if not status.nodes and status.queues:
        yield Row("No node runs", outage_advice(status), to.page("nodes"), tone="critical", headline="No node runs")
    for problem in _of_kinds(context, "leader"):
        yield _row(context, problem, to.page("nodes"))._replace(what="No node leads", headline="No node leads")
    yield from (_row(context, one, to.queue(one.queue)) for one in _of_kinds(context, "stalled")[:_ALIKE_MAX])


def _failures(context: PageContext) -> Iterator[Row]:
    """Yield the urgent causes of failures, the job types that keep failing, and refused jobs."""
    now, to = context.now, context.to
    failing = {one.name: one for one in _of_kinds(context, "failing")}
    groups = [one for one in now.failed.groups if one.urgent or (one.cause.name in failing and any(one.known.minutes))]
    for group in groups[:SHOWN_MAX]:
        name = "workflow" if group.cause.name == FLOW_NAME else group.cause.name
        row = Row(
            f"{group.number} {name} failed",
            f"{group.cause.kind}: {context.message(group)}",
            to.page("failures"),
            commands=buttons_of(context, group),
            note=REFUSED if is_refused(context, group) else "",
        )
        began_ms = _began_ms(context, group)
        yield _with_beginning(context, row, name, began_ms, _deploy_before(context, group, began_ms))
    if more := len(groups[SHOWN_MAX:]):
        yield Row(f"{more:,} more", "reason" if more == 1 else "reasons", to.page("failures"), "See all")
    # The rows above stand for their job types, unless those also have retries that are held.
    listed = {group.cause.name for group in groups}
    for problem in [one for name, one in failing.items() if name not in listed or one.is_held][:_ALIKE_MAX]:
        row = _row(context, problem, to.page("jobs", q=typed("name", problem.name)))
        if problem.since_ms is None:
            yield row._replace(tone="critical", since="over an hour ago")
        else:
            yield _with_beginning(context, row, problem.name, problem.since_ms, problem.deploy)
    refused = sum(group.known.jobs for group in groups[:SHOWN_MAX] if is_refused(context, group))
    for warning in _of_kinds(context, "refused"):
        what = warning.text.partition(": ")[0]
        headline, _, jobs_behind = what.partition(", ")
        if jobs_behind or warning.count != refused:  # otherwise the rows above have said it all
            yield Row(what, "", to.page("failures"), headline=headline, note=REFUSED)


def _began_ms(context: PageContext, group: Group) -> int:
    """Return when a cause's failures began. Its oldest job may be from an earlier incident."""
    failures = group.known.minutes
    worst = context.now.now_ms // MINUTE_MS - failures[::-1].index(max(failures))
    minute = failing_since(context.now.runs, group.cause.name, worst)
    return group.known.oldest_ms if minute is None else minute * MINUTE_MS


def _deploy_before(context: PageContext, group: Group, began_ms: int) -> str:
    """Return the last deploy in the hours before a cause's failures began."""
    # Statistics only tell the minute. A deploy that came after one of its failures may be the fix.
    failures_ms = (group.known.oldest_ms, group.known.newest.finished_ms)
    minute_end_ms = (began_ms // MINUTE_MS + 1) * MINUTE_MS - 1
    until_ms = min([minute_end_ms, *(at_ms for at_ms in failures_ms if at_ms >= began_ms)])
    return deploy_before(changes_since(context, 0).changes, began_ms, until_ms)


def _with_beginning(context: PageContext, row: Row, name: str, began_ms: int, deploy: str) -> Row:
    """Add when a job type began to fail, and the deploy before that."""
    row = row._replace(tone="critical", since=context.when(began_ms))
    if not deploy:
        return row._replace(headline=f"{name} began to fail at {row.since}")
    link = link_to(context, began_ms // MINUTE_MS)
    return row._replace(headline=f"{name} began to fail after deploy {deploy}", deploy=(deploy, link))


def _compensations(context: PageContext) -> Iterator[Row]:
    """Sum up the last hour's compensations, if a saga or a compensation has failed in it."""
    recent = [one for one in context.now.failed.groups if any(one.known.minutes)]
    if any(one.remedy.compensated or is_compensation(one.known.newest.id, one.cause.name) for one in recent):
        total, by_state = context.read(count_compensations)
        if total.number:
            yield Row(
                f"{total} {'saga was' if str(total) == '1' else 'sagas were'} compensated",
                f"in the last hour: {', '.join(f'{jobs:,} {state}' for state, jobs in by_state.items())}",
                context.to.page("workflows", kind="compensations"),
                tone="critical" if "failed" in by_state else "warning",
            )


def _others(context: PageContext) -> Iterator[Row]:
    """Yield the problems of all kinds that have no function of their own here."""
    left_out = {*_OUTAGES, *STUCK_KINDS, "failing", "refused"}
    for kind in dict.fromkeys(one.kind for one in context.now.status.problems if one.kind not in left_out):
        yield from (_other_row(context, one) for one in _of_kinds(context, kind)[:_ALIKE_MAX])


def _other_row(context: PageContext, problem: Problem) -> Row:
    to = context.to
    match problem.kind:
        case "failed":
            return _row(context, problem, to.page("failures"))._replace(headline="")
        case "cron_failed" | "cron_skipped":
            return _row(context, problem, to.page("schedule"))._replace(headline="")
        case "unready":
            return _row(context, problem, to.page("nodes"))._replace(headline=f"{problem.about} lacks worker processes")
        case "ejected":
            return _row(context, problem, to.page("nodes"))._replace(tone="warning")
        case _:
            what = "Jobs wait behind a failed one" if problem.kind == "held_key" else "The store needs attention"
            return Row(what, problem.text, "", tone=problem.status, headline=what)


def _stuck(context: PageContext) -> Iterator[Row]:
    found = _of_kinds(context, *STUCK_KINDS)
    yield from (_stuck_row(context, one) for one in most_telling(found, SHOWN_MAX))
    if more := len(found[SHOWN_MAX:]):
        yield Row(f"{more:,} more", "of these", context.to.page("queue", stuck="yes"), "See all")


def _stuck_row(context: PageContext, one: Problem) -> Row:
    to, blocked = context.to, [queue.queue for queue in context.now.status.queues if queue.blocked]
    if not one.queues:  # a job name is paused
        return _row(context, one, to.page("jobs", q=typed("name", one.name)))._replace(tone="warning")
    label = {"paused": "Resume", "stopped": "Start it", "limit": "Allow more"}.get(one.kind, "View")
    about = to.flow(one.about) if one.kind == "step" else to.page("work", key=one.about)
    headline = "" if one.kind == "step" else f"Jobs in {one.queue} can't start"
    if blocked:
        headline = f"{len(blocked):,} queues are blocked" if blocked[1:] else f"{blocked[0]} is blocked"
    return _row(context, one, about if one.about else to.queue(one.queue))._replace(
        label=label if context.may(Role.OPERATE) else "View", tone="warning", headline=headline
    )


def _backlogs(context: PageContext) -> Iterator[Row]:
    behind = sorted(queues_behind(context.now.status, context.now.now_ms), key=lambda one: -one.waits.due)
    for queue in behind[:_ALIKE_MAX]:
        what, since_ms = f"{queue.queue} is behind", queue.waits.due_since_ms
        yield Row(
            what,
            "; ".join(filter(None, (f"by {count(queue.waits.due, 'job')}", queue.slots_verdict))),
            context.to.queue(queue.queue),
            headline=f"{len(behind):,} queues are behind" if behind[1:] else what,
            since="" if since_ms is None else context.when(since_ms),
        )
