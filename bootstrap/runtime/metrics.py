"""A node's numbers, and the cluster's from its leader, as Prometheus reads them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from callboard.core.notes.hours import openings, waiting_since
from callboard.core.running.meter import BUCKETS_S, Histogram
from callboard.core.watching.minutes import QUEUES_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from prometheus_client.metrics_core import Metric

    from callboard.actors.base import Parts
    from callboard.core.ports import JobStore
    from callboard.status import NodeView

_STATES: Final = ("delayed", "ready", "assigned", "running", "failed")


class NodeMetrics(Collector):
    """What this node did, as sums over its pools; and while it leads, what the cluster has."""

    def __init__(self, parts: Parts) -> None:
        """Read from these parts at each scrape."""
        self._parts = parts

    def collect(self) -> Iterator[Metric]:
        """All families."""
        parts = self._parts
        yield from _of_jobs(parts)
        slots = GaugeMetricFamily("callboard_node_slots", "Jobs that this node runs side by side", labels=["pool"])
        busy = GaugeMetricFamily("callboard_node_busy_slots", "Slots of this node that run a job", labels=["pool"])
        for pool in list(parts.pools.values()):
            slots.add_metric([pool.report.name], pool.report.slots)
            busy.add_metric([pool.report.name], min(pool.report.slots, len(pool.running())))
        yield slots
        yield busy
        leads = bool(parts.epoch[0])
        yield _leads(leads)
        if leads:  # one node alone tells of the cluster, or sums over nodes would be multiples
            yield from of_cluster(parts.store)


class ClusterMetrics(Collector):
    """What the cluster has, for who is no node of it; nothing while the leader's own numbers are read."""

    def __init__(self, store: JobStore, nodes: Sequence[NodeView]) -> None:
        """`nodes`: those that live."""
        self._store = store
        self._leader = next((node for node in nodes if node.leader), None)

    def collect(self) -> Iterator[Metric]:
        """All families, or none: two who tell of them would make sums twice as large."""
        if self._leader is None or not self._leader.scraped:
            yield _leads(self._leader is not None)
            yield from of_cluster(self._store)


def _leads(leads: bool) -> Metric:  # noqa: FBT001 - the metric's value
    return GaugeMetricFamily("callboard_node_leads", "1 while this node is the leader", value=leads)


def _of_jobs(parts: Parts) -> Iterator[Metric]:
    meters = list(parts.meters.values())
    ended = CounterMetricFamily("callboard_jobs_ended", "Runs of jobs that ended", labels=["queue", "job", "outcome"])
    counts: dict[tuple[str, ...], int] = {}
    for meter in meters:
        for series, jobs in meter.ended.copy().items():
            counts[series] = counts.get(series, 0) + jobs
    for key, jobs in counts.items():
        ended.add_metric(key, jobs)
    yield ended
    yield _histogram("callboard_job_duration_seconds", "How long jobs ran; below 5 ms it counts as 0",
                     ["queue", "job"], ({(*key,): one for key, one in meter.took.copy().items()} for meter in meters))
    yield _histogram("callboard_job_wait_seconds", "How long jobs waited from when they were due to their start",
                     ["queue"], ({(queue,): one for queue, one in meter.waited.copy().items()} for meter in meters))


def _histogram(name: str, help_text: str, labels: list[str],
               parts: Iterable[Mapping[tuple[str, ...], Histogram]]) -> Metric:
    family = HistogramMetricFamily(name, help_text, labels=labels)
    sums: dict[tuple[str, ...], Histogram] = {}
    for part in parts:
        for key, one in part.items():
            sums.setdefault(key, Histogram()).join(one)
    for key, one in sums.items():
        below, buckets = 0, list[tuple[str, float]]()
        for bound, count in zip((*map(str, BUCKETS_S), "+Inf"), one.counts, strict=True):
            below += count
            buckets.append((bound, below))
        family.add_metric(key, buckets, one.total_s)
    return family


def of_cluster(store: JobStore) -> Iterator[Metric]:
    """Queues and nodes, as the store knows them."""
    counts, sessions, now_ms = store.counts(), store.sessions(), store.store_now_ms()
    jobs = GaugeMetricFamily("callboard_jobs", "Jobs by queue and state", labels=["queue", "state"])
    paused = GaugeMetricFamily("callboard_queue_paused", "1 while nothing of the queue is started", labels=["queue"])
    closed = GaugeMetricFamily("callboard_queue_closed", "1 outside the queue's opening hours", labels=["queue"])
    waits = GaugeMetricFamily("callboard_queue_wait_seconds", "How long the next job in line has waited",
                              labels=["queue"])
    slots = GaugeMetricFamily("callboard_slots", "Slots of live nodes by queue; a pool's queues share them",
                              labels=["queue"])
    busiest = sorted((one for one in counts if one.ready), key=lambda one: one.ready, reverse=True)[:QUEUES_MAX]
    hours = openings(store)
    first_ms = waiting_since(store.first_in_line([one.queue for one in busiest]), hours)
    for one in counts:
        for state in _STATES:
            jobs.add_metric([one.queue, state], getattr(one, state))
        paused.add_metric([one.queue], one.paused)
        closed.add_metric([one.queue], one.queue in hours and hours[one.queue].closed)
        waits.add_metric([one.queue], max(0, now_ms - first_ms.get(one.queue, now_ms)) / 1000)
    by_queue: dict[str, int] = {}
    for pool in (pool for view in sessions if not view.draining for pool in view.pools):
        for share in pool.report.queues:
            by_queue[share.queue] = by_queue.get(share.queue, 0) + pool.report.slots
    for queue, number in by_queue.items():
        slots.add_metric([queue], number)
    yield from (jobs, paused, closed, waits, slots)
    yield GaugeMetricFamily("callboard_nodes", "Live nodes", value=len(sessions))


def exposition(collector: Collector, accept: str) -> tuple[str, bytes]:
    """The text and its content type, in the form that the client asks for."""
    registry = CollectorRegistry()
    registry.register(collector)
    encode, content_type = choose_encoder(accept)
    return content_type, encode(registry)
