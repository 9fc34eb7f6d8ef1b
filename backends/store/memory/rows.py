"""The memory store's rows for jobs, queues and sessions."""

from __future__ import annotations

import heapq
from collections import Counter
from operator import attrgetter
from typing import TYPE_CHECKING

from callboard.backends.store.refusals import pool_view
from callboard.core.lifecycle import Event, Holding, attempt_number, isolated
from callboard.core.records import (
    JobRecord,
    JobState,
    QueueLimits,
    RunRecord,
    SessionView,
    Step,
    TakenJob,
    Token,
)
from callboard.core.storage.batches import options_of, pack_options
from callboard.core.storage.history import add_run, decode_history
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.placement import known_expiry_ms, pushed_expiry_ms

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Sequence

    from callboard.core.records import NewJob, NodeInfo, OutcomeKind, PoolReport, ProgressView, SessionId


class JobRow:
    """One job. `done` is the outcome applied under its token, which makes a repeated finish harmless."""

    __slots__ = (
        "assigned_ms",
        "attempts",
        "awaited",
        "cancel_asked",
        "done",
        "doubts",
        "due_ms",
        "error",
        "expires_ms",
        "finished_ms",
        "history",
        "job",
        "list_name",
        "losses",
        "node",
        "position",
        "pushed_ms",
        "ref",
        "result",
        "result_until_ms",
        "session",
        "started_ms",
        "state",
        "step",
        "taken_ms",
        "token",
    )

    def __init__(self, ref: int, job: NewJob, now_ms: int) -> None:
        self.ref = ref
        self.job = job
        self.pushed_ms = now_ms
        self.due_ms = now_ms
        self.list_name, self.position = "", 0
        self.state = JobState.FORGOTTEN  # in no index
        self.step = Step.HANDLE
        self.attempts = 0
        self.losses = 0
        self.doubts = 0
        self.token: Token | None = None
        self.session: SessionId | None = None
        self.error: bytes | None = None
        self.finished_ms: int | None = None
        self.cancel_asked = False
        self.done: OutcomeKind | None = None
        self.expires_ms = pushed_expiry_ms(job, now_ms)
        self.node: str | None = None
        self.assigned_ms: int | None = None
        self.taken_ms: int | None = None
        self.started_ms: int | None = None
        self.history: bytes | None = None
        self.result: bytes | None = None
        self.result_until_ms: int | None = None
        self.awaited = False  # its end must send a notification

    @property
    def limited(self) -> bool:
        """True if the job needs admission."""
        return self.job.key_spec is not None

    @property
    def flow(self) -> bool:
        """True for a workflow's own job."""
        return self.job.name == FLOW_NAME

    @property
    def key_expiry(self) -> int:
        """The expiry time in milliseconds, or -1 if the job can't expire."""
        return -1 if self.expires_ms is None or self.step is not Step.HANDLE else self.expires_ms

    def expired(self, now_ms: int) -> bool:
        """Return True if the job has expired and must not be assigned."""
        return 0 <= self.key_expiry <= now_ms

    def holding(self, *, planned: bool) -> Holding:
        """Return the facts that decide the job's fate when its session ends. `planned`: the node was stopping."""
        once = self.job.at_most_once
        return Holding(
            self.state,
            self.step,
            self.losses,
            started=self.started_ms is not None,
            careful=self.doubts > 0 or once,
            once=once,
            has_hook=self.job.has_failed_hook,
            cancel_asked=self.cancel_asked,
            planned=planned,
        )

    def begin_run(self, token: Token, session: SessionRow, now_ms: int) -> None:
        """Record a new assignment and clear the previous execution."""
        self.token, self.session, self.node = token, session.session, session.info.node
        self.assigned_ms, self.taken_ms, self.started_ms = now_ms, None, None
        self.done = None

    def record_run(self, event: Event, now_ms: int, error: bytes | None) -> None:
        """Add the end of the current execution to the history."""
        run = RunRecord(
            self.token or Token(0, 0),
            self.node or "",
            self.assigned_ms or 0,
            self.taken_ms or 0,
            self.started_ms,
            now_ms,
            event.value,
            error,
            self.due_ms,
        )
        self.history = add_run(self.history, run)

    def record_retry(self, now_ms: int) -> None:
        """Add an operator's retry to the history."""
        run = RunRecord(self.token or Token(0, 0), "", 0, 0, None, now_ms, Event.OPERATOR_RETRY.value)
        self.history = add_run(self.history, run)

    def taken(self, token: Token) -> TakenJob:
        """Return the job as its node receives it."""
        job = self.job
        return TakenJob(
            self.ref,
            job.id,
            token,
            job.name,
            job.queue,
            job.body,
            attempt_number(self.attempts, self.step),
            self.losses,
            self.step,
            job.max_attempts,
            job.timeout_s,
            job.backoff,
            self.error,
            job.has_failed_hook,
            self.pushed_ms,
            self.doubts,
            job.at_most_once,
            job.result_ttl_s > 0,
            self.due_ms,
            job.name,
            job.key_spec is not None,
            not self.history,
            expires_ms=max(self.key_expiry, 0),
            priority=job.priority,
        )

    def record(self, now_ms: int, progress: ProgressView | None) -> JobRecord:
        """Return the job as operators see it."""
        job = self.job
        over = self.result_until_ms is not None and now_ms >= self.result_until_ms
        return JobRecord(
            id=job.id,
            name=job.name,
            queue=job.queue,
            state=self.state,
            priority=job.priority,
            attempts=self.attempts,
            losses=self.losses,
            max_attempts=job.max_attempts,
            pushed_ms=self.pushed_ms,
            due_ms=self.due_ms,
            finished_ms=self.finished_ms,
            token=self.token,
            node=self.node,
            body=job.body,
            error=self.error,
            unique=job.unique,
            doubts=self.doubts,
            at_most_once=job.at_most_once,
            expires_ms=known_expiry_ms(self.expires_ms),
            assigned_ms=self.assigned_ms,
            taken_ms=self.taken_ms,
            started_ms=self.started_ms,
            result=None if over else self.result,
            result_until_ms=self.result_until_ms,
            progress=progress,
            history=decode_history(self.history),
            ref=self.ref,
            stored_name=job.name,
            list_name=self.list_name,
            position=self.position,
            key_spec=job.key_spec,
            options=pack_options(options_of(job)),
        )


class Heap:
    """Rows of some states, ordered by (key, ref).

    Rows that leave without `pop` are removed lazily: when they reach the top, or when most entries are stale.
    """

    def __init__(self, states: Collection[JobState], key: Callable[[JobRow], int]) -> None:
        """Create an empty heap. An entry is live while its row is in one of `states` and has the same key."""
        self._states = frozenset(states)
        self._key = key
        self._heap: list[tuple[int, int, JobRow]] = []
        self.alive = 0

    def push(self, row: JobRow) -> None:
        """Add a row that has just come into the state."""
        self.alive += 1
        heapq.heappush(self._heap, (self._key(row), row.ref, row))

    def left(self) -> None:
        """Record that a row has just left the state."""
        self.alive -= 1
        if len(self._heap) > 2 * self.alive + 64:
            entries = {entry[1]: entry for entry in self._heap if self._is_alive(entry)}
            self._heap = sorted(entries.values())

    def first(self) -> JobRow | None:
        """Return the first live row."""
        while self._heap:
            if self._is_alive(self._heap[0]):
                return self._heap[0][2]
            heapq.heappop(self._heap)
        return None

    def pop(self) -> JobRow | None:
        """Remove and return the first live row. The caller must change its state at once, then call `left`."""
        row = self.first()
        if row is not None:
            heapq.heappop(self._heap)
        return row

    def _is_alive(self, entry: tuple[int, int, JobRow]) -> bool:
        return entry[2].state in self._states and self._key(entry[2]) == entry[0]


class _ReadyHeap(Heap):
    """Ready rows without those that must run alone, for which a stale entry may have the same rank."""

    def _is_alive(self, entry: tuple[int, int, JobRow]) -> bool:
        return super()._is_alive(entry) and not isolated(entry[2].losses)


class QueueRow:
    """One queue: its ready rows by rank, those that must run alone, and counts by state."""

    def __init__(self) -> None:
        self.ready = _ReadyHeap([JobState.READY], attrgetter("position"))
        self.delayed = Heap([JobState.DELAYED], attrgetter("due_ms"))  # an unroutable job's 0 matches no entry
        self.isolated: dict[int, JobRow] = {}
        self.counts: Counter[JobState] = Counter()
        self.ever: Counter[JobState] = Counter()  # totals by final state, including pruned jobs
        self.paused = False
        self.limits = QueueLimits()
        self.idle = True  # nothing was ready at the leader's last poll

    @property
    def delayed_jobs(self) -> int:
        """The number of delayed and waiting jobs."""
        return self.counts[JobState.DELAYED] + self.counts[JobState.WAITING]

    def refuses(self, more: int) -> bool:
        """Return True if `more` jobs would exceed the maximum depth."""
        depth = self.delayed_jobs + self.counts[JobState.READY] + more
        return self.limits.max_depth is not None and depth > self.limits.max_depth

    def has_ready(self) -> bool:
        """Return True if a job could be assigned to any node."""
        return not self.paused and self.ready.alive > 0

    def has_waiting(self) -> bool:
        """Return True if a job could be assigned, counting isolated jobs, which need an idle node."""
        return not self.paused and (self.ready.alive > 0 or bool(self.isolated))


class SessionRow:
    """One session of a node."""

    def __init__(self, session: SessionId, info: NodeInfo, ttl_s: float) -> None:
        self.session = session
        self.info = info
        self.ttl_s = ttl_s
        self.counter = 0
        self.heartbeat_ms = 0  # the time of opening or of the last heartbeat
        self.held: dict[int, JobRow] = {}
        self.by_queue: Counter[str] = Counter()
        self.alone = 0
        self.pools: dict[str, PoolReport] = {}
        self.known = ""
        self.given: dict[str, list[TakenJob]] = {}  # directly dispatched jobs not yet delivered, by pool

    def report(self, pools: Sequence[PoolReport]) -> bool:
        """Replace the pools. Returns True if any capacity rose."""
        before = {name: pool.capacity for name, pool in self.pools.items()}
        self.pools = {pool.name: pool for pool in pools}
        return any(pool.capacity > before.get(pool.name, 0) for pool in pools)

    def hold(self, row: JobRow) -> None:
        """Add a job to this session."""
        self.held[row.ref] = row
        self.by_queue[row.job.queue] += 1
        self.alone += isolated(row.losses)

    def drop(self, row: JobRow) -> None:
        """Remove a job from this session. Call this before its losses change."""
        del self.held[row.ref]
        self.by_queue[row.job.queue] -= 1
        self.alone -= isolated(row.losses)

    def free(self, pool: str, queue: str, extra_capacity: int = 0) -> int:
        """Return how many more jobs the pool may take from the queue."""
        report = self.pools.get(pool)
        if report is None or all(share.queue != queue for share in report.queues):
            return 0
        capacity = report.capacity + extra_capacity if report.capacity else 0
        return capacity - sum(self.by_queue[share.queue] for share in report.queues)

    def rows(self, state: JobState, queues: frozenset[str] | None = None) -> Iterator[JobRow]:
        """Yield the held rows of this state and these queues, oldest token first."""
        for row in self.held.values():
            if row.state is state and (queues is None or row.job.queue in queues):
                yield row

    def view(self, *, draining: bool) -> SessionView:
        """Return the leader's view of this session."""
        pools = tuple(pool_view(report, self.by_queue) for report in self.pools.values())
        return SessionView(self.session, self.info, self.counter, self.ttl_s, pools, draining, self.alone > 0)
