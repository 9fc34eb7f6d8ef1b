"""What `Client.status()` and `callboard status` show: nodes, leader, queues, slots, what runs, health."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

from callboard.core.defining.needs import A_FUNCTION, in_words
from callboard.core.leading.shelves import missing, serves, takes
from callboard.core.notes.hours import Opening, excused_of
from callboard.core.records import WaitingCount
from callboard.core.watching.health import judge, stats_of, unserved
from callboard.core.watching.waiting import Stopped, Waits
from callboard.reads.backlogs import Backlog, read_backlogs

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.messages import NodeStatus
    from callboard.core.ports import JobStore
    from callboard.core.records import (
        FenceView,
        JobRecord,
        QueueCounts,
        SessionView,
        Shelf,
        Shelves,
    )
    from callboard.core.watching.health import QueueStats
    from callboard.core.watching.minutes import History

RUNNING_MAX = 1_000
"""Running jobs in one Status."""


@dataclass(frozen=True, slots=True)
class PoolStatus:
    """One pool of a node.

    Attributes:
        queues: the queues it serves, with their weights.
        slots: jobs that run side by side.
        held: jobs that it has been given and not finished: running, or about to.
    """

    name: str
    queues: dict[str, int]
    slots: int
    held: int


@dataclass(frozen=True, slots=True)
class NodeView:
    """One live node.

    Attributes:
        leader: it assigns jobs.
        reachable: it answered, so restarts and running jobs' seconds are known.
        draining: it is given nothing new.
        isolating: it runs a job alone that lost two nodes; others may join it after half a minute.
        restarts: its actors, and how often each was restarted.
        scraped: monitoring reads its numbers, which are the cluster's, too, while it leads.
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

    @property
    def slots(self) -> int:
        """Of all pools together."""
        return sum(pool.slots for pool in self.pools)


@dataclass(frozen=True, slots=True)
class RunningView:
    """A running job; pid and seconds are None where its node did not answer.

    Attributes:
        fraction, message: what the job last said of its progress; the fraction is 0.0 to 1.0.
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
    """Jobs of one queue by state; slots of the live nodes that serve it (shared with a pool's other queues).

    Attributes:
        delayed: all that can't start yet, also what `waiting` and `in_line` count.
        assigned: handed to a node, and not begun yet.
        waiting: those that wait for other jobs, such as the steps of workflows.
        in_line: those that need room under a key, or their tenant's turn, also if their time has not come.
        empty_in_s: how long what waits for a slot or a limit lasts at the pace of the last minutes; None where nobody
            can tell, or none wait.
        ordered: slots that operators ordered, by the node's name; "*" for all others. They hold until they are lifted.
        hours: its opening hours, and whether it is closed; None: it has none.
        waits: how many wait for a slot, for a limit and for other steps, and since when.
        stopped: keys that its jobs wait for, and under which nothing begins.
        grows: by so many jobs a minute its backlog grew of late; 0: it did not, or nobody can tell.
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

    @property
    def closed(self) -> bool:
        """It is outside its opening hours."""
        return self.hours is not None and self.hours.closed

    @property
    def timed(self) -> int:
        """Of the delayed ones, those that wait for their time."""
        return max(0, self.delayed - self.waits.step.jobs - self.waits.limit.jobs)

    @property
    def apart(self) -> tuple[str, ...]:
        """What can't start yet and waits for something else than its time, in words."""
        kinds = (self.waits.step, "other steps"), (self.waits.limit, self.waits.limits)
        return tuple(f"{wait.jobs:,}{' or more' * wait.at_least} wait{'s' * (wait.jobs == 1)} for {what}"
                     for wait, what in kinds if wait.jobs)

    @property
    def busy(self) -> str:
        """Such as `3 of 4`. The slots of a pool that was made smaller are there until their jobs end."""
        running = self.running if self.slots else 0
        return f"{running:,} of {max(running, self.slots):,}"


@dataclass(frozen=True, slots=True)
class UnknownView:
    """Jobs that a node was given and does not know.

    Attributes:
        name: of the jobs.
        jobs: how many wait, counted up to 1,000.
        nodes: live nodes that know them, can open them and serve the queue; none: no node can run them.
        missing: without such a node: unknown_job (no node defines them), no_key (none has the payload key that they
            are sealed with), not_sealed (all take only sealed ones); or in words, where no node's function fits their
            arguments: `a function that takes argument language`.
    """

    name: str
    queue: str
    jobs: int
    nodes: tuple[str, ...]
    missing: str = ""


@dataclass(frozen=True, slots=True)
class Status:
    """The state of a cluster at one moment.

    Attributes:
        leader: the node that assigns; None between two terms.
        epoch: the store's number of the leader's term; only grows.
        health: healthy, warning or critical, by the number of failed jobs; a warning also where jobs wait that no live
            node can run, or that wait for one that runs alone, where nodes live and none leads, and where a
            queue's opening hours can't be read.
        slots: of all live nodes.
        paused: queues from which nothing is assigned.
        jobs: all queues together.
        unknown: jobs that wait for a node that knows them and can open them, or for room on it.
        unserved: queues in which jobs wait and that no live node serves, and how many wait there; not those that
            are closed, or have just opened.
        trouble: why none of the nodes leads, if a person has to see to that: another store has the cluster backend.
    """

    store: str
    leader: str | None
    epoch: int
    health: str
    slots: int
    paused: tuple[str, ...]
    jobs: QueueStats
    nodes: tuple[NodeView, ...]
    queues: tuple[QueueView, ...]
    running: tuple[RunningView, ...]
    unknown: tuple[UnknownView, ...] = ()
    unserved: dict[str, int] = field(default_factory=dict)
    trouble: str = ""

    def to_dict(self) -> dict[str, Any]:
        """Plain data, for JSON."""
        return dataclasses.asdict(self)


def status_of(  # noqa: PLR0913 - one for each read
    store: str, fence: FenceView, sessions: Sequence[SessionView], counts: Sequence[QueueCounts],
    running: Sequence[JobRecord], told: Mapping[str, NodeStatus], shelves: Shelves,
    waiting: Sequence[WaitingCount] = (), *, hours: Mapping[str, Opening] | None = None, leaderless: bool = False,
) -> Status:
    """Put together what the store says, and what those nodes told that could be asked (by boot id).

    `leaderless`: the cluster backend says that nobody leads, though the store may still name who led last.
    """
    nodes = tuple(_node(view, fence, told.get(view.info.boot_id))
                  for view in sorted(sessions, key=lambda view: view.info.node))
    stats = stats_of(counts)
    ahead = _ahead(running, told)
    by_queue = {count.queue: count for count in counts}
    served = {queue for node in nodes for pool in node.pools for queue in pool.queues}
    hours = hours or {}
    excused = excused_of(hours)
    alone = unserved(counts, served | excused, waiting)
    apart = {one.queue: one for one in waiting}
    unknown = tuple(_unknown(shelf, shelves, sessions) for shelf in shelves.shelves)
    leader = next((node.node for node in nodes if node.leader), None)
    return Status(
        store=store,
        leader=leader,
        epoch=fence.epoch,
        health=judge(stats, stuck=bool(alone) or any(not row.nodes for row in unknown)
                     or _held_up([one for one in counts if one.queue not in excused], nodes)
                     or (bool(nodes) and (leader is None or leaderless))
                     or any(one.unreadable for one in hours.values())),
        slots=sum(node.slots for node in nodes),
        paused=tuple(sorted(count.queue for count in counts if count.paused)),
        jobs=stats,
        nodes=nodes,
        queues=tuple(_with_apart(_queue(name, by_queue.get(name), nodes, ahead, told), apart.get(name), hours.get(name))
                     for name in sorted({*by_queue, *served, *hours})),
        running=_running([row for row in running if row.id not in ahead], told),
        unserved=alone,
        unknown=unknown,
    )


def _held_up(counts: Sequence[QueueCounts], nodes: Sequence[NodeView]) -> bool:
    """Jobs wait though slots are free: each node that serves their queue runs a job that must be alone."""
    alone_of: dict[str, bool] = {}
    for node in nodes:
        for queue in {queue for pool in node.pools for queue in pool.queues}:
            alone_of[queue] = alone_of.get(queue, True) and node.isolating
    return any(count.ready and not count.paused and alone_of.get(count.queue, False) for count in counts)


def _ahead(rows: Sequence[JobRecord], told: Mapping[str, NodeStatus]) -> dict[str, str]:
    """Jobs that the store counts as running and that only wait on their nodes, which have told so; and their queues."""
    begun = {job[0] for status in told.values() for job in status.running}
    whole = {status.node for status in told.values() if len(status.running) < RUNNING_MAX}
    return {row.id: row.queue for row in rows if row.node in whole and row.id not in begun}


def _unknown(shelf: Shelf, shelves: Shelves, sessions: Sequence[SessionView]) -> UnknownView:
    serving = [view for view in sessions if serves(view, shelf.queue)]
    nodes = sorted(view.info.node for view in serving if takes(shelves, view.session, shelf))
    return UnknownView(shelf.name, shelf.queue, shelf.jobs, tuple(nodes),
                       "" if nodes else _missing(shelves, serving, shelf))


def _missing(shelves: Shelves, serving: Sequence[SessionView], shelf: Shelf) -> str:
    found = missing(shelves, serving, shelf)
    return f"{A_FUNCTION}{in_words(shelf.need)}" if found == "unfit" else found


def _node(view: SessionView, fence: FenceView, told: NodeStatus | None) -> NodeView:
    info = view.info
    return NodeView(
        node=info.node, host=info.host, pid=info.pid, version=info.version,
        leader=info.boot_id == fence.owner and (told is None or told.leading),
        reachable=told is not None, draining=view.draining,
        isolating=view.isolating and view.held == 1, session=view.session,
        started_ms=info.started_ms, socket=info.socket,
        pools=tuple(PoolStatus(pool.report.name, {share.queue: share.weight for share in pool.report.queues},
                               pool.report.slots, pool.held)
                    for pool in sorted(view.pools, key=lambda pool: pool.report.name)),
        restarts={} if told is None else dict(sorted(told.actors.items())),
        scraped=told is not None and told.scraped,
    )


def with_backlogs(status: Status, store: JobStore, counts: Sequence[QueueCounts], history: History | None) -> Status:
    """The same, with what waits in each queue and how that goes on, and what was ordered for it.

    Raises:
        StoreUnavailable: Raised when the store can't be reached.
    """
    counted = [WaitingCount(one.queue, one.waiting, one.in_line) for one in status.queues if one.waiting or one.in_line]
    hours = {one.queue: one.hours for one in status.queues if one.hours}
    backlogs, desired = read_backlogs(store, counts, counted, hours, history), store.desired()

    def whole(queue: QueueView) -> QueueView:
        one = backlogs.get(queue.queue) or Backlog(Waits())
        return replace(
            queue, waits=one.waits, stopped=one.stopped, grows=one.grows, empty_in_s=one.empty_in_s,
            waiting=max(queue.waiting, one.waits.step.jobs), in_line=max(queue.in_line, one.waits.limit.jobs),
            ordered={order.node: order.slots for order in desired if order.queue == queue.queue})

    return replace(status, queues=tuple(map(whole, status.queues)))


def _with_apart(queue: QueueView, apart: WaitingCount | None, hours: Opening | None) -> QueueView:
    return replace(queue, waiting=apart.others if apart else 0, in_line=apart.lines if apart else 0, hours=hours)


def _queue(name: str, counts: QueueCounts | None, nodes: Sequence[NodeView], ahead: Mapping[str, str],
           told: Mapping[str, NodeStatus]) -> QueueView:
    """ahead: jobs that wait on their nodes, as far as that is known; they count as assigned.

    So does what is beyond the slots, unless nodes say that it runs: a pool that was made smaller lets its jobs end.
    """
    slots = sum(pool.slots for node in nodes for pool in node.pools if name in pool.queues)
    if counts is None:
        return QueueView(name, 0, 0, 0, 0, 0, 0, 0, paused=False, slots=slots)
    running = max(counts.running - sum(queue == name for queue in ahead.values()),
                  min(counts.running, _in_own_pools(name, told)))
    if running > slots > 0:
        running = min(running, max(slots, sum(job[2] == name for status in told.values() for job in status.running)))
    return QueueView(
        counts.queue, counts.delayed, counts.ready, counts.assigned + counts.running - running, running, counts.failed,
        counts.completed, counts.cancelled, counts.paused, slots, counts.max_depth)


def _in_own_pools(queue: str, told: Mapping[str, NodeStatus]) -> int:
    """Jobs in pools that serve this queue alone. Short ones are others by now than those that the store has named."""
    return sum(job[2] == pool.name for status in told.values() for pool in status.pools
               if [share.queue for share in pool.queues] == [queue] for job in status.running)


def _running(rows: Sequence[JobRecord], told: Mapping[str, NodeStatus]) -> tuple[RunningView, ...]:
    """What the store says runs; with pid and seconds where the job's node told them."""
    details = {job_id: (pid, round(seconds, 3)) for status in told.values()
               for job_id, _, _, pid, seconds in status.running}
    views: list[RunningView] = []
    for row in rows[:RUNNING_MAX]:
        pid, seconds = details.get(row.id, (None, None))
        fraction, message = (None, "") if row.progress is None else (row.progress.fraction, row.progress.message)
        views.append(RunningView(row.id, row.name, row.queue, row.node or "", pid, seconds, fraction, message))
    return tuple(views)
