"""Stalled queues: a due job may run, a slot that serves it is idle, and yet it does not start.

That verdict needs no cause. A known one only explains it. `stall_reads.py` reads the facts.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.core.text.printable import count, elapsed, first_names, printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.messages import NodeStatus
    from callboard.core.records import JobRecord, PoolView, SessionView

STALL_S: Final = 30.0
"""The time without a start after which a queue is stalled. A failover takes a third of it, by default."""
_NAMES_MAX: Final = 3
_LISTED_MAX: Final = 1_000
"""The number of running jobs that a node's status lists at most."""


@dataclass(frozen=True, slots=True)
class Stall:
    """A queue whose due jobs do not start, though they may and slots are idle.

    Attributes:
        seconds: For how long that has been so.
        cause: The known or likely cause, and what to do.
    """

    queue: str
    seconds: int
    cause: str

    def __str__(self) -> str:
        stalled_for = elapsed(self.seconds * 1000)
        return printable(f"queue {self.queue} is stalled: due jobs have not started for {stalled_for}; {self.cause}")


class DueJob(NamedTuple):
    """A job that is due, and that no pause, limit or opening hours hold back.

    Attributes:
        id: Anything that differs once the job has moved on.
        needs: Its next step: the `leader` makes it ready, it gets a `slot`, or its `node` starts it.
    """

    queue: str
    id: str
    since_ms: int
    needs: Literal["leader", "slot", "node"]
    node: str = ""


class NodeReport(NamedTuple):
    """What a node has said of itself.

    Attributes:
        status: None if it has fallen silent.
        heard_ms: When a silent node was last heard; 0 if that is unknown.
    """

    status: NodeStatus | None
    heard_ms: int = 0


class IdlePool(NamedTuple):
    """A pool with a slot that runs no job, or of which that must be assumed.

    Attributes:
        since_ms: The earliest time from which it could have started a job.
        trouble: What is known to be wrong with its node, if anything.
    """

    node: str
    queues: frozenset[str]
    since_ms: int
    trouble: str = ""


class Facts(NamedTuple):
    """The facts by which queues are judged, on the store's clock.

    Attributes:
        active_ms: When a job of each queue last started or ended.
    """

    now_ms: int
    due: Sequence[DueJob] = ()
    idle: Sequence[IdlePool] = ()
    active_ms: Mapping[str, int] = {}
    has_leader: bool = True


def is_overdue(since_ms: int, now_ms: int) -> bool:
    """Return whether a wait is long enough for a stall."""
    return now_ms - since_ms >= STALL_S * 1000


def waits_for_turn(job: JobRecord, reports: Iterable[NodeReport]) -> bool:
    """Return whether an unstarted job was lost in a crash, and its node has chosen to let such jobs take turns."""
    statuses = (report.status for report in reports if report.status is not None)
    return job.losses > 0 and any(status.node == job.node and job.queue in status.turns for status in statuses)


def stalls(facts: Facts) -> dict[DueJob, Stall]:
    """Return a stall for each job that should long have started."""
    found: dict[DueJob, Stall] = {}
    for job in facts.due:
        pools = [pool for pool in facts.idle if job.queue in pool.queues]
        if not pools:
            continue
        since_ms = max(job.since_ms, min(_idle_since_ms(pool, job, facts) for pool in pools))
        if is_overdue(since_ms, facts.now_ms):
            found[job] = Stall(job.queue, (facts.now_ms - since_ms) // 1000, _cause(job, pools, facts))
    return found


def by_queue(found: Iterable[Stall]) -> tuple[Stall, ...]:
    """Return each queue's longest stall, sorted by queue."""
    longest = {one.queue: one for one in sorted(found, key=lambda one: one.seconds)}
    return tuple(longest[queue] for queue in sorted(longest))


def _idle_since_ms(pool: IdlePool, job: DueJob, facts: Facts) -> int:
    """Return since when a pool could have started a job.

    Other jobs excuse only a wait for a slot. Pushes can reach nodes without a leader, while all delayed jobs stay.
    """
    if job.needs != "slot":
        return pool.since_ms
    return max(pool.since_ms, *(facts.active_ms.get(queue, 0) for queue in pool.queues))


def _cause(job: DueJob, pools: Sequence[IdlePool], facts: Facts) -> str:
    troubles = [pool.trouble for pool in pools if pool.trouble]
    if troubles and len(troubles) == len(pools):
        others = f" ({count(len(troubles), 'node')} are in trouble)" if len(troubles) > 1 else ""
        return troubles[0] + others
    if job.needs == "node" and facts.has_leader:
        return (
            f"node {job.node} holds one while slots are idle: `callboard events` may say why, and stopping that node "
            "hands it back"
        )
    nodes = first_names(sorted({pool.node for pool in pools}), _NAMES_MAX)
    leader = "" if facts.has_leader else ", but no node leads"
    return (
        f"slots are idle on {nodes}{leader}. The store may be locked, read-only or full, or refuse the cluster "
        "backend: `callboard events --level warning` says which"
    )


def idle_pool(view: SessionView, pool: PoolView, report: NodeReport | None, unstarted: int) -> IdlePool | None:
    """Return a pool if it has an idle slot. `unstarted` counts the jobs that it holds and has not started.

    A node's own word comes first: a store that takes no writes shows jobs as running long after their end.
    """
    node, name = view.info.node, pool.report.name
    slots, busy = min(pool.report.slots, pool.report.capacity), pool.held - unstarted
    since_ms, trouble = view.info.started_ms, ""
    if report is not None and report.status is None:
        if busy >= slots:  # slots that the store shows as idle were so before the silence
            busy, since_ms = 0, max(since_ms, report.heard_ms)
        trouble = f"node {node} does not report: it hangs or is gone, or the store is locked, read-only or full"
    elif report is not None and report.status is not None:
        if len(report.status.running) < _LISTED_MAX:
            busy = sum(job[2] == name for job in report.status.running)
        if (readiness := report.status.unready.get(name)) is not None and readiness.error:
            slots, trouble = pool.report.slots, f"on node {node}, {readiness.describe(name, details=False)}"
        elif readiness is not None:
            slots = readiness.ready
    if view.draining or busy >= slots:
        return None
    if view.isolating and not trouble:
        trouble = f"node {node} runs a job alone, as two nodes died under it"
    return IdlePool(node, frozenset(share.queue for share in pool.report.queues), since_ms, trouble)
