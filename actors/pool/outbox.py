"""Outcomes waiting to be stored. One batch is sent at a time while the next accumulates."""

from __future__ import annotations

import random
from functools import partial
from typing import TYPE_CHECKING, Any

from callboard.core.definitions.retry import next_pause_s
from callboard.core.durable.sagas import record_returns
from callboard.core.durable.state import after_conflict
from callboard.core.errors import QueueError
from callboard.core.execution.run_entries import recounted
from callboard.core.leader.due import DUE_TOPIC, due_soon
from callboard.core.messages import Finished, Marked
from callboard.core.records import Completed, OutcomeKind, jobs_in, outcomes_in
from callboard.core.storage.ids import is_member, split_id

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Sequence

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import JobStore
    from callboard.core.records import FinishReceipt, Held, Outcome, SessionId, TakenJob, Token

BATCH_MAX = 2_000
"""Maximum outcomes per store call. A completed range counts as one."""
BATCH_MAX_BYTES = 4 << 20
"""Maximum bytes of errors, results and states per store call. A single outcome is always smaller."""
GATHER_S = 0.02
"""Maximum batching delay of outcomes that unblock nothing, while the pool has enough work."""
SHARED_GATHER_S = 0.1
"""The same while steps queue for their node's commits, which each store call of the node delays."""
CAREFUL_GATHER_S = 0.005
"""The same for at-most-once jobs. It is short, as a crash puts them on the failed list."""
RETRY_S = (0.05, 2.0)
"""Initial and maximum backoff before a failed batch is resent."""


class Outbox:
    """A Worker's outcomes. A batch stays here until the store confirms it; resending is idempotent."""

    def __init__(
        self,
        store: JobStore,
        answer: Callable[[Finished | Marked], None],
        draw: Callable[[], float] = random.random,
        first: Callable[[], None] | None = None,
        held: Callable[[Token], TakenJob | None] = lambda _: None,
    ) -> None:
        """Start empty. `answer` replies to the Worker from the I/O thread; `draw` provides jitter.

        `first` runs on that thread before each batch. If it raises a store error, the batch is not sent.
        `held` returns the job of an outcome.
        """
        self._first = first
        self._held = held
        self._draw = draw
        self._store = store
        self._answer = answer
        self._waiting: list[Outcome | Completed] = []
        self._sending: list[Outcome | Completed] = []
        self._jobs = 0
        self._may_wait = True
        self._in_flight = False
        self._is_session_over = False
        self._recounts: dict[Token, tuple[TakenJob, Callable[[TakenJob], Outcome]]] = {}
        self.retry_s = 0.0
        self.has_timer = False
        """The Worker has scheduled a flush of the waiting outcomes."""
        self.awaits_marks = False
        """They go with the next start marks. Not so in a backlog, where each write of outcomes starts a round."""

    def __len__(self) -> int:
        """Return the number of jobs whose outcomes are unconfirmed."""
        return self._jobs

    def add(
        self, outcomes: Sequence[Outcome | Completed], *, buffers_singles: bool = False, givers: Container[Token] = ()
    ) -> None:
        """Queue outcomes. With `buffers_singles`, plain completions of single jobs may wait like those of batches.

        Those of `givers` count as plain: they have handed their keys over.
        """
        self._waiting += outcomes
        self._jobs += jobs_in(outcomes)
        may_wait = partial(self._is_plain, givers) if buffers_singles else frees_nothing
        self._may_wait = self._may_wait and all(map(may_wait, outcomes))

    def _is_plain(self, givers: Container[Token], end: Outcome | Completed) -> bool:
        """Return whether this is a completion without a result, for which no limit or workflow waits."""
        if isinstance(end, Completed):
            return True
        return (
            end.kind is OutcomeKind.COMPLETED
            and end.result is None
            and not is_member(end.held.id)
            and (job := self._held(end.held.token)) is not None
            and (not job.limited or job.token in givers)
        )

    @property
    def recounts(self) -> list[tuple[TakenJob, Callable[[TakenJob], Outcome]]]:
        """The arguments of each `recount` that is still pending."""
        return list(self._recounts.values())

    def recount(self, job: TakenJob, judge: Callable[[TakenJob], Outcome]) -> None:
        """Mark a failed attempt for re-evaluation before sending: only the store knows which earlier ones count."""
        self._recounts[job.token] = job, judge

    def finish(self, session: SessionId, batch: list[Any], started: Sequence[Held] = ()) -> FinishReceipt:
        """Send outcomes on the calling thread. Re-evaluated ones are replaced in `batch`."""
        if self._recounts:
            found = {
                at: recount
                for at, one in enumerate(batch)
                if not isinstance(one, Completed) and (recount := self._recounts.get(one.held.token))
            }
            for at, job in zip(found, recounted(self._store, [job for job, _ in found.values()]), strict=True):
                batch[at] = found[at][1](job)._replace(progress=batch[at].progress)
                self._recounts.pop(job.token, None)
        record_returns(self._store, self._completed_reruns(batch))
        receipt = self._store.finish(session, batch, started)
        while receipt.stale and self._resolve_conflicts(batch, set(receipt.stale)):
            again = self._store.finish(session, batch)
            # The batch's states now have the versions of two calls.
            receipt = receipt._replace(applied=again.applied, stale=again.stale, state_version=0)
        return receipt

    def _resolve_conflicts(self, batch: list[Outcome | Completed], stale: set[Held]) -> bool:
        """Replace the outcomes that were refused because their state has changed. Return True if there were any."""
        replaced = {
            at: new
            for at, one in enumerate(batch)
            if not isinstance(one, Completed)
            and one.held in stale
            and (new := after_conflict(self._store, one)) is not None
        }
        for at, outcome in replaced.items():
            batch[at] = outcome
        return bool(replaced)

    def _completed_reruns(self, batch: Sequence[Outcome | Completed]) -> list[TakenJob]:
        """Return the jobs that have completed and may have run before."""
        ends = [one for one in batch if (job := self._held(one.held.token)) is not None and not job.first_run]
        return [
            job
            for one in outcomes_in(ends)
            if one.kind is OutcomeKind.COMPLETED and (job := self._held(one.held.token)) is not None
        ]

    @property
    def may_wait(self) -> bool:
        """True if outcomes are queued and none is urgent."""
        return self._may_wait and bool(self._waiting)

    def flush(self, session: SessionId | None, io: IoThread | None, started: Sequence[Held] = ()) -> None:
        """Send the next batch, unless one is in flight."""
        self.has_timer = self.awaits_marks = False
        if not self._sending and self._waiting and session is not None and io is not None:
            size = batch_size(self._waiting)
            self._sending, self._waiting = self._waiting[:size], self._waiting[size:]
            self._may_wait = not self._waiting
            self._send(session, io, started)

    def send_with_marks(self, session: SessionId | None, io: IoThread | None, started: Sequence[Held]) -> bool:
        """Send the waiting outcomes and these start marks in one write, if it can begin at once. Return whether it has.

        The Worker then gets a `Marked` too. Jobs of batches gain nothing, since stores mark them separately.
        """
        if not self.awaits_marks or self._sending or not self._waiting or session is None or io is None:
            return False
        if any(split_id(held.id) for held in started) or not {end.held for end in self._waiting}.isdisjoint(started):
            return False
        self.flush(session, io, started)
        return True

    def resend(self, session: SessionId | None, io: IoThread | None) -> None:
        """Resend the batch that failed."""
        if self._sending and not self._in_flight and session is not None and io is not None:
            self._send(session, io)

    def _send(self, session: SessionId, io: IoThread, started: Sequence[Held] = ()) -> None:
        batch = self._sending
        self._in_flight = True

        def call() -> None:
            try:
                if self._first is not None:
                    self._first()
                answer = Finished(self.finish(session, batch, started))
                if due_soon(outcome.delay_s for outcome in batch if not isinstance(outcome, Completed)):
                    self._store.notify(DUE_TOPIC)
            except QueueError as error:
                answer = Finished(None, str(error))
            if started:
                self._answer(_marked(started, answer))
            self._answer(answer)

        io.run(call)

    def failed(self) -> float:
        """Record a failed send, and return the jittered seconds until the retry; 0 if the batch is dropped."""
        self.retry_s = next_pause_s(self.retry_s, *RETRY_S, self._draw())
        self._in_flight = False
        if self._is_session_over:
            self._is_session_over = False
            self._forget_batch()
            return 0.0
        return self.retry_s

    def settled(self) -> list[Outcome | Completed]:
        """Remove and return the batch that the store has confirmed."""
        self.retry_s = 0.0
        self._in_flight = self._is_session_over = False
        return self._forget_batch()

    def _forget_batch(self) -> list[Outcome | Completed]:
        batch, self._sending = self._sending, []
        self._jobs -= jobs_in(batch)
        return batch

    def drop(self) -> None:
        """Discard the outcomes of an ended session. A batch in flight still gets its reply.

        A batch awaiting a retry is dropped too. Its retry could fall between two sessions, blocking the next for ever.
        """
        self._waiting.clear()
        self._recounts.clear()
        self._jobs = jobs_in(self._sending)
        self._is_session_over = self._in_flight
        if not self._in_flight:
            self._forget_batch()

    def rest(self) -> list[Outcome]:
        """Return all unconfirmed outcomes, one per job."""
        return outcomes_in(self._sending + self._waiting)


def _marked(started: Sequence[Held], answer: Finished) -> Marked:
    if answer.receipt is None:
        return Marked(error=answer.error)
    refused = tuple(held.token for held in answer.receipt.unmarked)
    return Marked(tuple(held.token for held in started if held.token not in refused), refused)


def frees_nothing(end: Outcome | Completed) -> bool:
    """Return whether this is a batched job's completion without a result. Such jobs have no key, limit or workflow."""
    if isinstance(end, Completed):
        return True
    return end.kind is OutcomeKind.COMPLETED and end.result is None and split_id(end.held.id) is not None


def batch_size(outcomes: Sequence[Outcome | Completed]) -> int:
    """Return how many of the first outcomes fit in one store call."""
    room = BATCH_MAX_BYTES
    for number, outcome in enumerate(outcomes[:BATCH_MAX]):
        if not isinstance(outcome, Completed) and (outcome.error or outcome.result or outcome.state):
            room -= len(outcome.error or b"") + len(outcome.result or b"")
            room -= sum(len(write.data or b"") for write in outcome.state.writes) if outcome.state else 0
            if room < 0:
                return max(number, 1)
    return min(len(outcomes), BATCH_MAX)
