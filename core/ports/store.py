"""The contract of a job store: start marks and results, producers, the leader, nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.kv.store import KvStore
from callboard.core.ports.composed import Composed
from callboard.core.ports.operators import BoardStore, OperatorStore
from callboard.core.ports.upkeep import UpkeepStore
from callboard.core.storage.end_errors import CLOSED
from callboard.core.storage.queues import QueueStore
from callboard.core.storage.wait_list_reads import WaitListStore

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from callboard.core.cluster.status_write import StatusWrite
    from callboard.core.ports.clock import Subscription
    from callboard.core.records import (
        Arrival,
        AssignReceipt,
        BeatReply,
        Characteristics,
        Completed,
        Epoch,
        FinishReceipt,
        Held,
        JobRecord,
        LeaderPoll,
        NewJob,
        NodeInfo,
        Outcome,
        Plan,
        PoolReport,
        Promoted,
        PushReceipt,
        Released,
        SessionId,
        Survey,
        TakenJob,
        TakenJobs,
        TermClaim,
    )
    from callboard.core.storage.prune_scan import PruneScan


class LifeStore(Protocol):
    """Store operations for recording starts, awaiting results and adopting a cluster."""

    def mark_started(
        self, session: SessionId, jobs: Sequence[Held], meanwhile: Callable[[], None] | None = None
    ) -> tuple[Held, ...]:
        """Record that these executions have started. A repeated call keeps the first start time.

        Return the refused jobs: their token is stale, they are not running in this session, or the session has ended. A
        `careful` job starts only after it is marked. This never raises SessionEnded and does not count as a heartbeat.

        `meanwhile` is called once the marks are on their way to a server, which gets them even if this process is
        killed then. A store without a server does not call it. It must not raise.
        """
        ...

    def await_end(self, job_id: str) -> JobRecord | None:
        """Return the job or None. If it has not ended, arrange for its end to notify the topic `job-<id>`.

        It ends as completed, failed, cancelled or forgotten; listen first, then call this.
        """
        ...

    def adopt(self, cluster_id: str, backend: str) -> None:
        """Accept this cluster and backend at the next `begin_term`, whatever its number. The epoch still increases.

        The old cluster's claims are refused from now on, but its epoch lasts until the new term begins. This also works
        for the store's current cluster and backend, whose terms may then restart from 1.
        """
        ...


class Producer(Protocol):
    """The store interface for enqueuing jobs."""

    def push(self, jobs: Sequence[NewJob]) -> PushReceipt:
        """Write the jobs in one transaction: all or none; durable when this returns.

        Each batch in `NewJobs` becomes one row, and otherwise behaves like its single jobs. A job whose id the store
        knows, even a finished one, is left unchanged; a purged or forgotten id is free. A waiting leader (see `assign`)
        is notified of a ready job in a queue that it saw empty. If it left a direct-dispatch rule, the job is instead
        marked running at once and sent to its node.

        Raises:
            QueueFull: A bound is reached; nothing was written.
            PushOutcomeUnknown: The jobs were sent and no reply came.
        """
        ...


class LeaderStore(Protocol):
    """The leader's operations. Each is atomic, and checks that its epoch and owner equal the fence.

    Each raises StaleEpoch when they differ, and StoreReset when the store is not the one that was opened.
    """

    def begin_term(self, claim: TermClaim) -> Epoch:
        """Raise the epoch and record the owner; idempotent for the same claim. Durable when it returns.

        Raises:
            TermRefused: The term's number is lower than the last of the same backend (or equal, with
                another owner), or the cluster id or backend is another than the store's.
        """
        ...

    def survey(self, epoch: Epoch, ready_limit: int, known: int | None = None) -> Survey:
        """Read live sessions, what they hold, and how much is ready, each queue counted up to ready_limit.

        A leader that caches sessions (`core/leader/session_cache.py`) passes the number of its last `survey` or `poll`
        as `known`, or 0. The store may then return only the sessions that changed since, ignoring heartbeat counters.
        If it can't continue from that number, it returns all.
        """
        ...

    def poll(self, epoch: Epoch) -> LeaderPoll:
        """Poll the live sessions and check for pending work, in one operation."""
        ...

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None = None) -> AssignReceipt:
        """Apply a plan atomically: its changes, its assignments, and its `wait`.

        **Changes** are applied as by `apply_changes`. The leader is not notified of the jobs that they make ready.

        **Assignments** move ready jobs to `assigned`, each with a new token: first the named jobs, then the first ones
        by rank. A named job that is not ready in its queue is skipped. Unroutable jobs go in push order. With
        `by_rules`, each queue's jobs go to the least loaded pools of its rules (`core.leader.dispatch_rules.spread`).
        With `arrivals` too, the store looks only for those jobs, may refuse any, and always keeps the wait.

        A pool never gets more than its free capacity and the plan's `extra_capacity`. Nothing goes to an ended or
        draining session, or comes from a paused queue. No expired job is assigned.

        The ready jobs for `take_for` go straight to `running`, and are returned. So may a few that a notification
        delivers to another node, whose `take` returns them. One call returns `core.execution.prefetch.TAKE_MAX_BYTES`
        of arguments at most, plus the job that crosses that limit. A store may count other sessions' jobs too.

        **A waiting leader** is notified when a queue that had no ready job gets one, and when a node gains capacity for
        ready jobs. A backlog that is new since its last wait notifies it at once. Any notification may end the wait,
        except one that announces `arrivals`.

        A store with direct dispatch keeps the wait's rules until the wait or the epoch ends, and none while a job waits
        to run alone. A pushed job that `core.leader.direct_dispatch.may_dispatch` follows its queue's rule if `assign`
        would give it to that pool, the pool holds fewer than `most` jobs, the queue has no ready job, and the node
        sends heartbeats (`core.leader.direct_dispatch.beats`) and listens (`subscribe_dispatch`).
        """
        ...

    def arrivals(self) -> tuple[Arrival, ...] | None:
        """Return what the notifications on "leader" have announced since the last call. This asks no server.

        Return None if one of them did not say, as on a store whose notifications never do.
        """
        ...

    def promote_due(self, epoch: Epoch, limit: int) -> Promoted:
        """Move up to `limit` delayed jobs that are due by the store's clock to ready, the earliest of each queue first.

        If more are due, the queues take turns, so that none waits for another's whole backlog.

        Before that, cancel up to `limit` delayed and ready jobs that have expired, of paused queues too.
        """
        ...

    def end_session(self, epoch: Epoch, session: SessionId, reason: str, counter: int | None = None) -> Released:
        """End a node's session and release its jobs atomically. A session that has already ended releases nothing.

        A job with a start mark is charged a loss; others are released uncharged (`core.lifecycle.release_event`). If
        `counter` is given and the session's counter differs, nothing changes and the receipt's `ended` is false: that
        node has sent a heartbeat since the leader's check, trusts the reply, and is starting jobs.
        """
        ...

    def prune(self, epoch: Epoch, limit: int, scan: PruneScan | None = None) -> int:
        """Prune the rows that `scan` chooses: up to `limit` finished ones, as many failed ones, and as many old ids.

        Jobs that finished as one range are one row, and their ids are pruned as one. Return the total of jobs and ids
        removed; if it is `limit` or more, another call may find more. This also removes ended sessions, recounts the
        jobs that sessions hold, and follows the wall clock (see `core/storage/store_clock.py`).
        """
        ...


class NodeStore(Protocol):
    """A node's operations, fenced by its session and by tokens."""

    def open_session(
        self, info: NodeInfo, ttl_s: float, pools: Sequence[PoolReport], known: Collection[str] = ()
    ) -> SessionId:
        """Open a session for a node, or return the existing one with the same name and boot id.

        `known` has the names of the jobs that its app defines. Only 4,000 are recorded.

        Raises:
            Conflict: A live session of the same node name has another boot id; the message says so.
        """
        ...

    def beat(self, session: SessionId, pools: Sequence[PoolReport], status: StatusWrite | None = None) -> BeatReply:
        """Record a heartbeat: increment the session's counter and replace its pool reports.

        `status` is stored in the same write.

        Raises:
            SessionEnded: The leader ended it.
        """
        ...

    def report(self, session: SessionId, pools: Sequence[PoolReport]) -> None:
        """Replace the pool reports between heartbeats. More capacity notifies the leader. Raises SessionEnded."""
        ...

    def close_session(self, session: SessionId, why: str = CLOSED) -> Released:
        """End the session of a node that is dead or about to be, and release its rows as `end_session` does.

        The caller must have proof that the node's processes are dead. It is either the node itself or one that saw it
        die, and says which in `why`.
        """
        ...

    def take(self, session: SessionId, queues: Sequence[str], holding: Sequence[Held] | None = None) -> TakenJobs:
        """Move the session's assigned rows of these queues to running and return them.

        With `holding`, also return the session's running jobs of these queues that are not listed there, which recovers
        from a lost reply. The size limit of `assign` applies; the rest stay assigned.

        Raises:
            SessionEnded: The session has ended; nothing was moved.
        """
        ...

    def subscribe_dispatch(self, session: SessionId, pool: str, callback: Callable[[TakenJob], None]) -> Subscription:
        """Call `callback` from a store thread with each job that its assignment delivers to this pool.

        The job is already marked running. Like any notification this may be late or lost, in which case `take` with
        `holding` finds the job.
        """
        ...

    def finish(
        self, session: SessionId, outcomes: Sequence[Outcome | Completed], started: Sequence[Held] = ()
    ) -> FinishReceipt:
        """Apply outcomes whose token matches, each at most once, all in one transaction; the others are stale.

        A job must be running or, to be released, assigned. This works after the session has ended, as long as the token
        is current. It frees capacity, so a waiting leader is notified if jobs are ready. If an operator asked to cancel
        the execution, a job that would run again is cancelled instead. A completed range is equivalent to its jobs'
        outcomes: the receipt counts and names single jobs. An outcome's state is stored durably with it; over another
        version of that state, the outcome is stale.

        `started` has other jobs, which are first marked as by `mark_started`. Single jobs share the write.
        """
        ...


class StoreOperations(
    UpkeepStore,
    Producer,
    LeaderStore,
    NodeStore,
    OperatorStore,
    LifeStore,
    BoardStore,
    QueueStore,
    KvStore,
    WaitListStore,
    Protocol,
):
    """The operations that each store implements. The set is closed: new features build on key-value entries."""

    @property
    def characteristics(self) -> Characteristics:
        """The store's guarantees and limits."""
        ...

    def listen(self, topic: str, callback: Callable[[], None]) -> Subscription:
        """Call `callback` from a store thread on each notification of `topic`: "leader", "session-<id>" or "nodes".

        "due" is notified by the writer of a job that is due soon (`core.leader.due`), not by the store. Notifications
        may be late, duplicated or lost, so a slow poll backs them up.
        """
        ...

    def notifications_reliable(self) -> bool:
        """Return True if, as far as this process knows, its listeners get every notification. Otherwise they poll.

        This is called often and does not contact a server.
        """
        ...

    def notify(self, topic: str) -> None:
        """Notify a topic's listeners. Never blocks or raises."""
        ...

    def close(self) -> None:
        """Close connections. Idempotent."""
        ...


class JobStore(StoreOperations, Composed, Protocol):
    """A job store: the source of truth for jobs and for which node runs each."""
