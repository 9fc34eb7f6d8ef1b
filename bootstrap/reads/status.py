"""The cluster status behind `Client.status()` and `callboard status`."""

from __future__ import annotations

from collections import Counter
from dataclasses import asdict, dataclass, field, replace
from typing import TYPE_CHECKING, Any

from callboard.core.definitions.signature_compat import A_FUNCTION, in_words
from callboard.core.execution.readiness import UnreadyPool
from callboard.core.leader.stored_outliers import Outlier, read_outliers
from callboard.core.leader.unroutable import missing, serves, takes
from callboard.core.monitoring.attention import Stuck, held_up, stuck
from callboard.core.monitoring.health import stats_of, unserved
from callboard.core.monitoring.overview import BEHIND_MS, Situation, Total, summary
from callboard.core.monitoring.stall_reads import read_active_queues
from callboard.core.monitoring.store_health import StoreWarning, read_health
from callboard.core.monitoring.waiting import TIMED_MAX, Stopped, Waits, earliest, is_cut
from callboard.core.monitoring.waits import count_timed, read_unstarted
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import WaitingCount
from callboard.core.scheduling.opening_hours import Opening, excused_of
from callboard.reads.approvals import count_approvals
from callboard.reads.backlogs import Backlog, read_backlogs

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.cluster.node_usage import NodeUsage
    from callboard.core.messages import NodeStatus
    from callboard.core.monitoring.health import QueueStats
    from callboard.core.monitoring.minutes import History
    from callboard.core.monitoring.problems import Problem
    from callboard.core.monitoring.problems import Status as Health
    from callboard.core.monitoring.stalls import Stall
    from callboard.core.ports import JobStore
    from callboard.core.records import (
        FenceView,
        JobRecord,
        QueueCounts,
        SessionView,
        SpanCount,
        UnroutableGroup,
        UnroutableJobs,
    )

RUNNING_MAX = 1_000
"""The maximum number of running jobs listed in a Status."""


@dataclass(frozen=True, slots=True)
class PoolStatus:
    """One worker pool of a node.

    Attributes:
        queues: The queues it serves, with their weights.
        slots: Its concurrency: the number of jobs it can run at once.
        held: The number of unfinished jobs assigned to it, running or about to.
    """

    name: str
    queues: dict[str, int]
    slots: int
    held: int


@dataclass(frozen=True, slots=True)
class NodeView:
    """One live node.

    Attributes:
        leader: True if it is the leader, which assigns jobs.
        reachable: True if it answered, so that restarts and running times are known.
        draining: True if it gets no new jobs.
        isolating: True if it runs a job alone because two nodes died running it. Others may join after 30 seconds.
        restarts: The restart count of each of its actors.
        scraped: True if its metrics are scraped. While it leads, they include the cluster's.
        busy: The number of slots that run a job, without the jobs that wait on the node. None if it did not answer.
        usage: Its `cpu_percent` (100 is one core), `cores` and `memory_bytes`, with its worker processes. None if it
            did not answer, has just started, or runs on macOS or Windows.
        mailboxes: The number of messages that wait for each of its actors. None if it did not answer.
    """

    node: str
    host: str
    pid: int
    version: str
    leader: bool
    reachable: bool
    draining: bool
    isolating: bool
    session: int
    started_ms: int
    socket: str
    pools: tuple[PoolStatus, ...]
    restarts: dict[str, int]
    scraped: bool = False
    busy: int | None = None
    usage: NodeUsage | None = None
    mailboxes: dict[str, int] | None = None

    @property
    def slots(self) -> int:
        """The total slots of all pools."""
        return sum(pool.slots for pool in self.pools)


@dataclass(frozen=True, slots=True)
class RunningView:
    """A running job. `pid` and `seconds` are None if its node did not answer.

    On another machine, `pid` is known from the node's next heartbeat on.

    Attributes:
        fraction: The progress that the job last reported, from 0.0 to 1.0.
        message: The message of that report.
    """

    id: str
    name: str
    queue: str
    node: str
    pid: int | None
    seconds: float | None
    fraction: float | None = None
    message: str = ""


@dataclass(frozen=True, slots=True)
class QueueView:
    """One queue's job counts by state, and its settings.

    Attributes:
        delayed: All jobs that can't start yet, including `waiting` and `in_line`.
        assigned: Jobs assigned to a node but not started.
        slots: The slots of the live nodes that serve it. A pool shares its slots among its queues.
        waiting: Jobs that wait for other jobs, such as workflow steps.
        in_line: Jobs that wait for a concurrency limit, a rate limit or their tenant's turn, even if not yet due.
        in_line_later: Those of `in_line` that are scheduled, asleep or between attempts. Their state is delayed.
        empty_in_s: Estimated seconds to clear the jobs that wait for a slot or a limit, at the last minutes'
            throughput. None if unknown, or if none wait.
        ordered: Slot overrides set by `scale`, by node name, with "*" for all other nodes. They last until removed.
        hours: Its opening hours and whether it is closed, or None if it has none.
        waits: The number of jobs that wait for a slot, a limit, a worker process on a node, or other steps, and
            since when.
        stopped: Keys that its jobs wait for and that admit no jobs.
        grows: The backlog's recent growth in jobs per minute. 0 if it did not grow, or if unknown.
        idle_slots: Those of `slots` that run no job, on nodes that are not draining.
        stalled: Its due jobs do not start, though they may; see `Status.stalls`.
        blocked: None of its jobs starts until an operator acts, as in a paused queue with jobs.
    """

    queue: str
    delayed: int
    ready: int
    assigned: int
    running: int
    failed: int
    completed: int
    cancelled: int
    paused: bool
    slots: int
    max_depth: int | None = None
    ordered: dict[str, int] = field(default_factory=dict)
    empty_in_s: float | None = None
    waiting: int = 0
    in_line: int = 0
    hours: Opening | None = None
    waits: Waits = field(default_factory=Waits)
    stopped: tuple[Stopped, ...] = ()
    grows: int = 0
    idle_slots: int = 0
    stalled: bool = False
    blocked: bool = False
    in_line_later: int = 0

    @property
    def closed(self) -> bool:
        """True outside the queue's opening hours."""
        return self.hours is not None and self.hours.closed

    @property
    def timed(self) -> int:
        """The number of delayed jobs that wait only for their due time."""
        return max(0, self.delayed - self.waits.step.jobs - self.waits.unadmitted)

    @property
    def apart(self) -> tuple[str, ...]:
        """Descriptions of the jobs that are not ready, and wait for other steps, slots or limits."""
        runnable = replace(self.waits.slot, jobs=self.waits.runnable)
        kinds = (self.waits.step, "other steps"), (runnable, "a slot"), (self.waits.limit, self.waits.limits)
        return tuple(
            f"{wait.jobs:,}{' or more' if wait.at_least else ''} wait{'s' if wait.jobs == 1 else ''} for {what}"
            for wait, what in kinds
            if wait.jobs
        )

    @property
    def slots_verdict(self) -> str:
        """A clause that says whether more slots would shorten the waits. Empty if it has none."""
        if (
            self.ready or self.waits.runnable
        ) and 0 < 2 * self.idle_slots < self.slots:  # in a backlog, some are always between two jobs
            return "most slots are busy"
        if self.idle_slots:
            return f"{self.idle_slots:,} {'slot is' if self.idle_slots == 1 else 'slots are'} idle, so more won't help"
        return "no slot is idle" if self.slots and not self.blocked else ""

    @property
    def busy(self) -> str:
        """Slot usage, such as `3 of 4`. A pool that was scaled down keeps its slots until their jobs end."""
        running = self.running if self.slots else 0
        return f"{running:,} of {max(running, self.slots):,}"


@dataclass(frozen=True, slots=True)
class UnknownView:
    """Unroutable jobs of one name: a node was assigned them and could not run them.

    Attributes:
        name: The jobs' name.
        jobs: The number waiting, counted up to 1,000.
        nodes: Live nodes that define them, can decrypt them and serve their queue.
        missing: The reason if `nodes` is empty: `unknown_job` (no node defines them), `no_key` (none has their payload
            key), `not_sealed` (all accept only encrypted jobs) or, if no function fits their arguments, a phrase such
            as `a function that takes argument language`.
    """

    name: str
    queue: str
    jobs: int
    nodes: tuple[str, ...]
    missing: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """A snapshot of a cluster, as returned by `Client.status`.

    Attributes:
        store: The store's address, without its password.
        leader: The leader's name, or None between two terms.
        epoch: The store's number for the leader's term. It only grows.
        health: "healthy", "warning" or "critical": that of the worst of `problems`.
        slots: The total slots of all live nodes.
        paused: The names of paused queues.
        jobs: Job counts of all queues together.
        nodes: The live nodes, sorted by name.
        queues: The queues, sorted by name.
        running: Up to 1,000 running jobs.
        unknown: Jobs that wait for a node that defines and can decrypt them, or for capacity on it.
        unserved: The number of waiting jobs in each queue that no live node serves, unless closed or just opened.
        trouble: A diagnosis if no node can lead because another store uses the cluster backend, else empty.
        warnings: Problems of the store, each with `kind` and `text`. They make the health at least "warning".
        summary: One sentence for people, such as "7 jobs have failed, and pictures is behind."
        sleeping: The jobs that sleep, or wait for an event or a child. From 10,000 delayed jobs on, a lower bound.
        approvals: The open approvals, of up to 1,000 jobs.
        unready: The pools whose worker processes fail to start or are slow to, each with `node`, `pool`, `readiness`
            and `needs_attention`, which makes the health at least "warning".
        outliers: The pools that get only trial jobs, each with `node`, `pool`, `ejected` and `reason`. An ejected one
            makes the health at least "warning".
        stalls: The queues whose due jobs have not started for 30 seconds, though they may and slots are idle. Each has
            `queue`, `seconds` and `cause`.
        problems: All that needs attention, including the above. Each has `kind`, `status` and `message`.
    """

    store: str
    leader: str | None
    epoch: int
    health: Health
    slots: int
    paused: tuple[str, ...]
    jobs: QueueStats
    nodes: tuple[NodeView, ...]
    queues: tuple[QueueView, ...]
    running: tuple[RunningView, ...]
    unknown: tuple[UnknownView, ...] = ()
    unserved: dict[str, int] = field(default_factory=dict)
    trouble: str = ""
    warnings: tuple[StoreWarning, ...] = ()
    summary: str = ""
    sleeping: Total = field(default_factory=Total)
    approvals: Total = field(default_factory=Total)
    outliers: tuple[Outlier, ...] = ()
    unready: tuple[UnreadyPool, ...] = ()
    stalls: tuple[Stall, ...] = ()
    problems: tuple[Problem, ...] = ()

    @property
    def busy_slots(self) -> int:
        """The jobs that run on live nodes. A pool that was scaled down keeps its slots until their jobs end."""
        most = max(self.slots, sum(node.busy or 0 for node in self.nodes))
        return min(most, sum(queue.running for queue in self.queues))

    def to_dict(self) -> dict[str, Any]:
        """Return the status as plain data, for JSON."""
        return asdict(self)


def status_of(  # noqa: PLR0913 - one for each read
    store: str,
    fence: FenceView,
    sessions: Sequence[SessionView],
    counts: Sequence[QueueCounts],
    running: Sequence[JobRecord],
    replies: Mapping[str, NodeStatus],
    unroutable: UnroutableJobs,
    waiting: Sequence[WaitingCount] = (),
    *,
    hours: Mapping[str, Opening] | None = None,
    stalls: Sequence[Stall] = (),
) -> Status:
    """Combine the store's data with the nodes' replies (`replies`, by boot id). `with_problems` judges them."""
    nodes = tuple(
        _node(view, fence, replies.get(view.info.boot_id)) for view in sorted(sessions, key=lambda view: view.info.node)
    )
    stats = stats_of(counts)
    prefetched = _prefetched(running, replies)
    by_queue = {count.queue: count for count in counts}
    served = {queue for node in nodes for pool in node.pools for queue in pool.queues}
    hours = hours or {}
    excused = excused_of(hours)
    unserved_jobs = unserved(counts, served | excused, waiting)
    waiting_in = {one.queue: one for one in waiting}
    unknown = tuple(_unknown(group, unroutable, sessions) for group in unroutable.groups)
    leader = next((node.node for node in nodes if node.leader), None)
    unready, idle_slots = _unready(replies, counts), _idle_slots(nodes, replies)
    return Status(
        store=store,
        leader=leader,
        epoch=fence.epoch,
        health="healthy",
        slots=sum(node.slots for node in nodes),
        paused=tuple(sorted(count.queue for count in counts if count.paused)),
        jobs=stats,
        nodes=nodes,
        queues=tuple(
            _with_waiting(
                _queue(name, by_queue.get(name), nodes, prefetched, replies),
                waiting_in.get(name),
                hours.get(name),
                idle_slots[name],
            )
            for name in sorted({*by_queue, *served, *hours})
        ),
        running=_running([row for row in running if row.id not in prefetched], replies),
        unserved=unserved_jobs,
        unknown=unknown,
        unready=unready,
        stalls=tuple(stalls),
    )


def _unready(replies: Mapping[str, NodeStatus], counts: Sequence[QueueCounts]) -> tuple[UnreadyPool, ...]:
    waiting = {count.queue for count in counts if count.ready and not count.paused}
    found: list[UnreadyPool] = []
    for status in sorted(replies.values(), key=lambda status: status.node):
        for pool in status.pools:
            if (readiness := status.unready.get(pool.name)) is not None:
                is_missed = not readiness.ready and any(share.queue in waiting for share in pool.queues)
                found.append(UnreadyPool(status.node, pool.name, readiness, bool(readiness.error) or is_missed))
    return tuple(found)


def _prefetched(rows: Sequence[JobRecord], replies: Mapping[str, NodeStatus]) -> dict[str, str]:
    """Return the queue, by job id, of jobs that the store counts as running but their nodes have not started."""
    begun = {job[0] for status in replies.values() for job in status.running}
    fully_listed = {status.node for status in replies.values() if len(status.running) < RUNNING_MAX}
    return {
        row.id: row.queue
        for row in rows
        if row.id not in begun and (row.node in fully_listed or row.started_ms is None)
    }


def _unknown(group: UnroutableGroup, unroutable: UnroutableJobs, sessions: Sequence[SessionView]) -> UnknownView:
    serving = [view for view in sessions if serves(view, group.queue)]
    nodes = sorted(view.info.node for view in serving if takes(unroutable, view.session, group))
    reason = "" if nodes else missing(unroutable, serving, group)
    return UnknownView(
        group.name,
        group.queue,
        group.jobs,
        tuple(nodes),
        f"{A_FUNCTION}{in_words(group.need)}" if reason == "unfit" else reason,
    )


def _node(view: SessionView, fence: FenceView, replies: NodeStatus | None) -> NodeView:
    info = view.info
    return NodeView(
        node=info.node,
        host=info.host,
        pid=info.pid,
        version=info.version,
        leader=info.boot_id == fence.owner and (replies is None or replies.leading),
        reachable=replies is not None,
        draining=view.draining,
        isolating=view.isolating and view.held == 1,
        session=view.session,
        started_ms=info.started_ms,
        socket=info.socket,
        pools=tuple(
            PoolStatus(
                pool.report.name,
                {share.queue: share.weight for share in pool.report.queues},
                pool.report.slots,
                pool.held,
            )
            for pool in sorted(view.pools, key=lambda pool: pool.report.name)
        ),
        restarts={} if replies is None else dict(sorted(replies.actors.items())),
        scraped=replies is not None and replies.scraped,
        busy=None if replies is None else _busy(view, replies),
        usage=None if replies is None else replies.usage,
        mailboxes=None if replies is None else replies.mailboxes,
    )


def _busy(view: SessionView, status: NodeStatus) -> int:
    """Count the jobs that a node runs. Beyond the length of its list, those that it holds in its slots must do."""
    if len(status.running) < RUNNING_MAX:
        return len(status.running)
    return max(RUNNING_MAX, sum(min(pool.held, pool.report.slots) for pool in view.pools))


def with_warnings(status: Status, store: JobStore) -> Status:
    """Return the status with the store's warnings and the leader's outliers. Raises StoreUnavailable."""
    warnings = tuple(read_health(store).warnings())
    outliers = read_outliers(store, status.epoch, (node.session for node in status.nodes))
    return replace(status, warnings=warnings, outliers=outliers)


def with_backlogs(
    status: Status,
    store: JobStore,
    counts: Sequence[QueueCounts],
    history: History | None,
    running: Sequence[JobRecord] = (),
) -> Status:
    """Return the status with each queue's backlog, trend and slots. Raises StoreUnavailable.

    `running` has the jobs that the store counts as running.
    """
    now_ms = store.store_now_ms()
    counted = [WaitingCount(one.queue, one.waiting, one.in_line) for one in status.queues if one.waiting or one.in_line]
    hours = {one.queue: one.hours for one in status.queues if one.hours}
    begun = {job.id for job in status.running}  # a node knows of a start before the store does
    unstarted = read_unstarted(store, counts, (row for row in running if row.id not in begun))
    backlogs, desired = read_backlogs(store, counts, counted, hours, history, unstarted), store.desired()

    def with_backlog(queue: QueueView) -> QueueView:
        one = backlogs.get(queue.queue) or Backlog(Waits())
        is_stalled = any(stall.queue == queue.queue for stall in status.stalls)
        return replace(
            queue,
            waits=one.waits,
            stopped=one.stopped,
            grows=one.grows,
            empty_in_s=None if is_stalled else one.empty_in_s,
            waiting=max(queue.waiting, one.waits.step.jobs),
            in_line=max(queue.in_line, one.waits.unadmitted),
            stalled=is_stalled,
            ordered={order.node: order.slots for order in desired if order.queue == queue.queue},
        )

    return _with_blocked(replace(status, queues=tuple(map(with_backlog, status.queues))), store, running, now_ms)


def _with_in_line_later(queues: Sequence[QueueView], counted: Sequence[SpanCount] | None) -> tuple[QueueView, ...]:
    """Return the queues with `in_line_later`. Where too many jobs wait to be counted, it follows from the backlog."""
    if counted is None or is_cut(one.in_line for one in queues):
        return tuple(replace(one, in_line_later=one.in_line - one.waits.unadmitted) for one in queues)
    later = {one.queue: one.jobs for one in counted}
    return tuple(replace(one, in_line_later=min(one.in_line, later.get(one.queue, 0))) for one in queues)


def with_summary(status: Status, store: JobStore) -> Status:
    """Return the result of `with_problems` with its summary, sleepers and approvals. Raises StoreUnavailable."""
    queues, now_ms = status.queues, store.store_now_ms()
    at_least = sum(one.timed for one in queues) >= WAITING_MAX
    is_any_delayed = any(one.delayed for one in queues)
    # Where a lower bound will do, fewer jobs are read.
    plain, keyed = count_timed(store, TIMED_MAX if at_least else WAITING_MAX) if is_any_delayed else ((), ())
    status = replace(
        status,
        queues=_with_in_line_later(queues, None if at_least else keyed),
        approvals=count_approvals(store),
        sleeping=Total(sum(one.slept for one in (*plain, *keyed)), at_least),
    )
    blocked = blocked_queues(status)
    others = [one for one in stuck_of(status) if one.kind != "step" and one.queue not in blocked]
    return replace(
        status,
        summary=summary(
            Situation(
                len(status.nodes),
                status.leader is not None,
                len(status.queues),
                sum(one.waits.jobs for one in status.queues),
                status.jobs.failed_jobs,
                [one.name for one in status.problems if one.kind == "failing"],
                sorted(blocked),
                [one.queue for one in queues_behind(status, now_ms)],
                status.approvals,
                long_waits=long_step_since_ms(status, now_ms) is not None,
                store_warnings=sum(one.kind not in {"refused", "held_key"} for one in status.warnings),
                held_keys=sum(one.value for one in status.warnings if one.kind == "held_key"),
                unready=len({one.node for one in status.unready if one.needs_attention}),
                ejected=len({one.node for one in status.outliers if one.ejected}),
                refused=sum(one.value for one in status.warnings if one.kind == "refused"),
                stalled=[one.queue for one in status.stalls],
                stuck=Total(sum(one.jobs or 1 for one in others), at_least=not all(one.jobs for one in others)),
                cron=sum(one.count for one in status.problems if one.kind in {"cron_failed", "cron_skipped"}),
            )
        ),
    )


def _with_blocked(status: Status, store: JobStore, running: Sequence[JobRecord], now_ms: int) -> Status:
    """Mark the queues in which no job starts. A stopped key blocks a queue only while no other job goes through it."""
    problems = [one for one in stuck_of(status) if one.kind != "step" and not one.name]
    blocked = {one.queue for one in problems if not one.about}
    quiet = {one.queue for one in status.queues if not (one.ready or one.assigned or one.running)}
    if by_key := {one.queue for one in problems if one.about} & quiet:
        blocked |= by_key - read_active_queues(store, running, now_ms)
    if not blocked:
        return status
    return replace(status, queues=tuple(replace(one, blocked=one.queue in blocked) for one in status.queues))


def stuck_of(status: Status) -> list[Stuck]:
    """Return the problems that need an operator."""
    unknown = [Stuck(row.missing, row.queue, row.jobs, row.name) for row in status.unknown if row.missing]
    unreadable_hours = [
        Stuck("hours", one.queue, one.ready + one.delayed)
        for one in status.queues
        if one.hours and one.hours.unreadable
    ]
    held = [found for one in status.queues for found in held_up(one.queue, one.waits, one.stopped)]
    paused = {one.queue: one.ready + one.delayed for one in status.queues if one.paused}
    return stuck(paused, status.unserved, [*unknown, *unreadable_hours, *held, *_without_slots(status)])


def _without_slots(status: Status) -> Iterator[Stuck]:
    """Yield the queues whose due jobs have nodes, but only drained ones or ones with 0 slots for them."""
    pools = [(node, pool) for node in status.nodes for pool in node.pools]
    served = {queue for _, pool in pools for queue in pool.queues}
    with_slots = {queue for _, pool in pools if pool.slots for queue in pool.queues}
    usable = {queue for node, pool in pools if pool.slots and not node.draining for queue in pool.queues}
    for one in status.queues:
        jobs = one.waits.due - one.waits.node.jobs
        if jobs > 0 and one.queue in served and not (one.queue in usable or one.paused or one.closed):
            yield Stuck("drained" if one.queue in with_slots else "no_slots", one.queue, jobs)


def blocked_queues(status: Status) -> dict[str, Stuck]:
    """Return the reason for which each blocked queue needs an operator."""
    blocked = {one.queue for one in status.queues if one.blocked}
    reasons = (one for one in reversed(stuck_of(status)) if one.kind != "step" and not one.name)
    return {one.queue: one for one in reasons if one.queue in blocked}


def queues_behind(status: Status, now_ms: int) -> list[QueueView]:
    """Return the queues whose jobs wait too long, unless they are stalled or closed, or wait for an operator."""
    return [
        one
        for one in status.queues
        if one.waits.due
        and not (one.blocked or one.stalled)
        and all(key.until_ms is not None for key in one.stopped)
        and not (one.hours and one.hours.excused)
        and (one.stopped or now_ms - (one.waits.due_since_ms or now_ms) > BEHIND_MS)
    ]


def long_step_since_ms(status: Status, now_ms: int) -> int | None:
    """Return since when the oldest job has waited for other steps; None if that is not long."""
    since_ms = earliest(one.waits.step.since_ms for one in status.queues)
    return since_ms if since_ms is not None and now_ms - since_ms > BEHIND_MS else None


def _with_waiting(queue: QueueView, count: WaitingCount | None, hours: Opening | None, idle_slots: int) -> QueueView:
    return replace(
        queue,
        waiting=count.others if count else 0,
        in_line=count.lines if count else 0,
        hours=hours,
        idle_slots=idle_slots,
    )


def _queue(
    name: str,
    counts: QueueCounts | None,
    nodes: Sequence[NodeView],
    prefetched: Mapping[str, str],
    replies: Mapping[str, NodeStatus],
) -> QueueView:
    """Build a queue's view. Jobs in `prefetched` still wait on their nodes, and count as assigned.

    So do jobs beyond the slots, unless nodes report them as running: a scaled-down pool lets its jobs finish.
    """
    slots = sum(pool.slots for node in nodes for pool in node.pools if name in pool.queues)
    if counts is None:
        return QueueView(name, 0, 0, 0, 0, 0, 0, 0, paused=False, slots=slots)
    running = max(
        counts.running - sum(queue == name for queue in prefetched.values()),
        min(counts.running, _in_own_pools(name, replies)),
    )
    if running > slots > 0:
        running = min(running, max(slots, sum(job[2] == name for status in replies.values() for job in status.running)))
    return QueueView(
        counts.queue,
        counts.delayed,
        counts.ready,
        counts.assigned + counts.running - running,
        running,
        counts.failed,
        counts.completed,
        counts.cancelled,
        counts.paused,
        slots,
        counts.max_depth,
    )


def _idle_slots(nodes: Sequence[NodeView], replies: Mapping[str, NodeStatus]) -> Counter[str]:
    """Count the idle slots that serve each queue. On a node that did not list its jobs, each held job is busy."""
    listed = {
        status.node: Counter(job[2] for job in status.running)
        for status in replies.values()
        if len(status.running) < RUNNING_MAX
    }
    idle = Counter[str]()
    for node in nodes:
        for pool in () if node.draining else node.pools:
            busy = listed[node.node][pool.name] if node.node in listed else pool.held
            idle.update(dict.fromkeys(pool.queues, max(0, pool.slots - busy)))
    return idle


def _in_own_pools(queue: str, replies: Mapping[str, NodeStatus]) -> int:
    """Count running jobs in pools that serve only this queue. Ids won't do: short jobs end between the two reads."""
    return sum(
        job[2] == pool.name
        for status in replies.values()
        for pool in status.pools
        if [share.queue for share in pool.queues] == [queue]
        for job in status.running
    )


def _running(rows: Sequence[JobRecord], replies: Mapping[str, NodeStatus]) -> tuple[RunningView, ...]:
    """Build the views of the store's running jobs, with pid and seconds if their node reported them."""
    details = {
        job_id: (pid or None, round(seconds, 3))
        for status in replies.values()
        for job_id, _, _, pid, seconds in status.running
    }
    views: list[RunningView] = []
    for row in rows[:RUNNING_MAX]:
        pid, seconds = details.get(row.id, (None, None))
        fraction, message = (None, "") if row.progress is None else (row.progress.fraction, row.progress.message)
        views.append(RunningView(row.id, row.name, row.queue, row.node or "", pid, seconds, fraction, message))
    return tuple(views)
