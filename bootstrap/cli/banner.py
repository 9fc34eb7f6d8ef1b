"""The banner that a node shows on a terminal, in place of the routine events of its start."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from callboard.config.addresses import mask_url
from callboard.config.version import VERSION
from callboard.core.celery_broker.names import ADMIN_JOB, unescape
from callboard.core.errors import InvalidSchedule, QueueError
from callboard.core.execution.slots import order_for
from callboard.core.scheduling.cron import zone
from callboard.core.scheduling.cron_reads import upcoming_schedules
from callboard.core.scheduling.schedule import job_name, next_tick
from callboard.core.text.printable import count, first_names, printable, span
from callboard.runtime.node import Node

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import TextIO

    from callboard.config.settings import NodeSettings
    from callboard.core.records import ScheduleRow

_ENTRIES_MAX: Final = 1_000
_ROUTINE: Final = frozenset(
    {
        "node.starting",
        "node.monitored",
        "node.limits",
        "node.schedules",
        "supervisor.started",
        "node.ready",
        "node.celery",
        "node.web",
        "heartbeat.session_opened",
        "cluster.connected",
        "cluster.listening",
        "template.started",
        "dispatcher.term_begun",
    }
)
"""The events of every start. If an actor logs one a second time, something has happened, and it is shown."""
_RECOVERIES: Final = {
    "cluster.subscribe_failed": "cluster.listening",
    "heartbeat.name_taken": "heartbeat.session_opened",
    "heartbeat.store_away": "heartbeat.session_opened",
    "template.died": "template.started",
}
"""Troubles, and the routine event that says that each is over."""
NAMES_SHOWN: Final = 5
POOLS_SHOWN: Final = 8
_INDENT: Final = len("  dashboard  ")


class Banner:
    """The start of one node. Unless its log is on a terminal, this changes nothing."""

    def __init__(self, *, web: bool) -> None:
        """`web` says that the node is to serve the dashboard."""
        self._no_dashboard = "not served: see the warning above" if web else "not served: add --web"
        self._routine = set(_ROUTINE)
        self._withheld: dict[tuple[str, str], dict[str, Any]] = {}

    def make_node(self, settings: NodeSettings, log_stream: TextIO | None) -> Node:
        """Create the node, and say that it starts: connecting and importing the app may take long."""
        node = Node(settings, log_stream=log_stream)
        if node.log.is_on_terminal:
            node.log.withholds = self._withholds
            node.log.show("node.starting")
        return node

    def _withholds(self, line: dict[str, Any]) -> bool:
        if recovery := _RECOVERIES.get(line["event"]):
            self._routine.discard(recovery)
        if line["event"] not in self._routine or line.get("removed"):
            return False
        return self._withheld.setdefault((line["actor"], line["event"]), line) is line

    def show(self, node: Node) -> None:
        """Write the banner of a node that is ready, as one event, so that other nodes' lines can't split it."""
        self._routine.discard("dispatcher.term_begun")  # a follower's first term may begin days later
        if node.log.is_on_terminal:
            rows = (f"{f'  {label}':{_INDENT}}{_indented(text)}" for label, text in self._rows(node))
            node.log.show("node.ready", "\n".join(rows))

    def _rows(self, node: Node) -> Iterator[tuple[str, str]]:
        settings, celery = node.settings, self._withheld.get(("node", "node.celery"))
        yield "callboard", VERSION
        yield "store", mask_url(settings.store)
        if settings.cluster and settings.cluster != settings.store:
            yield "cluster", mask_url(settings.cluster)
        if celery:
            yield "celery", "app {app}, as {hostname}; priority {priority}; rerun {rerun}".format_map(celery)
        try:
            pools, cron = _pools(node, is_celery=bool(celery)), _cron(node)
        except QueueError as error:  # the node outlasts an outage of its store
            pools, cron = [f"can't be read: {error.message}"], "can't be read"
        for number, pool in enumerate(pools):
            yield "" if number else "queues", pool
        # Celery's worker does not list its built-in tasks either.
        hidden = ("celery.", ADMIN_JOB) if celery else ()
        yield "jobs", _jobs([spec.name for spec in node.specs if not spec.name.startswith(hidden)])
        if celery:
            yield "beat", "on one of the nodes with --beat" if celery["beat"] else "not on this node: add --beat"
        if cron or not celery:
            yield "cron", cron or "no entries"
        if monitor := self._withheld.get(("node", "node.monitored")):
            yield "metrics", f"on port {monitor['port']}"
        web = self._withheld.get(("node", "node.web"))
        yield "dashboard", web["url"] if web else self._no_dashboard


def _indented(text: str) -> str:
    from callboard.cli.tables import room, wrapped  # noqa: PLC0415 - loads shutil, which other nodes do without

    return wrapped(printable(text), room() - _INDENT, 0).replace("\n", "\n" + " " * _INDENT)


def _pools(node: Node, *, is_celery: bool) -> list[str]:
    """Describe each pool, with the slots and pauses that an operator has stored. Store errors propagate."""
    store, pools = node.parts.store, node.config.pools
    desired, paused = store.desired(), {one.queue for one in store.counts() if one.paused}
    lines: list[str] = []
    for pool in pools[:POOLS_SHOWN]:
        queues = [share.queue for share in pool.queues]
        override = order_for(desired, queues, node.config.node)
        slots = count(pool.slots if override is None else override.slots, "slot")
        names = [f"{unescape(queue) if is_celery else queue}{' (paused)' * (queue in paused)}" for queue in queues]
        lines.append(f"{first_names(names, NAMES_SHOWN)}: {slots}, {node.settings.executor_of(pool)} executor")
    if more := len(pools) - len(lines):
        lines.append(f"and {count(more, 'more pool')}")
    return lines or ["none: this node runs no jobs"]


def _jobs(names: Sequence[str]) -> str:
    return f"{len(names):,}: {first_names(sorted(names), NAMES_SHOWN)}" if names else "none"


def _cron(node: Node) -> str:
    """Describe the store's cron entries, since a leader fires those of all apps. Store errors propagate."""
    store = node.parts.store
    first = upcoming_schedules(store, _ENTRIES_MAX)
    return describe_cron(first.rows, store.store_now_ms(), has_more=first.next is not None)


def describe_cron(entries: Sequence[ScheduleRow], now_ms: int, *, has_more: bool = False) -> str:
    """Count the entries, and give the next tick in its entry's time zone. Return "" if there are none."""
    if not entries:
        return ""
    ticks: list[tuple[int, str, str]] = []
    for entry in entries:
        with suppress(InvalidSchedule):  # counted below
            if (tick_ms := next_tick(entry, now_ms)) is not None:
                ticks.append((tick_ms, job_name(entry.job), entry.timezone))
    text = count(len(entries), "entry", "entries")
    if has_more:
        text = f"over {text}"
    elif idle := len(entries) - len(ticks):
        text += f", of which {idle:,} won't fire (see `callboard schedule list`)"
    if not ticks:
        return text
    tick_ms, name, timezone = min(ticks)
    at = datetime.fromtimestamp(tick_ms / 1000, zone(timezone))
    return f"{text}; next: {name} in {span(tick_ms - now_ms)}, at {at:%Y-%m-%d %H:%M} {timezone}"
