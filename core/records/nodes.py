"""Nodes' sessions and pools, what the leader sees of them, and what it decides."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import NamedTuple, NewType

from callboard.core.records.jobs import Token
from callboard.core.records.packs import TakenJobs

SessionId = NewType("SessionId", int)
"""One life of a node, issued by the store; grows, is never used twice."""


class QueueShare(NamedTuple):
    """A queue that a pool serves, with its weight against the pool's other queues."""

    queue: str
    weight: int = 1


@dataclass(frozen=True, slots=True)
class PoolReport:
    """One Worker actor's offer: slots that serve one or more queues. A queue is in one pool of a node only.

    Attributes:
        name: the pool's name (its first queue).
        slots: jobs that run side by side.
        capacity: rows the pool may hold at once: slots and the little that is prefetched; 0 takes nothing.
    """

    name: str
    queues: tuple[QueueShare, ...]
    slots: int
    capacity: int


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """What a node says of itself when it registers and opens a session. All strings are at most 255 characters."""

    node: str
    boot_id: str
    host: str = ""
    pid: int = 0
    version: str = ""
    socket: str = ""
    started_ms: int = 0


class PoolView(NamedTuple):
    """A pool as the leader sees it."""

    report: PoolReport
    held: int
    held_by_queue: Mapping[str, int] = MappingProxyType({})


class SessionView(NamedTuple):
    """A live session as the leader sees it.

    Attributes:
        counter: the heartbeat counter; only its standing still matters.
        ttl_s: how long it may stand still.
        draining: gets nothing new.
        isolating: holds a job that must run alone on its node: gets nothing new until it is done.
    """

    session: SessionId
    info: NodeInfo
    counter: int
    ttl_s: float
    pools: tuple[PoolView, ...]
    draining: bool = False
    isolating: bool = False

    @property
    def held(self) -> int:
        """Rows that the session holds, all pools together."""
        return sum(pool.held for pool in self.pools)


class IsolatedJob(NamedTuple):
    """A ready job that has lost two nodes: it runs alone on a node or not at all."""

    ref: int
    id: str
    queue: str


class Survey(NamedTuple):
    """What the leader decides from: counts, never payloads.

    Attributes:
        ready: queue to ready jobs, counted up to the limit asked for; isolated ones and paused queues left out.
        isolated: the first few jobs that must run alone.
        number: what the next survey may be told to be known; 0: nothing, it reads all sessions.
        live: None: `sessions` are all that live. Else they are those that changed, and so many live.
    """

    sessions: tuple[SessionView, ...]
    ready: dict[str, int]
    isolated: tuple[IsolatedJob, ...] = ()
    number: int = 0
    live: int | None = None


class Look(NamedTuple):
    """What a leader at rest reads now and then, in one act.

    Attributes:
        ready: a job that is ready could be given away, if there is room.
        due_s: seconds until the next delayed job is due, or a job expires; infinite: neither.
        shelved: jobs wait for a node that knows them.
        entries: another value than before when a cron entry was written, paused or removed: the version of
            the guard `WRITTEN` of `core/notes/cron.py`.
        number: as in `Survey`.
    """

    sessions: tuple[SessionView, ...]
    ready: bool
    due_s: float
    shelved: bool
    entries: str
    number: int = 0


class Assignment(NamedTuple):
    """Give up to so many ready jobs of a queue to a session's pool; the store takes the first by rank."""

    session: SessionId
    pool: str
    queue: str
    jobs: int


class IsolatedAssignment(NamedTuple):
    """Give one isolated job to a session that holds nothing."""

    session: SessionId
    pool: str
    job: IsolatedJob


class Shelf(NamedTuple):
    """Jobs of one queue and name that wait for a node that knows them: see `core/leading/shelves.py`.

    Attributes:
        line: the shelf's.
        jobs: how many, counted up to 1,000.
        need: what their arguments need of a node's function, once one of them was looked at: see
            `core/defining/needs.py`.
    """

    queue: str
    name: str
    line: str
    jobs: int
    paused: bool = False
    need: str = ""


class Shelves(NamedTuple):
    """What waits for a node that knows it.

    Attributes:
        shelves: the first 100.
        known: by live session, the digests of the names that its node knows; empty where no shelf is.
    """

    shelves: tuple[Shelf, ...] = ()
    known: Mapping[SessionId, frozenset[str]] = MappingProxyType({})


class ShelfAssignment(NamedTuple):
    """Give up to so many jobs of a shelf to a session's pool, those first that were pushed first."""

    session: SessionId
    pool: str
    queue: str
    line: str
    jobs: int


class StandingOrder(NamedTuple):
    """Give a lone job of the queue to a session's pool as soon as it is pushed: see `core/leading/standing.py`.

    Attributes:
        most: how many jobs the pool holds then, at most, that one included.
    """

    session: SessionId
    pool: str
    queue: str
    most: int


class Plan(NamedTuple):
    """What the leader decided in one round.

    Attributes:
        standing: what pushes may give away while the leader waits; one for a queue, at most.
    """

    assignments: tuple[Assignment, ...] = ()
    isolated: tuple[IsolatedAssignment, ...] = ()
    shelved: tuple[ShelfAssignment, ...] = ()
    standing: tuple[StandingOrder, ...] = ()

    @property
    def empty(self) -> bool:
        """Nothing is to be assigned."""
        return not self.assignments and not self.isolated and not self.shelved

    @property
    def jobs(self) -> int:
        """How many are to be assigned, at most."""
        given = sum(part.jobs for part in self.assignments) + sum(part.jobs for part in self.shelved)
        return given + len(self.isolated)


class AssignReceipt(NamedTuple):
    """What the store did with a plan.

    Attributes:
        assigned: jobs assigned per session, in all.
        taken: with `take_for`, that session's jobs, running already; empty otherwise.
        idle: the plan gave nothing, and no queue that is not paused has a ready job.
    """

    assigned: dict[SessionId, int]
    taken: TakenJobs = TakenJobs()
    idle: bool = False


class Released(NamedTuple):
    """What ending a session did with its rows.

    Attributes:
        handed_back: had not begun (were only assigned, or careful and without a start mark): uncharged.
        lost: had begun: a loss charged, ready again; or cancelled, or failed, because they run at most once.
        quarantined: ids on the failed list now, because their losses ran out.
        ended: False: the session goes on, for it had beaten meanwhile.
        doubted: were running and had no start mark: uncharged, but each runs carefully from now on.
    """

    handed_back: int
    lost: int
    quarantined: tuple[str, ...] = ()
    ended: bool = True
    doubted: int = 0


class Promoted(NamedTuple):
    """What promote_due did: jobs moved, seconds until the next one is due (None: none waits), jobs that expired."""

    moved: int
    next_due_s: float | None
    expired: int = 0


class CancelRequest(NamedTuple):
    """A running job that an operator wants stopped."""

    id: str
    token: Token


class Desired(NamedTuple):
    """What an operator ordered for a queue: durable, reconciled by nodes, late joiners too.

    Attributes:
        node: a node's name, or "*" for every node.
        slots: jobs side by side.
    """

    queue: str
    node: str
    slots: int


class BeatReply(NamedTuple):
    """What a node learns with each heartbeat.

    Attributes:
        desired: all rows for this node's queues, the newest order last.
        draining: this node shall get nothing new.
        cancels: running jobs of this session to be stopped.
        waiting: rows assigned to this session and not taken yet.
        running: rows that it runs, as far as the store knows.
        unreadable: which orders for this node's slots are left out, and why; empty: none.
    """

    desired: tuple[Desired, ...]
    draining: bool
    cancels: tuple[CancelRequest, ...]
    waiting: int
    running: int
    unreadable: str = ""
