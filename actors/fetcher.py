"""What a Worker gets from the store: its rows, one take at a time, so that outcomes never wait behind a heap of them.

And what pushes give it: these jobs come with a ring, and run at once.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

from callboard.core.codec import SEALED
from callboard.core.errors import QueueError
from callboard.core.messages import TakeAnswered
from callboard.core.records import AssignedRange

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.actors.io_thread import IoThread
    from callboard.core.ports import JobStore, Subscription
    from callboard.core.records import Held, SessionId, TakenJob, Token


class Fetcher:
    """Takes of one Worker. Besides the one under way at most one waits: it will see whatever rings until it begins."""

    def __init__(
        self, store: JobStore, queues: Sequence[str], answer: Callable[[TakeAnswered], None],
        start: Callable[[TakenJob], None],
    ) -> None:
        """`answer` tells the Worker, from the I/O thread; `start` has a job run, from the bells' thread."""
        self._store = store
        self._queues = queues
        self._answer = answer
        self._start = start
        self._session: SessionId | None = None
        self._waits = False
        self._runs = False
        self._given: Subscription | None = None
        self._hearing: SessionId | None = None
        self._healed: set[Token] = set()
        self._telling = threading.Lock()

    def hear(self, session: SessionId, pool: str) -> None:
        """Hear of what pushes give to this pool in a new session."""
        self.close()
        self._healed.clear()
        self._hearing = session

        def given(job: TakenJob) -> None:
            """From the bells' thread. Healing may have been quicker than this ring, and the job have ended since."""
            with self._telling:
                if session != self._hearing or job.token in self._healed:
                    return
                if job.body.startswith(SEALED):  # this node can't open it
                    self._answer(TakeAnswered(session, (AssignedRange.of(job),), healing=False))
                else:
                    self._start(job)

        self._given = self._store.hear(session, pool, given)

    def close(self) -> None:
        """Hear no more: once this returns, nothing is started any more."""
        with self._telling:
            self._hearing = None
        if self._given is not None:
            self._given.close()

    def ask(self, session: SessionId, io: IoThread, *, poll: bool = False) -> None:
        """Take what is assigned to the session; a poll only where no take is under way."""
        self._session = session  # for the one that waits, too
        if self._waits or (poll and self._runs):
            return
        self._waits = True
        io.run(self._next)

    def heal(self, session: SessionId, io: IoThread, holding: Sequence[Held]) -> None:
        """Take what is assigned, and what the session runs by the store and `holding` does not name."""
        io.run(lambda: self._call(session, holding))

    def _next(self) -> None:
        """On the I/O thread, as the rest."""
        self._waits, self._runs = False, True  # who rings from now on may come too late for this one
        try:
            if self._session is not None:
                self._call(self._session, None)
        finally:
            self._runs = False

    def _call(self, session: SessionId, holding: Sequence[Held] | None) -> None:
        healing = holding is not None
        try:
            answer = TakeAnswered(session, self._store.take(session, self._queues, holding).hands, healing)
        except QueueError as error:
            answer = TakeAnswered(session, (), healing, str(error))
        if healing:
            with self._telling:
                self._healed.update(hand.job.token for hand in answer.hands if len(hand.bodies) == 1)  # as a ring
                self._answer(answer)
        elif answer.hands or answer.error:
            self._answer(answer)
