"""The contract of a job store: producers, the leader, nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.notes.composed import Composed
from callboard.core.notes.lines import LineStore
from callboard.core.notes.queues import QueueStore
from callboard.core.notes.store import NoteStore
from callboard.core.ports.board import BoardStore
from callboard.core.ports.life import LifeStore
from callboard.core.ports.operators import OperatorStore
from callboard.core.storing.enderrors import CLOSED

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from callboard.core.ports.clock import Bell
    from callboard.core.records import (
        AssignReceipt,
        BeatReply,
        Characteristics,
        Completed,
        Epoch,
        FinishReceipt,
        Held,
        Look,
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


class Producer(Protocol):
    """What a program that pushes needs."""

    def push(self, jobs: Sequence[NewJob]) -> PushReceipt:
        """Write the jobs in one transaction: all or none; durable when this returns.

        The packs of `NewJobs` become one row each; nothing else differs from a push of their single jobs.
        An id that the store knows (also of a finished job) is left as it is; one that was purged or forgotten is free.
        A leader that waits (see `assign`) is rung for a ready job in a queue that it saw empty.
        Or the act carries out the order that this leader left: the job is running at once, and its node hears of it.

        Raises:
            QueueFull: Raised when a bound is reached; nothing was written.
            PushOutcomeUnknown: Raised when the jobs were sent and no reply came.
        """
        ...


class LeaderStore(Protocol):
    """The leader's acts: each is one round trip that compares epoch and owner with the fence for equality.

    Each raises StaleEpoch when they differ, and StoreReset when the store is not the one that was opened.
    """

    def begin_term(self, claim: TermClaim) -> Epoch:
        """Raise the epoch and record the owner; idempotent for the same claim. Durable when it returns.

        Raises:
            TermRefused: Raised when the term's number is lower than the last of the same backend (or equal, with
                another owner), or the cluster id or backend is another than the store's.
        """
        ...

    def survey(self, epoch: Epoch, ready_limit: int, known: int | None = None) -> Survey:
        """Read live sessions, what they hold, and how much is ready, each queue counted up to ready_limit.

        A leader that keeps the views (`core/leading/surveys.py`) tells the number of the last survey or look, or 0.
        Then a store may answer with the sessions alone whose view changed since, but for the counter, which each beat
        moves.
        It answers with all of them to a number that it can't go on from.
        """
        ...

    def look(self, epoch: Epoch) -> Look:
        """Read the live sessions, and whether there is anything to do, in one act."""
        ...

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None = None) -> AssignReceipt:
        """Move the first ready jobs by rank to `assigned` with a new token each; the store issues the tokens.

        Never more than the pool's capacity less what it holds; never to a session that has ended or is draining;
        never from a paused queue; never a job that has expired: such a one is cancelled, and the next one given.
        From a shelf, which the plan must name, jobs go by their push, and always to `assigned`.
        For `take_for` the other rows go to `running` at once and are returned.
        Arguments of `core.running.prefetch.TAKE_MAX_BYTES` at most are returned by one act, but for the job that
        exceeds that:
        the rest stays ready. A store that rewrites them at each move gives others no more than that, too.
        After a plan that gave nothing (an empty one too) the leader waits: the first job that becomes ready in a queue
        that had none rings it, and so does room on a node for what is ready; then no more until it waits again. A
        backlog in one queue silences no other one. Jobs that came since the leader last waited ring at once.
        With such a plan it may leave `standing` orders, in place of those before. Whatever ends its wait ends them: a
        ring, jobs that it gives, another epoch. None is left while a job waits to run alone. A push of one job that
        `core.leading.standing.may_be_given` carries its queue's order out, under a new token of this epoch, only where
        `assign` would give the job to that pool, which holds fewer than `most`, no job of the queue is ready, and the
        node beats (`core.leading.standing.beats`) and hears (see `hear`).
        """
        ...

    def promote_due(self, epoch: Epoch, limit: int) -> Promoted:
        """Move up to `limit` delayed jobs that are due by the store's clock to ready, the earliest of each queue first.

        Where more are due, each queue has its turn: none waits for all that another one has.

        Before that, cancel up to `limit` delayed and ready jobs that have expired, of paused queues too.
        """
        ...

    def end_session(self, epoch: Epoch, session: SessionId, reason: str, counter: int | None = None) -> Released:
        """End a node's session and release its rows, in one act. A session that has ended already releases nothing.

        What had begun (by its start mark) is a loss; what had not goes back uncharged (`core.lifecycle.release_event`).
        With `counter` only if that is the session's counter still: a node that has beaten since the leader looked goes
        by the beat's answer, and starts jobs. Otherwise nothing is changed, and the receipt's `ended` is false.
        """
        ...

    def prune(self, epoch: Epoch, limit: int) -> int:
        """Prune up to `limit` finished rows over the bounds of age and number, and as many ids that are old enough.

        Jobs that ended in one run are one row, and their ids go as one. How many jobs and ids went, together: if
        `limit` or more, another call may find more. Ended sessions go, too.
        Also recounts what sessions hold and follows the wall clock (see `core/storing/storeclock.py`).
        """
        ...


class NodeStore(Protocol):
    """A node's acts, fenced by its session and by tokens."""

    def open_session(
        self, info: NodeInfo, ttl_s: float, pools: Sequence[PoolReport], known: Collection[str] = ()
    ) -> SessionId:
        """Begin a life of a node. An earlier session of the same node and boot id is returned to it, not doubled.

        `known` are the names of the jobs that its app defines: of those beyond 4,000 nothing is said.

        Raises:
            Conflict: Raised when a live session of the same node name has another boot id; the message says so.
        """
        ...

    def beat(self, session: SessionId, pools: Sequence[PoolReport]) -> BeatReply:
        """Move the session's counter and replace its pools' reports.

        Raises:
            SessionEnded: Raised when the leader ended it.
        """
        ...

    def report(self, session: SessionId, pools: Sequence[PoolReport]) -> None:
        """Replace the pools' reports between two beats; a raised capacity rings the leader. Raises SessionEnded."""
        ...

    def close_session(self, session: SessionId, why: str = CLOSED) -> Released:
        """End the session of a node that is dead or about to be, and release its rows as `end_session` does.

        Its children are dead. Whoever has proof of that may call this: the node itself, or one that saw it die, which
        says so in `why`.
        """
        ...

    def take(self, session: SessionId, queues: Sequence[str], holding: Sequence[Held] | None = None) -> TakenJobs:
        """Move the session's assigned rows of these queues to running and return them.

        With `holding` it also returns the session's running rows of these queues that the list does not name
        (a lost reply heals itself).
        So many bytes at most as `assign` returns; the rest stays assigned.

        Raises:
            SessionEnded: Raised when the session has ended; nothing was moved.
        """
        ...

    def hear(self, session: SessionId, pool: str, callback: Callable[[TakenJob], None]) -> Bell:
        """Call back, from a thread of the store's own, with each job that a push gave to this pool.

        It is running already. Like any ring, this may be late or lost; `take` with `holding` finds the job then.
        """
        ...

    def finish(self, session: SessionId, outcomes: Sequence[Outcome | Completed]) -> FinishReceipt:
        """Apply outcomes whose token matches, each at most once, all in one transaction; the others are stale.

        Needs the state running; a hand-back also assigned. Works after the session has ended, as long as the
        token is still the job's. Frees capacity: a waiting leader is rung when jobs are ready. Where an operator asked
        for the run to be cancelled, a job that would run again is cancelled instead.
        A run that has completed is the same as the outcomes of its jobs: the receipt counts and names single jobs.
        """
        ...


class StoreActs(
    Producer, LeaderStore, NodeStore, OperatorStore, LifeStore, BoardStore, QueueStore, NoteStore, LineStore, Protocol,
):
    """What each store has to write itself. It gets no further operation: what is new is a note."""

    @property
    def characteristics(self) -> Characteristics:
        """What it guarantees and what not."""
        ...

    def listen(self, topic: str, callback: Callable[[], None]) -> Bell:
        """Call back, from a thread of the store's own, when `topic` is rung: "leader" or "session-<id>" or "nodes".

        "due" is rung by who wrote a job that is soon due (`core.leading.due`), not by the store. A hint only: it may be
        late, doubled or lost; a slow poll backs it up.
        """
        ...

    def rings_surely(self) -> bool:
        """Whether whoever listens here is rung each time, as far as this process can tell: else polls must do.

        It is asked often, and asks no server.
        """
        ...

    def ring(self, topic: str) -> None:
        """Wake who listens. Never blocks, never raises."""
        ...

    def close(self) -> None:
        """Close connections; harmless when repeated."""
        ...


class JobStore(StoreActs, Composed, Protocol):
    """Where jobs live and survive. It is the truth, also about who runs what."""
