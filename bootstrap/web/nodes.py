"""The Nodes page: the leader, each node's load, and its long-running jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.cluster.node_usage import cpu_text, memory_text
from callboard.core.monitoring.forecast import ends_ms
from callboard.core.monitoring.minutes import MINUTE_MS
from callboard.core.monitoring.versions import versions_of
from callboard.core.text.printable import count, span
from callboard.reads.jobs import records_by_id
from callboard.web import charts
from callboard.web.commands import Ask, buttons
from callboard.web.failed import PAST_MINUTES
from callboard.web.page_context import PageContext, node_events

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from markupsafe import Markup

    from callboard.core.records import JobRecord
    from callboard.reads.status import NodeView, RunningView
    from callboard.web.job_texts import Line

LONG_S: Final = 10.0
"""Jobs that run longer get their own row."""
JOBS_MAX: Final = 10
NODES_MAX: Final = 200
_LOSSES: Final = 50


class Run(NamedTuple):
    """A long job on its node."""

    line: Line
    href: str
    since: str
    next: str


class NodeListRow(NamedTuple):
    """A live node, or one seen in the last hour."""

    name: str
    tag: str
    remark: str
    busy: str
    past: Markup
    actions: Sequence[Ask] = ()
    jobs: tuple[Run, ...] = ()
    gone: bool = False
    cpu: str = ""
    cores: str = ""
    memory: str = ""


def page(context: PageContext) -> dict[str, Any]:
    """Return the template's variables."""
    snapshot = context.now
    status = snapshot.status
    long = [job for job in status.running if (job.seconds or 0.0) >= LONG_S]
    by_node: dict[str, list[RunningView]] = {}
    for job in sorted(long, key=lambda job: -(job.seconds or 0.0)):
        by_node.setdefault(job.node, []).append(job)
    shown = [job.id for jobs in by_node.values() for job in jobs[:JOBS_MAX]][:1_000]
    records = context.reads.get("long", lambda: records_by_id(context.client.store, shown))
    live = {node.node for node in status.nodes}
    lost = context.reads.get("lost", lambda: _losses(context))
    apps = context.reads.get("versions", lambda: _versions(context))
    rows = [
        *(_row(context, node, by_node.get(node.node, []), records, apps) for node in status.nodes[:NODES_MAX]),
        *(_gone(context, name, lost) for name in sorted({*snapshot.history.nodes, *lost} - live)),
    ]
    nodes = f"{count(len(live), 'node')} with {count(status.slots, 'slot')}"
    leads = f"{status.leader} leads" if status.leader else "nobody leads"
    return {
        "sentence": f"{nodes}; {leads}." if live else "No node runs.",
        "under": _subheading(status.nodes),
        "lacks_usage": any(node.reachable and node.usage is None for node in status.nodes),
        "rows": sorted(rows, key=lambda row: row.name),
    }


def _subheading(nodes: Sequence[NodeView]) -> str:
    """Describe the running jobs, and the others that nodes hold."""
    busy = sum(node.busy or 0 for node in nodes)
    others = sum(pool.held for node in nodes for pool in node.pools) - busy
    running = f"{busy:,} jobs are running" if busy > 1 else f"{busy or 'No'} job is running"
    if others <= 0:
        return f"{running}."
    more = " more" if busy > 0 else ""
    return f"{running}; {others:,}{more} {'is' if others == 1 else 'are'} assigned."


def _versions(context: PageContext) -> dict[str, str]:
    """Return the application versions by node name."""
    store = context.client.store
    found = versions_of(store, [view.info.boot_id for view in store.sessions()])
    return {one.node: one.version for one in found.values()}


def _losses(context: PageContext) -> dict[str, str]:
    """Return the nodes lost in the last hour, according to other nodes' events."""
    since_ms = context.now.now_ms - PAST_MINUTES * MINUTE_MS
    found: dict[str, str] = {}
    for at_ms, event in node_events(context, event="dispatcher.session_ended", last=_LOSSES):
        jobs = int(event.get("lost", 0)) + int(event.get("handed_back", 0))
        if at_ms >= since_ms:
            found[str(event["of_node"])] = f"lost at {context.times.at(at_ms)}; {count(jobs, 'job')} went back"
    return found


def _row(
    context: PageContext,
    node: NodeView,
    jobs: Sequence[RunningView],
    records: Mapping[str, JobRecord],
    apps: Mapping[str, str],
) -> NodeListRow:
    snapshot = context.now
    busy = "-" if node.busy is None else f"{node.busy:,} of {max(node.busy, node.slots):,}"
    pools = " ".join(f"{','.join(pool.queues)}:{pool.slots}" for pool in node.pools)
    words = [pools or "no pools", f"up {snapshot.age(node.started_ms)}", node.version]
    if node.node in apps:
        words.append(f"app {apps[node.node]}")
    if not node.reachable:
        words.append("does not answer")
    if restarts := sum(node.restarts.values()):
        words.append(count(restarts, "actor restart"))
    unready = [one for one in snapshot.status.unready if one.node == node.node]
    words += [one.readiness.describe(one.pool, details=context.person.sees) for one in unready]
    outliers = [one for one in snapshot.status.outliers if one.node == node.node]
    words += [one.reason for one in outliers]
    tag = ", ".join(
        word
        for word, true in (
            ("leads", node.leader),
            ("draining", node.draining),
            ("runs one job alone", node.isolating),
            ("not ready", bool(unready)),
            *{one.state: True for one in outliers}.items(),
        )
        if true
    )
    return NodeListRow(
        node.node,
        tag,
        "; ".join(words),
        busy,
        _area(context, node.node, node.slots),
        buttons(context, ["undrain" if node.draining else "drain"], {"node": node.node}),
        tuple(_run(context, job, records[job.id]) for job in jobs[:JOBS_MAX] if job.id in records),
        cpu=cpu_text(node.usage),
        memory=memory_text(node.usage),
        cores="" if node.usage is None else f"{node.usage.cores:g} core{'' if node.usage.cores == 1 else 's'}",
    )


def _area(context: PageContext, node: str, slots: int) -> Markup:
    busy = (context.now.history.nodes.get(node) or [0.0] * PAST_MINUTES)[-context.now.minutes :]
    return charts.area(busy, max(slots, *busy, 1), "Busy slots, by the minute")


def _gone(context: PageContext, name: str, lost: Mapping[str, str]) -> NodeListRow:
    return NodeListRow(name, "", lost.get(name, "was stopped or lost"), "", _area(context, name, 1), gone=True)


def _run(context: PageContext, job: RunningView, record: JobRecord) -> Run:
    now_ms, seconds = context.now.now_ms, job.seconds or 0.0
    ends = ends_ms(round(now_ms - seconds * 1_000), now_ms, job.fraction)
    text = context.masks.text(job.message) if context.person.sees else ""
    forecast = text if ends is None else f"ends at about {context.when(ends)}"
    return Run(context.line(record), context.to.job(job.id), span(seconds * 1_000), forecast)
