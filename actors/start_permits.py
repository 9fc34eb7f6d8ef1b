"""Jobs with keys on a node: each starts only with the store's leave, or with the key of one that has completed here.

Under a rate the leader hears when it has.
"""

from __future__ import annotations

import math
from collections import deque
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.actors.start_marks import AGE_S, LOOK_S
from callboard.core.errors import QueueError
from callboard.core.execution.runs import EndKind
from callboard.core.kv.admission import SUCCESSORS_TOPIC
from callboard.core.kv.start_permits import give_leave_back, hand_over, take_leave, tell_started
from callboard.core.kv.values import ABSENT
from callboard.core.limits.handover import Handover, PoolKeys, PoolTurns
from callboard.core.messages import StartsAnswered
from callboard.core.records import Completed, OutcomeKind, Step

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Mapping, Sequence

    from callboard.actors.io_thread import IoThread
    from callboard.core.execution.runs import RunEnd
    from callboard.core.ports import Executor, JobStore, Subscription
    from callboard.core.records import AssignedRange, Held, Outcome, TakenJob, Token

PAUSE_MAX_S: Final = 0.25
"""Between two looks while jobs wait for a slot or a key, and between two tries while the store is away."""
_PART: Final = 1_000


class StartPermits:
    """Of one Worker. One call of the store at a time, on the thread of its outcomes."""

    def __init__(self, store: JobStore, executor: Executor, answer: Callable[[StartsAnswered], None],
                 wake: Callable[[], None]) -> None:
        """`answer` tells the Worker, from the I/O thread; `wake` has it look, from the bells' thread."""
        self._wake = wake
        self._store = store
        self._executor = executor
        self._answer = answer
        self._waiting: dict[Token, AssignedRange] = {}  # for their leave
        self._untold: dict[Token, int] = {}  # they count for a rate; the version of each one's note
        self._begun_s: dict[Token, float] = {}
        self._busy = False
        self._pause_s = LOOK_S
        self._again_s = -math.inf
        self._keys = PoolKeys()
        self._turns = PoolTurns()
        self._handovers: deque[Handover] = deque()  # that the store has to hear of; the I/O thread takes them
        self._bell: Subscription | None = None
        self._reread_s = -math.inf  # when the successors' notes are due to be read again

    @property
    def successors(self) -> int:
        """How many jobs wait here for their keys."""
        return len(self._keys) + len(self._turns)

    def without_gated(self, hands: Sequence[AssignedRange]) -> list[AssignedRange]:
        """Keep those that need leave; returns the others. A failed() is no start."""
        self._waiting |= {hand.job.token: hand for hand in hands if hand.job.gated and hand.job.step is Step.HANDLE}
        return [hand for hand in hands if hand.job.token not in self._waiting]

    def stirred(self) -> bool:
        """Slots came free. Returns True if a job under a rate may start now."""
        self._pause_s = LOOK_S
        return bool(self._untold)

    def look(self, io: IoThread, held: Mapping[Token, TakenJob], now_s: float) -> float | None:
        """Ask and tell the store what is due; seconds until the next look. None: nothing, or an answer is to come."""
        if self._busy:
            return None
        if now_s < self._again_s:
            return self._again_s - now_s
        self._untold = {token: version for token, version in self._untold.items() if token in held}
        begun = [run.token for run in self._executor.running() if run.begun] if self._untold else []
        self._begun_s = {token: self._begun_s.get(token, now_s) for token in begun if token in self._untold}
        # Not at once: a child may be put aside between its word and the job's first line.
        started = [held[token].held for token, seen_s in self._begun_s.items() if now_s - seen_s >= AGE_S][:_PART]
        self._keys.keep(held)
        overdue = {*self._keys.overdue(now_s), *self._turns.stranded(held, now_s)}
        asked = self._to_ask(now_s)
        if asked or started:
            self._busy = True
            io.run(lambda: self._call(asked, started, overdue))
            return None
        pause_s = LOOK_S if self._begun_s else self._pause_s
        self._pause_s = min(2 * pause_s, PAUSE_MAX_S)
        if not self._keys:
            return pause_s if self._untold else PAUSE_MAX_S if self._turns else None
        reread_s = max(0.0, self._reread_s - now_s)
        return min(pause_s, reread_s) if self._untold else reread_s

    def _to_ask(self, now_s: float) -> list[TakenJob]:
        """Those that have come; and successors after a ring, or now and then, for that may be lost."""
        asked = [token for token in self._waiting if token not in self._keys and token not in self._turns]
        if now_s >= self._reread_s:
            self._reread_s = now_s + PAUSE_MAX_S
            asked += self._keys.successors
        return [self._waiting[token].job for token in islice(asked, _PART)]

    def _rung(self) -> None:
        """From the bells' thread. A pool without successors asks nothing for it."""
        self._reread_s = -math.inf
        if self._keys or self._busy:
            self._wake()

    def _call(self, asked: Sequence[TakenJob], started: Sequence[Held], overdue: Container[Token]) -> None:
        """On the I/O thread. A leave that was taken by a call without an answer is lost: its job is let in anew."""
        try:
            if started:
                tell_started(self._store, started)
            leave = take_leave(self._store, asked, overdue)
        except QueueError as error:
            self._answer(StartsAnswered(error=str(error)))
            return
        self._answer(StartsAnswered(
            tuple(leave.free), tuple(leave.counted), tuple(leave.refused), tuple(run.token for run in started),
            holders=tuple(leave.holders), successors=tuple(leave.successors), serial=tuple(leave.serial)))

    def answered(self, message: StartsAnswered, now_s: float) -> tuple[list[AssignedRange], list[TakenJob]]:
        """Those that may start, in the order in which they came, and those that may not."""
        self._busy, self._pause_s = False, LOOK_S
        self._again_s = now_s + PAUSE_MAX_S if message.error else -math.inf
        for token in message.told:
            self._untold.pop(token, None)
        counted = {token: version for token, version in message.counted if token in self._waiting}
        self._untold |= counted
        self._note_keys(message, now_s)
        may = {*message.free, *counted}
        return (self.withdraw([token for token in self._waiting if token in may]),
                [hand.job for hand in self.withdraw(message.refused)])

    def _note_keys(self, message: StartsAnswered, now_s: float) -> None:
        """Who waits no more has taken a key over meanwhile, or has gone back."""
        for token, key in message.holders:
            if token in self._waiting:
                self._keys.holds(token, key)
        for token, key in message.successors:
            if token in self._waiting:
                self._keys.follows(token, key, now_s)
        for token, key, follows in message.serial:
            if token in self._waiting:
                self._turns.add(self._waiting[token].job.held, key, follows, now_s)
        if self._keys and self._bell is None:  # most pools never have one
            self._bell = self._store.listen(SUCCESSORS_TOPIC, self._rung)
            self._reread_s = -math.inf

    def completed(self, runs: Iterable[Held]) -> list[AssignedRange]:
        """The successors that take the keys of these over, and start. Before their outcomes go to the outbox."""
        handovers = [Handover(run, self._waiting[taker].job.held) for run in runs
                     if (taker := self._keys.completed(run.token)) is not None]
        self._handovers += handovers
        return self.withdraw([one.taker.token for one in handovers])

    def confirmed(self, batch: Iterable[Outcome | Completed], stale: Container[Held]) -> list[AssignedRange]:
        """Return the followers that have their serial key's turn, now that the store has taken these outcomes."""
        return self.withdraw([taker for end in batch if not isinstance(end, Completed)
                              and end.kind is OutcomeKind.COMPLETED and end.held not in stale
                              and (taker := self._turns.completed(end.held.token)) is not None])

    def tell_handovers(self) -> None:
        """On the I/O thread, before any outcome is sent. Raises as the store; then they are told the next time."""
        told = [self._handovers[at] for at in range(len(self._handovers))]
        hand_over(self._store, told)
        for _ in told:
            self._handovers.popleft()

    def ended(self, end: RunEnd, job: TakenJob, io: IoThread) -> None:
        """If the run never started, its leave goes back: before its outcome, which the same thread sends."""
        version = self._untold.pop(end.token, ABSENT)
        if version != ABSENT and end.kind in {EndKind.NOT_STARTED, EndKind.UNKNOWN_JOB}:
            io.run(lambda: self._give_back(job.id, version))

    def _give_back(self, job_id: str, version: int) -> None:
        with suppress(QueueError):  # the job is let in anew then, and its outcome tells that the store is away
            give_leave_back(self._store, job_id, version)

    def withdraw(self, tokens: Iterable[Token] | None = None) -> list[AssignedRange]:
        """Those of these, or of all, that still wait for their leave: they do so no more."""
        found = [token for token in (self._waiting if tokens is None else tokens) if token in self._waiting]
        for token in found:
            self._keys.waits_no_more(token)
            self._turns.waits_no_more(token)
        return [self._waiting.pop(token) for token in found]

    def drop(self) -> None:
        """The session is over. A call on its way is answered all the same."""
        self._waiting.clear()
        self._untold.clear()
        self._keys = PoolKeys()
        self._turns = PoolTurns()

    def close(self) -> None:
        """The Worker ends: nothing starts any more."""
        self.drop()
        if self._bell is not None:
            self._bell.close()
