"""The list of queues, and a queue's page with its last hour, forecast and controls."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import NotFound
from callboard.core.limits.waiter_counts import Names, narrowed
from callboard.core.monitoring.attention import Stuck, jobs_wait
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.waiting import earliest
from callboard.core.monitoring.waits import key_waits
from callboard.core.records import JobState
from callboard.core.text.printable import count, span
from callboard.reads.status import blocked_queues
from callboard.web import charts
from callboard.web.access import Role
from callboard.web.axis import recent_commands
from callboard.web.commands import Ask, buttons
from callboard.web.setting_commands import depth_form, slot_forms
from callboard.web.upcoming import (
    describe_stop,
    due_minutes,
    empties,
    empty_at,
    outlook,
    pace_of,
    rate_text,
    waiting_text,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from markupsafe import Markup

    from callboard.core.limits.waiter_counts import TenantWait
    from callboard.core.monitoring.forecast import Pace
    from callboard.core.monitoring.minutes import QueueLine
    from callboard.core.monitoring.waiting import Wait
    from callboard.core.records import JobRecord, QueueCounts
    from callboard.reads.status import PoolStatus, QueueView
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 1_000
_TYPED_MAX: Final = 200
SHOWN: Final = 5
"""The number of running jobs shown, and likewise of upcoming ones."""


class ListRow(NamedTuple):
    """A queue in a table, or without `href` the totals. `tone` is the CSS class of `outlook`."""

    name: str
    href: str
    backlog: str
    oldest: str
    running: str
    failed: str
    rate: str
    past: Markup
    outlook: str = ""
    tone: str = ""


def listed(context: PageContext) -> dict[str, Any]:
    """Return the list's template variables. `q` filters by name, and `stuck` by need for attention."""
    typed, only_stuck = context.query.get("q", "").strip()[:_TYPED_MAX], bool(context.query.get("stuck"))
    queues = context.now.status.queues
    stuck = {queue for problem in context.now.status.problems for queue in problem.queues}
    found = [one for one in queues if typed.lower() in one.queue.lower() and (one.queue in stuck or not only_stuck)]
    found.sort(key=lambda one: one.queue.lower() != typed.lower())
    which = (f" with “{typed}” in the name" if typed else "") + (" needing attention" if only_stuck else "")
    number = f"{len(found):,} of {len(queues):,}" if which else f"{len(queues):,}"
    return {
        "typed": typed,
        "only_stuck": only_stuck,
        "more": len(found) - ROWS_MAX,
        "sentence": f"{number} queue{'' if len(queues) == 1 else 's'}{which}.",
        **queue_table(context, found[:ROWS_MAX]),
    }


def queue_table(context: PageContext, queues: Sequence[QueueView], *, with_totals: bool = False) -> dict[str, Any]:
    """Return the variables of `queuelist.html`. Its charts end with the current minute, like the overview's."""
    now, reasons = context.now, blocked_queues(context.now.status)
    minutes, every = now.minutes, now.status.queues
    completed, failed = (defaultdict[str | None, list[int]](lambda: [0] * minutes) for _ in range(2))
    for at, minute in enumerate(range(now.now_ms // MINUTE_MS - minutes + 1, now.now_ms // MINUTE_MS + 1)):
        for (name, _), runs in now.runs[minute].jobs.items() if minute in now.runs else ():
            for key in (name, None):
                completed[key][at] += runs.completed
                failed[key][at] += runs.failed

    def row(name: str | None, some: Sequence[QueueView], running: str) -> ListRow:
        lines = [now.history.queue(name)] if name else now.history.queues.values()
        return ListRow(
            name or "All queues",
            context.to.queue(name) if name else "",
            waiting_text(*some),
            now.age(earliest(one.waits.since_ms for one in some)),
            running,
            f"{jobs:,}" if (jobs := sum(one.failed for one in some)) else "",
            rate_text(now, [sum(column) for column in zip(*(line.completed for line in lines), strict=True)]),
            charts.bars(completed[name], failed[name], f"{name or 'All'}: completed by the minute, failed below"),
        )

    rows = [
        _with_outlook(context, row(one.queue, [one], one.busy if one.slots else ""), one, reasons.get(one.queue))
        for one in queues
    ]
    if with_totals and every[1:]:
        slots = now.status.slots
        rows.insert(0, row(None, every, f"{now.status.busy_slots:,} of {slots:,}"))
    return {"listed": rows, "span": (now.now_ms + MINUTE_MS, minutes)}


def _with_outlook(context: PageContext, row: ListRow, queue: QueueView, reason: Stuck | None) -> ListRow:
    text = outlook(context.now, queue, reason, lambda minutes: empty_at(context, minutes))
    tone = (
        "held" if reason or queue.stalled or queue.stopped else "worse" if queue.grows and not queue.closed else "same"
    )
    return row._replace(outlook=text or _next_text(context, queue), tone=tone)


def _next_text(context: PageContext, queue: QueueView) -> str:
    """Summarise what a queue's jobs wait for, or else what happens next in it."""
    if queue.paused or queue.apart:
        return "paused" if queue.paused else "; ".join(queue.apart)
    if due := due_minutes(context.now, queue.queue):
        return f"{count(len(due), 'delayed job')} {'from' if len(due) > 1 else 'at'} {empty_at(context, due[0])}"
    return queue.hours.brief if queue.hours else ""


class ForecastRow(NamedTuple):
    """A chart of the queue's last minutes. `next` is a note or a forecast, and `tone` its CSS class."""

    name: str
    remark: str
    value: str
    past: Markup
    next: str = ""
    tone: str = "same"


class Held(NamedTuple):
    """Jobs that wait for the same reason.

    Attributes:
        links: The text and URL of each thing they wait for.
    """

    summary: str
    age: str
    links: Sequence[tuple[str, str]] = ()


class Choice(NamedTuple):
    """A number of slots per node, and its predicted effect."""

    slots: int
    text: str
    now: bool


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises NotFound."""
    snapshot = context.now
    queues = snapshot.status.queues
    if not queues:
        return {
            "queue": None,
            "sentence": "There are no queues yet.",
            "under": "A queue is there as soon as a job is pushed to it, or a node serves it.",
        }
    if not (name := context.query.get("name")):
        return listed(context)
    queue = snapshot.queue(name)
    if queue is None:
        raise NotFound(f"there is no queue {name[:200]!r}")
    counts, running, upcoming = context.reads.get(("queue", name), lambda: _read(context, name))
    reason = blocked_queues(snapshot.status).get(name)
    pools = [(node.node, pool) for node in snapshot.status.nodes for pool in node.pools if name in pool.queues]
    line, rates = snapshot.history.queue(name), pace_of(snapshot, name)
    minutes = None if reason else empties(snapshot, queue)
    scale, unscale = slot_forms(name, queue.ordered, max((pool.slots for _, pool in pools), default=0))
    live = {node.node for node in snapshot.status.nodes}
    lost = {job.id: job.node for job in snapshot.status.running if job.node not in live}
    return {
        "title": name,
        "queue": name,
        "held": _held(context, queue),
        "sentence": _sentence(context, queue, reason, minutes),
        "tenants": _tenants(context, queue),
        "under": _subheading(context, line, pools) + _scheduled(queue) + _hours(queue) + _role_hint(context, queue),
        "rows": _rows(context, queue, line, rates, minutes, pools),
        "choices": _choices(context, queue, rates, [pool.slots for _, pool in pools]),
        "depth": counts.max_depth,
        "limit": depth_form(counts),
        "actions": _actions(context, queue),
        "ordered": ", ".join(
            f"{slots:,} on {'each node' if node == '*' else node}" for node, slots in sorted(queue.ordered.items())
        ),
        "scale": scale,
        "unscale": unscale,
        "sharing": [
            one.queue
            for one in queues
            if one.ordered and one is not queue and any(one.queue in pool.queues for _, pool in pools)
        ],
        "running": [context.line(one, _since(context, one)) for one in running if one.id not in lost],
        "lost": [context.line(one, lost[one.id]) for one in running if one.id in lost],
        "nexts": [context.line(one, f"waits {snapshot.age(one.due_ms)}") for one in upcoming],
        "commands": recent_commands(context, name),
    }


def _read(context: PageContext, name: str) -> tuple[QueueCounts, Sequence[JobRecord], Sequence[JobRecord]]:
    """Return a queue's counts, and its first running and ready jobs."""
    store = context.client.store
    (counts,) = store.counts([name])
    begun = [job.id for job in context.now.status.running if job.queue == name][:SHOWN]
    running = store.records(begun) if begun else ()
    return counts, running, store.in_order(JobState.READY, name, SHOWN).jobs


def _tenants(context: PageContext, queue: QueueView) -> tuple[TenantWait, ...]:
    """Return the tenants whose jobs wait for their turn in this queue, or for a key that its jobs wait for."""
    if not queue.waits.unadmitted:
        return ()
    waits = context.read(key_waits)
    keys = set(map(Names(waits.keys.rows.values()).of, queue.waits.keys))
    return narrowed(waits.tenants or (), lambda part: part.queue == queue.queue or part.key in keys)


def _actions(context: PageContext, queue: QueueView) -> list[Ask]:
    fields = {"queue": queue.queue, "jobs": str(max(0, queue.ready + queue.delayed))}
    names = ["resume" if queue.paused else "pause", *(["purge"] if queue.ready + queue.delayed > 0 else [])]
    return buttons(context, names, fields)


def _sentence(context: PageContext, queue: QueueView, reason: Stuck | None, minutes: float | None) -> str:
    if reason:
        return f"{reason.what}; {reason.text}."
    if stall := next((one for one in context.now.status.stalls if one.queue == queue.queue), None):
        return f"{str(stall).removeprefix('queue ')}."
    if queue.paused:
        return f"{queue.queue} is paused, and nothing waits in it."
    due = queue.waits.due
    wait = jobs_wait(due, at_least=queue.waits.limit.at_least)
    if queue.hours and queue.closed:
        return f"{queue.queue} is {queue.hours.brief}{f'; {wait}' if due else ''}."
    if not due:
        runs = f"; {count(queue.running, 'job')} run{'s' if queue.running == 1 else ''}"
        waits = f"In {queue.queue}, {' and '.join(queue.apart)}" if queue.apart else f"Nothing waits in {queue.queue}"
        return f"{waits}{runs if queue.running else ''}."
    some = f", {queue.waits.limit.jobs:,} of them" if due > queue.waits.limit.jobs else ""
    why = f"{some} for {queue.waits.limits}" if queue.waits.keys else ""
    trend = describe_stop(context.now, queue, lambda minutes: empty_at(context, minutes)) or (
        f"it grows by {queue.grows:,} a minute"
        if queue.grows
        else f"at this pace it is empty at {empty_at(context, minutes)}"
        if minutes is not None
        else ""
    )
    return f"{wait} in {queue.queue}{why}{'; ' if trend else ''}{trend}."


def _role_hint(context: PageContext, queue: QueueView) -> str:
    """Explain a missing Resume button."""
    return " It takes the role operate to resume it." if queue.paused and not context.may(Role.OPERATE) else ""


def _held(context: PageContext, queue: QueueView) -> list[Held]:
    """Group the waiting jobs by reason. Return nothing if all wait for a slot."""
    waits, to = queue.waits, context.to
    stopped = {one.key for one in queue.stopped}
    keys = [(key + (" (stopped)" if key in stopped else ""), to.page("work", key=key)) for key in waits.keys[:SHOWN]]
    flows = (
        [("one that failed", to.flow(waits.failed_flow))]
        if waits.failed_flow
        else [("of workflows", to.page("workflows"))]
    )
    kinds: tuple[tuple[Wait, str, list[tuple[str, str]]], ...] = (
        (waits.node, "a worker process, on a node", []),
        (waits.slot, "a slot", []),
        (waits.limit, "the limit of" if keys else "their turn", keys),
        (waits.step, "other steps, some for" if waits.failed_flow else "other steps", flows),
    )
    return [
        Held(
            f"{wait.jobs:,}{' or more' if wait.at_least else ''} wait{'s' if wait.jobs == 1 else ''} for {what}",
            context.now.age(wait.since_ms),
            links,
        )
        for wait, what, links in kinds
        if wait.jobs and waits.jobs > waits.slot.jobs
    ]


def _subheading(context: PageContext, line: QueueLine, pools: Sequence[tuple[str, PoolStatus]]) -> str:
    """Describe the queue's slots and, if no other queue shares them, the mean job duration."""
    if not pools:
        return "No node serves it: start one with --queue, or wait for one."
    slots, nodes = sum(pool.slots for _, pool in pools), sorted({node for node, _ in pools})
    where = f"on {nodes[0]}" if len(nodes) == 1 else f"on {len(nodes):,} nodes"
    text = f"{count(slots, 'slot')} {where}"
    done = sum(line.ended)
    if done and all(len(pool.queues) == 1 for _, pool in pools):
        busy = sum(_busy(context, pools))
        text += f"; a job takes {span(busy * MINUTE_MS / done)}"
    return f"{text}."


def _scheduled(queue: QueueView) -> str:
    """Count the jobs that are not part of the backlog, since they are not due."""
    jobs = queue.timed
    return f" {count(jobs, 'job')} {'is' if jobs == 1 else 'are'} scheduled for later, or asleep." if jobs else ""


def _hours(queue: QueueView) -> str:
    hours = queue.hours
    if hours is None or hours.until_ms is None:
        return ""
    left = span(hours.until_ms - hours.at_ms)
    return f" Open {hours.open} {hours.zone}: it {'opens' if hours.closed else 'closes'} in {left}."


def _busy(context: PageContext, pools: Iterable[tuple[str, PoolStatus]]) -> list[float]:
    """Return the total busy slots of these pools for each minute."""
    history = context.now.history
    lines = [history.pools.get((node, pool.name)) for node, pool in pools]
    return [sum(column) for column in zip(*(line for line in lines if line), strict=True)]


def _rows(
    context: PageContext,
    queue: QueueView,
    line: QueueLine,
    rates: Pace | None,
    minutes: float | None,
    pools: Sequence[tuple[str, PoolStatus]],
) -> list[ForecastRow]:
    snapshot, shown = context.now, slice(-context.now.minutes, None)
    waiting = [one or 0 for one in line.waiting[shown]]
    slots = sum(pool.slots for _, pool in pools)
    busy = _busy(context, pools)[shown] or [0.0] * len(waiting)
    waits_s = _longest_waits(context, queue.queue, line)[shown]
    waits = [span(one * 1_000) for one in waits_s]
    new = round(rates.came) if rates else 0
    return [
        ForecastRow(
            "Backlog",
            "; ".join(queue.apart),
            waiting_text(queue) or "0",
            charts.area(waiting, max(*waiting, 1), "Jobs that waited, by the minute"),
            f"grows by {queue.grows:,} a minute"
            if queue.grows
            else f"empty at {empty_at(context, minutes)}"
            if minutes is not None
            else "",
            "worse" if queue.grows else "same",
        ),
        ForecastRow(
            "Finished",
            "in the last full minute",
            f"{line.completed[-1] + line.failed[-1]:,}",
            charts.bars(line.completed[shown], line.failed[shown], "Finished by the minute"),
            f"{count(new, 'new one')} a minute" if new else "",
        ),
        ForecastRow(
            "Wait before start",
            "longest of each minute",
            snapshot.age(queue.waits.due_since_ms),
            charts.area(waits_s, max(*waits_s, 1), "The longest wait of each minute", labels=waits),
            f"up to {span(max(waits_s) * 1_000)}" if any(waits_s) else "",
        ),
        ForecastRow("Slots busy", "", queue.busy, charts.area(busy, max(slots, *busy, 1), "Busy slots, by the minute")),
    ]


def _longest_waits(context: PageContext, queue: str, line: QueueLine) -> list[float]:
    """Return each minute's longest wait, among the jobs that started in it and those that still waited at its end."""
    found: list[float] = []
    for minute, unfinished_s in enumerate(line.wait_s, context.now.history.first):
        jobs = context.now.runs[minute].jobs if minute in context.now.runs else {}
        waits_s = [runs.longest_wait_s for key, runs in jobs.items() if key[0] == queue and runs.waits]
        found.append(max([unfinished_s or 0.0, *waits_s]))
    return found


def _choices(context: PageContext, queue: QueueView, rates: Pace | None, slots: Sequence[int]) -> list[Choice]:
    """Offer half, the same and more slots. Offer nothing if no node serves the queue."""
    if not slots:
        return []
    now = max(slots)
    found: list[Choice] = []
    for number in sorted({now // 2, now, max(1, now * 2), max(2, now * 4)}):
        minutes = empties(context.now, queue, number / now) if now else None
        text = (
            f"empty at {empty_at(context, minutes)}"
            if minutes is not None
            else ("falls behind" if rates and queue.waits.due and rates.ended and not queue.closed else "")
        )
        if not number:
            text = "nothing starts"
        elif queue.waits.limit.jobs and queue.idle_slots and not queue.waits.slot.jobs and number != now:
            text = "no quicker" if number > now else ""
        found.append(Choice(number, text, number == now))
    return found


def _since(context: PageContext, job: JobRecord) -> str:
    since_ms = job.started_ms or job.taken_ms
    return job.node or "" if since_ms is None else f"{job.node}, {context.now.age(since_ms)}"
