"""The status and health of a cluster, for callers that have only its store. Nothing is written."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.control.discovery import living
from callboard.control.stalls import ask_nodes, read_stalls
from callboard.core.leader.stored_holds import read_unroutable
from callboard.core.monitoring.health import QueueHealth, failed_problems, stats_of, wait_problems
from callboard.core.monitoring.problems import health_of
from callboard.core.monitoring.waiting import earliest
from callboard.core.monitoring.waits import count_waiting
from callboard.core.records import JobState
from callboard.core.scheduling.opening_hours import openings
from callboard.reads.problems import with_problems
from callboard.reads.status import RUNNING_MAX, status_of, with_backlogs, with_warnings

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.cluster.envelope import ClusterKeys
    from callboard.core.monitoring.health import Thresholds
    from callboard.core.ports import JobStore
    from callboard.reads.status import Status


def read_status(store: JobStore, keys: ClusterKeys | None = None, queues: Sequence[str] | None = None) -> Status:
    """Return a status with its problems, but without the summary and its totals. Raises StoreUnavailable.

    Args:
        store: The cluster's store.
        keys: The keys that nodes sign their statuses with. Defaults to those of the environment.
        queues: The queues whose stalls are confirmed and reported, or None for all.
    """
    sessions, counts, fence = living(store), store.job_counts(), store.fence()
    running = store.jobs(JobState.RUNNING, None, RUNNING_MAX) if any(one.running for one in counts) else ()
    reports = ask_nodes(store, keys, sessions, (fence, running))
    status = status_of(
        "",
        fence,
        sessions,
        counts,
        running,
        {boot_id: report.status for boot_id, report in reports.items() if report.status is not None},
        read_unroutable(store),
        count_waiting(store, counts),
        hours=openings(store),
        stalls=read_stalls(store, queues, keys=keys, sessions=sessions, counts=counts, running=running),
    )
    return with_problems(with_backlogs(with_warnings(status, store), store, counts, None, running), store)


def read_queue_health(store: JobStore, queues: Sequence[str] | None, thresholds: Thresholds) -> QueueHealth:
    """Return the health of these queues, or of all, by the caller's thresholds. Raises StoreUnavailable."""
    status = read_status(store, queues=queues)
    stats = status.jobs if queues is None else stats_of(store.job_counts(queues))
    since_ms = earliest(one.waits.due_since_ms for one in status.queues if queues is None or one.queue in queues)
    waited_s = 0.0 if since_ms is None else max(0, store.store_now_ms() - since_ms) / 1000
    own = tuple(sorted(queues or ()))
    problems = (
        *(one for one in status.problems if one.kind != "failed" and one.concerns(queues)),
        *failed_problems(stats, thresholds, own),
        *wait_problems(waited_s, thresholds, own),
    )
    return QueueHealth(health_of(problems), stats, status.warnings, waited_s, status.stalls, problems)
