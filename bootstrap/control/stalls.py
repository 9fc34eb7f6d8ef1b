"""The check for stalled queues, which every tool that reports health calls."""

from __future__ import annotations

import time
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakKeyDictionary

from callboard.backends.clock import SystemClock
from callboard.backends.thread_pools import ThreadPoolExecutor
from callboard.config.environment_keys import CLUSTER_KEY, secret_of_environment
from callboard.control.discovery import ASKED_AT_ONCE, is_near, living
from callboard.control.socket_client import ask
from callboard.core.cluster.envelope import ClusterKeys
from callboard.core.cluster.leases import MEMBER, lease_of
from callboard.core.cluster.node_status import read_statuses
from callboard.core.errors import QueueError
from callboard.core.kv.values import ByIds
from callboard.core.messages import AskStatus, NodeStatus
from callboard.core.monitoring.stall_reads import read_facts
from callboard.core.monitoring.stalls import NodeReport, by_queue, is_overdue, stalls

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.monitoring.stalls import DueJob, Stall
    from callboard.core.ports import JobStore
    from callboard.core.records import FenceView, JobRecord, QueueCounts, SessionView

CONFIRM_S: Final = 2.0
"""For how long a stall must be seen. Nothing stored says when a queue was resumed, or a limit or a slot got free."""
_FIRST_PAUSE_S: Final = 0.25
"""The pause before the second look, by which a healthy cluster has mostly started the job."""
_REMEMBER_S: Final = 60.0
_ANSWER_S: Final = 1.0


class _Look(NamedTuple):
    """The jobs that seemed stalled at a check, each with the time at which it first did."""

    at_s: float
    first_seen_s: dict[DueJob, float]


_last_looks: WeakKeyDictionary[JobStore, _Look] = WeakKeyDictionary()
"""With these, a process that checks again and again waits only once for the confirmation."""


def read_stalls(
    store: JobStore,
    queues: Collection[str] | None = None,
    *,
    keys: ClusterKeys | None = None,
    sessions: Sequence[SessionView] | None = None,
    counts: Sequence[QueueCounts] | None = None,
    running: Sequence[JobRecord] | None = None,
) -> tuple[Stall, ...]:
    """Return the stalled queues. If one seems to be, this takes `CONFIRM_S` to make sure. Raises StoreUnavailable.

    Args:
        store: The cluster's store.
        queues: The queues to judge, or None for all.
        keys: The keys that nodes sign their statuses with. Defaults to those of the environment.
        sessions: The live nodes, if the caller has just read them.
        counts: Likewise, the counts of all queues.
        running: Likewise, the jobs that the store counts as running.
    """
    last = _last_looks.get(store)
    first_seen_s = last.first_seen_s if last and time.monotonic() - last.at_s < _REMEMBER_S else {}
    suspects: Collection[DueJob] | None = None
    while True:
        began_s = time.monotonic()
        views = living(store) if sessions is None else sessions
        found = stalls(read_facts(store, views, partial(ask_nodes, store, keys, views), counts, running))
        first_seen_s = {job: first_seen_s.get(job, began_s) for job in found}
        _last_looks[store] = _Look(time.monotonic(), first_seen_s)

        is_first_look = suspects is None
        suspects = [job for job in suspects or found if job in found and (queues is None or job.queue in queues)]
        left_s = {job: first_seen_s[job] + CONFIRM_S - began_s for job in suspects}
        confirmed = by_queue(found[job] for job in suspects if left_s[job] <= 0)
        if len(confirmed) == len({job.queue for job in suspects}):
            return confirmed
        pause_s = max(0.0, began_s + max(left_s.values()) - time.monotonic())
        time.sleep(min(pause_s, _FIRST_PAUSE_S) if is_first_look else pause_s)
        sessions = counts = running = None


def ask_nodes(
    store: JobStore,
    keys: ClusterKeys | None,
    views: Sequence[SessionView],
    newer: tuple[FenceView, Sequence[JobRecord]] | None = None,
) -> dict[str, NodeReport]:
    """Return each node's stored status or, if that is missing or old, its answer by socket. Nothing is written.

    `newer` has the store's fence and running jobs, by which stored statuses are then updated.
    """
    stored = read_statuses(store, views, ClusterKeys.of(secret_of_environment(CLUSTER_KEY)) if keys is None else keys)
    reports = {
        boot_id: NodeReport(
            None if is_overdue(one.written_ms, one.now_ms) else one.current(*newer) if newer else one.status,
            one.written_ms,
        )
        for boot_id, one in stored.items()
    }
    near = [view for view in views if is_near(view) and not ((one := stored.get(view.info.boot_id)) and one.is_fresh)]
    with ThreadPoolExecutor(ASKED_AT_ONCE, "callboard-ask") as pool:
        for view, answer in zip(near, pool.map(_status_of, near), strict=True):
            if answer is not None:
                reports[view.info.boot_id] = NodeReport(answer)
            elif view.info.boot_id not in reports:
                reports[view.info.boot_id] = NodeReport(None, _renewed_ms(store, view.info.boot_id))
    return reports


def _renewed_ms(store: JobStore, boot_id: str) -> int:
    """Return when a node of this machine last renewed its membership, or 0. On SQLite, nodes store no status."""
    found = store.read_entries([ByIds(MEMBER, [boot_id])])
    for entry in found.entries[0]:
        if (lease := lease_of(entry)) is not None:
            now_ms = SystemClock().boot_s() * 1000 if lease.machine else found.now_ms  # on the lease's clock
            return found.now_ms - round(now_ms - entry.position + lease.ttl_s * 1000)
    return 0


def _status_of(view: SessionView) -> NodeStatus | None:
    try:
        answer = ask(view.info.socket, AskStatus(), _ANSWER_S)
    except QueueError:  # its silence is the answer
        return None
    return answer if isinstance(answer, NodeStatus) and answer.boot_id == view.info.boot_id else None
