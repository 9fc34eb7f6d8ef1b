"""The one judgement of what is wrong with a cluster. Commands, health checks, metrics, pages and alerts read it."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.attention import BURST_MINUTES
from callboard.core.monitoring.health import DEFAULT_THRESHOLDS, failed_problems
from callboard.core.monitoring.job_problems import read_cron_problems, read_failing
from callboard.core.monitoring.minutes import MINUTE_MS, read_minutes
from callboard.core.monitoring.problems import Problem, health_of
from callboard.core.monitoring.stalls import STALL_S, is_overdue
from callboard.reads.status import stuck_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from callboard.core.monitoring.throughput import MinuteRuns
    from callboard.core.ports import JobStore
    from callboard.reads.status import Status

_NEED_NODES: Final = ("unserved", "leader")
"""The problems that the store of a test can't have: its jobs run when the test drains them."""


def with_problems(
    status: Status, store: JobStore, runs: Mapping[int, MinuteRuns] | None = None, *, leaderless: bool = False
) -> Status:
    """Return the status with its problems, the most urgent kinds first, and its health. Raises StoreUnavailable.

    Args:
        status: The result of `with_backlogs`.
        store: The cluster's store.
        runs: The last hour's runs by minute, if the caller has read them.
        leaderless: The cluster backend reports no leader, though the store may still name the last one.
    """
    now_ms = store.store_now_ms()
    problems = [
        *_leader(status, store, now_ms, leaderless=leaderless),
        *_stalls(status),
        *read_failing(store, now_ms, runs),
        *failed_problems(status.jobs, DEFAULT_THRESHOLDS),
        *read_cron_problems(store, has_failed_jobs=bool(status.jobs.failed_jobs)),
        *(Problem(one.kind, one.status, one.text, count=one.value, threshold=one.threshold) for one in status.warnings),
        *_pools(status),
        *(one.as_problem() for one in stuck_of(status)),
    ]
    if getattr(store, "is_stand_in", False):
        problems = [one for one in problems if one.kind not in _NEED_NODES]
    return replace(status, problems=tuple(problems), health=health_of(problems))


def _leader(status: Status, store: JobStore, now_ms: int, *, leaderless: bool) -> Iterator[Problem]:
    """Yield a problem if live nodes have no leader. It is critical once that has surely lasted as long as a stall."""
    leader = next((node for node in status.nodes if node.leader), None)
    is_absent = leader is None or leaderless
    is_silent = leader is not None and not leader.reachable and any(node.reachable for node in status.nodes)
    if not status.nodes or not (is_absent or is_silent):
        return
    # Nothing records the end of a term. But a leader reports each minute, when that is over.
    last = now_ms // MINUTE_MS
    missed_ms = max(
        [
            min(node.started_ms for node in status.nodes) + MINUTE_MS,
            *((one.minute + 2) * MINUTE_MS for one in read_minutes(store, last - BURST_MINUTES, last) if not one.part),
        ]
    )
    is_lasting = is_overdue(missed_ms, now_ms)
    if is_absent or is_lasting:
        cause = status.trouble or "delayed jobs, retries, workflows and cron entries wait until one does"
        yield Problem("leader", "critical" if is_lasting else "warning", f"no node leads: {cause}")


def _stalls(status: Status) -> Iterator[Problem]:
    for one in status.stalls:
        yield Problem("stalled", "critical", str(one), (one.queue,), count=one.seconds, threshold=round(STALL_S))


def _pools(status: Status) -> Iterator[Problem]:
    """Yield the pools that lack worker processes, or whose runs fail. A slow start or a probation is no fault yet."""
    queues = {(node.node, pool.name): tuple(pool.queues) for node in status.nodes for pool in node.pools}
    for pool in status.unready:
        yield Problem(
            "unready",
            "warning" if pool.needs_attention else "healthy",
            pool.describe(details=False),
            queues.get((pool.node, pool.pool), ()),
            about=pool.node,
            count=pool.readiness.slots - pool.readiness.ready,
            detail=pool.readiness.error.partition(": ")[2],
        )
    for outlier in status.outliers:
        yield Problem(
            "ejected",
            "warning" if outlier.ejected else "healthy",
            str(outlier),
            queues.get((outlier.node, outlier.pool), ()),
            outlier.name,
            outlier.node,
            outlier.failures,
        )
