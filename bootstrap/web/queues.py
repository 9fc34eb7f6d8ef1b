"""The list of queues, and a queue's page with its last hour, forecast and controls."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from markupsafe import Markup

from callboard.core.errors import NotFound
from callboard.core.kv.waits import key_waits
from callboard.core.limits.tenants import narrowed
from callboard.core.limits.waiter_counts import Names
from callboard.core.records import JobState
from callboard.core.text.printable import span
from callboard.web import charts
from callboard.web.access import Role
from callboard.web.axis import recent_commands
from callboard.web.commands import ORDERS, Ask
from callboard.web.upcoming import (
    MINUTE_MS,
    SOON_MINUTES,
    describe_stop,
    empties,
    empty_at,
    outlook,
    pace_of,
    reasons_of,
    stuck_of,
    waiting_told,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.limits.tenants import TenantWait
    from callboard.core.monitoring.attention import Stuck
    from callboard.core.monitoring.forecast import Pace
    from callboard.core.monitoring.minutes import QueueLine
    from callboard.core.monitoring.waiting import Wait
    from callboard.core.records import JobRecord, QueueCounts
    from callboard.status import PoolStatus, QueueView
    from callboard.web.page_context import PageContext

ROWS_MAX: Final = 1_000
_TYPED_MAX: Final = 200
SHOWN: Final = 5
"""The number of running jobs shown, and likewise of upcoming ones."""
NAMES_MAX: Final = 12
_NOTHING: Final = Markup()


class ListRow(NamedTuple):
    """A queue on the list."""

    name: str
    waiting: str
    oldest: str
    running: str
    failed: str
    told: str
    held: bool


def listed(look: PageContext) -> dict[str, Any]:
    """Return the list's template variables. `q` filters by name, and `stuck` by need for attention."""
    typed, only_stuck = look.query.get("q", "").strip()[:_TYPED_MAX], bool(look.query.get("stuck"))
    queues, reasons = look.now.status.queues, reasons_of(look.now)
    stuck = {one.queue for one in stuck_of(look.now)}
    found = [one for one in queues if typed.lower() in one.queue.lower() and (one.queue in stuck or not only_stuck)]
    found.sort(key=lambda one: one.queue.lower() != typed.lower())
    which = f" with “{typed}” in the name" * bool(typed) + " needing attention" * only_stuck
    number = f"{len(found):,} of {len(queues):,}" if which else f"{len(queues):,}"
    return {"typed": typed, "only_stuck": only_stuck, "more": len(found) - ROWS_MAX,
            "sentence": f"{number} queue{'s' * (len(queues) != 1)}{which}.",
            "listed": [_row(look, one, reasons.get(one.queue)) for one in found[:ROWS_MAX]]}


def _row(look: PageContext, queue: QueueView, reason: Stuck | None) -> ListRow:
    told = outlook(look.now, queue, reason, lambda minutes: empty_at(look, minutes))
    return ListRow(queue.queue, waiting_told(queue), look.now.age(queue.waits.since_ms), queue.busy if queue.slots
                   else "",
               f"{queue.failed:,}" if queue.failed else "",
               told or ("paused" if queue.paused else "; ".join(queue.apart)), held=reason is not None)


class Row(NamedTuple):
    """A chart row with the queue's last hour and its forecast."""

    name: str
    note: str
    value: str
    past: Markup
    next: str = ""
    guess: Markup = _NOTHING
    faint: bool = False
    worse: bool = False


class Held(NamedTuple):
    """Jobs that wait for the same reason.

    Attributes:
        links: The text and URL of each thing they wait for.
    """

    said: str
    age: str
    links: Sequence[tuple[str, str]] = ()


class Choice(NamedTuple):
    """A number of slots per node, and its predicted effect."""

    slots: int
    text: str
    now: bool


class Details(NamedTuple):
    """The data read only for one queue's page."""

    counts: QueueCounts
    running: Sequence[JobRecord]
    nexts: Sequence[JobRecord]


def page(look: PageContext) -> dict[str, Any]:
    """Return the template's variables. Raises NotFound."""
    snapshot = look.now
    queues = snapshot.status.queues
    if not queues:
        return {"queue": None, "sentence": "There are no queues yet.",
                "under": "A queue is there as soon as a job is pushed to it, or a node serves it."}
    if "q" in look.query and not look.query.get("name"):
        return listed(look)
    name = look.query.get("name") or max(queues, key=lambda one: (one.waits.jobs, one.running)).queue
    queue = snapshot.queue(name)
    if queue is None:
        raise NotFound(f"there is no queue {name[:200]!r}")
    details: Details = look.reads.get(("queue", name), lambda: _read(look, name))
    reason = reasons_of(snapshot).get(name)
    pools = [(node.node, pool) for node in snapshot.status.nodes for pool in node.pools if name in pool.queues]
    line, fast = snapshot.history.queue(name), pace_of(snapshot, name)
    minutes = None if reason else empties(snapshot, queue)
    return {
        "title": name, "queue": name, "names": _names(queues, name), "held": _held(look, queue),
        "sentence": _sentence(look, queue, reason, minutes), "tenants": _tenants(look, queue),
        "under": _under(look, line, pools) + _hours(queue) + _needs(look, queue),
        "rows": _rows(look, queue, line, fast, minutes, pools),
        "choices": _choices(look, queue, fast, [pool.slots for _, pool in pools]), "depth": details.counts.max_depth,
        "aging": details.counts.aging_s, "acts": _acts(look, queue),
        "ordered": ", ".join(f"{slots:,} on {'each node' if node == '*' else node}" for node, slots in
                             sorted(queue.ordered.items())), "unscale": ORDERS["unscale"].ask({"queue": name}),
        "running": [look.line(one, _since(look, one)) for one in details.running],
        "nexts": [look.line(one, _waits(look, one)) for one in details.nexts], "orders": recent_commands(look, name),
    }


def _read(look: PageContext, name: str) -> Details:
    store = look.client.store
    (counts,) = store.counts([name])
    begun = [job.id for job in look.now.status.running if job.queue == name][:SHOWN]
    running = store.records(begun) if begun else ()
    return Details(counts, running, store.in_order(JobState.READY, name, SHOWN).jobs)


def _tenants(look: PageContext, queue: QueueView) -> tuple[TenantWait, ...]:
    """Return the tenants whose jobs wait for their turn in this queue, or for a key that its jobs wait for."""
    if not queue.waits.limit.jobs:
        return ()
    waits = look.reads.get("key waits", lambda: key_waits(look.client.store))
    keys = set(map(Names(waits.keys.rows.values()).of, queue.waits.keys))
    return narrowed(waits.tenants or (), lambda part: part.queue == queue.queue or part.key in keys)


def _names(queues: Sequence[QueueView], name: str) -> list[str]:
    busiest = sorted(queues, key=lambda one: (one.queue != name, -(one.waits.jobs + one.running)))[:NAMES_MAX]
    return sorted(one.queue for one in busiest)


def _acts(look: PageContext, queue: QueueView) -> list[Ask]:
    fields = {"queue": queue.queue, "jobs": str(max(0, queue.ready + queue.delayed))}
    names = ["resume" if queue.paused else "pause", *(["purge"] if queue.ready + queue.delayed > 0 else [])]
    return [ORDERS[name].ask(fields) for name in names if look.may(ORDERS[name].role)]


def _sentence(look: PageContext, queue: QueueView, reason: Stuck | None, minutes: float | None) -> str:
    if reason:
        return f"{reason.what}; {reason.text}."
    if queue.paused:
        return f"{queue.queue} is paused, and nothing waits in it."
    due = queue.waits.due
    wait = f"{due:,}{' or more' * queue.waits.limit.at_least} job{'s' * (due != 1)} wait{'s' * (due == 1)}"
    if queue.hours and queue.closed:
        return f"{queue.queue} is {queue.hours.brief}{f'; {wait}' if due else ''}."
    if not due:
        runs = f"; {queue.running:,} job{'s' * (queue.running != 1)} run{'s' * (queue.running == 1)}"
        waits = f"In {queue.queue}, {' and '.join(queue.apart)}" if queue.apart else f"Nothing waits in {queue.queue}"
        return f"{waits}{runs if queue.running else ''}."
    some = f", {queue.waits.limit.jobs:,} of them" if queue.ready else ""
    why = f"{some} for {queue.waits.limits}" if queue.waits.keys else ""
    goes = describe_stop(look.now, queue, lambda minutes: empty_at(look, minutes)) or (
        f"it grows by {queue.grows:,} a minute" if queue.grows else
        f"at this pace it is empty at {empty_at(look, minutes)}" if minutes is not None else "")
    return f"{wait} in {queue.queue}{why}{'; ' * bool(goes)}{goes}."


def _needs(look: PageContext, queue: QueueView) -> str:
    """Explain a missing Resume button."""
    return " It takes the role operate to resume it." if queue.paused and not look.may(Role.OPERATE) else ""


def _held(look: PageContext, queue: QueueView) -> list[Held]:
    """Group the waiting jobs by reason. Return nothing if all wait for a slot."""
    waits, to = queue.waits, look.to
    stopped = {one.key for one in queue.stopped}
    keys = [(key + " (stopped)" * (key in stopped), to.page("work", key=key)) for key in waits.keys[:SHOWN]]
    flows = [("one that failed", to.flow(waits.failed_flow))] if waits.failed_flow else [
        ("of workflows", to.page("workflows"))]
    kinds: tuple[tuple[Wait, str, list[tuple[str, str]]], ...] = (
        (waits.slot, "a slot", []), (waits.limit, "the limit of" if keys else "their turn", keys),
        (waits.step, "other steps" + ", some for" * bool(waits.failed_flow), flows))
    return [Held(f"{wait.jobs:,}{' or more' * wait.at_least} wait{'s' * (wait.jobs == 1)} for {what}",
                 look.now.age(wait.since_ms), links) for wait, what, links in kinds if wait.jobs and queue.apart]


def _under(look: PageContext, line: QueueLine, pools: Sequence[tuple[str, PoolStatus]]) -> str:
    """Describe the queue's slots and, if no other queue shares them, the mean job duration."""
    if not pools:
        return "No node serves it: start one with --queue, or wait for one."
    slots, nodes = sum(pool.slots for _, pool in pools), sorted({node for node, _ in pools})
    where = f"on {nodes[0]}" if len(nodes) == 1 else f"on {len(nodes):,} nodes"
    text = f"{slots:,} slot{'s' * (slots != 1)} {where}"
    done = sum(line.ended)
    if done and all(len(pool.queues) == 1 for _, pool in pools):
        busy = sum(_busy(look, pools))
        text += f"; a job takes {span(busy * MINUTE_MS / done)}"
    return f"{text}."


def _hours(queue: QueueView) -> str:
    hours = queue.hours
    if hours is None or hours.until_ms is None:
        return ""
    left = span(hours.until_ms - hours.at_ms)
    return f" Open {hours.open} {hours.zone}: it {'opens' if hours.closed else 'closes'} in {left}."


def _busy(look: PageContext, pools: Iterable[tuple[str, PoolStatus]]) -> list[float]:
    """Return the total busy slots of these pools for each minute."""
    history = look.now.history
    lines = [history.pools.get((node, pool.name)) for node, pool in pools]
    return [sum(column) for column in zip(*(line for line in lines if line), strict=True)]


def _rows(look: PageContext, queue: QueueView, line: QueueLine, fast: Pace | None, minutes: float | None,
          pools: Sequence[tuple[str, PoolStatus]]) -> list[Row]:
    snapshot = look.now
    waiting = [one or 0 for one in line.waiting]
    due = queue.waits.due
    top = max([*waiting, due, 1])
    slots = sum(pool.slots for _, pool in pools)
    busy = _busy(look, pools) or [0.0] * len(waiting)
    rate = round(fast.ended) if fast else 0
    new = round(fast.came) if fast else 0
    return [
        Row("Waiting", "; ".join(queue.apart), waiting_told(queue) or "0",
            charts.area(waiting, top, "Jobs that waited, by the minute"),
            f"grows by {queue.grows:,} a minute" if queue.grows else
            f"empty at {empty_at(look, minutes)}" if minutes is not None else "",
            charts.ramp(due, top, SOON_MINUTES, minutes) if due else _NOTHING, worse=queue.grows > 0),
        Row("Finished", "a minute", f"{rate:,}", charts.bars(line.completed, line.failed, "Finished by the minute"),
            f"{new:,} new one{'s' * (new != 1)} a minute" if new else ""),
        Row("Wait before start", "longest of each minute", snapshot.age(queue.waits.due_since_ms),
            charts.waits(line.wait_s, "The longest wait of each minute"), "dotted: 1 min", faint=True),
        Row("Slots busy", "", queue.busy,
            charts.area(busy, max(slots, *busy, 1), "Busy slots, by the minute")),
    ]


def _choices(look: PageContext, queue: QueueView, fast: Pace | None, slots: Sequence[int]) -> list[Choice]:
    """Offer half, the same and more slots. Offer nothing if no node serves the queue."""
    if not slots:
        return []
    now = max(slots)
    found: list[Choice] = []
    for number in sorted({now // 2, now, max(1, now * 2), max(2, now * 4)}):
        minutes = empties(look.now, queue, number / now) if now else None
        text = f"empty at {empty_at(look, minutes)}" if minutes is not None else (
            "falls behind" if fast and queue.waits.due and fast.ended and not queue.closed else "")
        if not number:
            text = "nothing starts"
        elif queue.waits.keys and not queue.ready and number != now:  # slots are not the bottleneck
            text = "no quicker" if number > now else ""
        found.append(Choice(number, text, number == now))
    return found


def _since(look: PageContext, job: JobRecord) -> str:
    since_ms = job.started_ms or job.taken_ms
    return job.node or "" if since_ms is None else f"{job.node}, {span(max(0, look.now.now_ms - since_ms))}"


def _waits(look: PageContext, job: JobRecord) -> str:
    return f"waits {span(max(0, look.now.now_ms - job.due_ms))}"
