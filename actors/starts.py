"""Jobs with keys on a node: each starts only with the store's leave, and under a rate the leader hears when it has."""

from __future__ import annotations

import math
from contextlib import suppress
from itertools import islice
from typing import TYPE_CHECKING, Final

from callboard.actors.marks import AGE_S, LOOK_S
from callboard.core.errors import QueueError
from callboard.core.messages import StartsAnswered
from callboard.core.notes.starts import give_leave_back, take_leave, tell_started
from callboard.core.notes.values import ABSENT
from callboard.core.records import Step
from callboard.core.running.runs import EndKind

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.actors.io_thread import IoThread
    from callboard.core.ports import Executor, JobStore
    from callboard.core.records import Hand, Held, TakenJob, Token
    from callboard.core.running.runs import RunEnd

PAUSE_MAX_S: Final = 0.25
"""Between two looks while jobs wait for a slot, and between two tries while the store is away."""
_PART: Final = 1_000


class Starts:
    """Of one Worker. One call of the store at a time, on the thread of its outcomes."""

    def __init__(self, store: JobStore, executor: Executor, answer: Callable[[StartsAnswered], None]) -> None:
        """`answer` tells the Worker, from the I/O thread."""
        self._store = store
        self._executor = executor
        self._answer = answer
        self._waiting: dict[Token, Hand] = {}  # for their leave
        self._untold: dict[Token, int] = {}  # they count for a rate; the version of each one's note
        self._begun_s: dict[Token, float] = {}
        self._busy = False
        self._pause_s = LOOK_S
        self._again_s = -math.inf

    def without_gated(self, hands: Sequence[Hand]) -> list[Hand]:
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
        asked = [hand.job for hand in islice(self._waiting.values(), _PART)]
        if asked or started:
            self._busy = True
            io.run(lambda: self._call(asked, started))
            return None
        pause_s = LOOK_S if self._begun_s else self._pause_s
        self._pause_s = min(2 * pause_s, PAUSE_MAX_S)
        return pause_s if self._untold else None

    def _call(self, asked: Sequence[TakenJob], started: Sequence[Held]) -> None:
        """On the I/O thread. A leave that was taken by a call without an answer is lost: its job is let in anew."""
        try:
            if started:
                tell_started(self._store, started)
            free, counted, refused = take_leave(self._store, asked) if asked else ([], [], [])
        except QueueError as error:
            self._answer(StartsAnswered(error=str(error)))
            return
        self._answer(StartsAnswered(tuple(free), tuple(counted), tuple(refused), tuple(run.token for run in started)))

    def answered(self, message: StartsAnswered, now_s: float) -> tuple[list[Hand], list[TakenJob]]:
        """Those that may start, in the order in which they came, and those that may not."""
        self._busy, self._pause_s = False, LOOK_S
        self._again_s = now_s + PAUSE_MAX_S if message.error else -math.inf
        for token in message.told:
            self._untold.pop(token, None)
        counted = {token: version for token, version in message.counted if token in self._waiting}
        self._untold |= counted
        may = {*message.free, *counted}
        hands = [self._waiting.pop(token) for token in list(self._waiting) if token in may]
        return hands, [self._waiting.pop(token).job for token in message.refused if token in self._waiting]

    def ended(self, end: RunEnd, job: TakenJob, io: IoThread) -> None:
        """If the run never started, its leave goes back: before its outcome, which the same thread sends."""
        version = self._untold.pop(end.token, ABSENT)
        if version != ABSENT and end.kind in {EndKind.NOT_STARTED, EndKind.UNKNOWN_JOB}:
            io.run(lambda: self._give_back(job.id, version))

    def _give_back(self, job_id: str, version: int) -> None:
        with suppress(QueueError):  # the job is let in anew then, and its outcome tells that the store is away
            give_leave_back(self._store, job_id, version)

    def withdraw(self) -> list[Hand]:
        """Those that still wait for their leave: they will not start here."""
        waiting, self._waiting = self._waiting, {}
        return list(waiting.values())

    def drop(self) -> None:
        """The session is over. A call on its way is answered all the same."""
        self._waiting.clear()
        self._untold.clear()
