"""Start marks, which record in the store that a run has begun.

They are written in batches after the start, except for "careful" jobs, which wait for their mark before starting.
"""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

from callboard.core.definitions.retry import next_pause_s
from callboard.core.errors import QueueError
from callboard.core.messages import Marked

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.actors.framework.io_thread import IoThread
    from callboard.core.ports import Executor, JobStore
    from callboard.core.records import Held, SessionId, TakenJob, Token

POLL_S: Final = 0.005
"""Delay from a start to the first check. Shorter runs are never marked, and cost no store call."""
CHECK_MAX_S: Final = 0.1
"""Maximum interval between checks while a job has not started. A measured wait can be too long by this much."""
AGE_S: Final = 0.004
"""Minimum time between first seeing a run as started and marking it."""
RETRY_S: Final = (0.05, 2.0)
"""Initial and maximum backoff before failed marks are resent."""


class StartMarks:
    """The writer of start marks. One store call runs at a time; later starts go with the next.

    The I/O thread starts a careful job as soon as its mark is stored. Only in that gap can a job be charged for a run
    that never began.

    Attributes:
        pause_s: The interval from the last check to the next.
        retry_s: The backoff before failed marks are resent; 0 while writes succeed.
        started_s: The start times of the jobs that were running at the last check.
    """

    def __init__(
        self,
        store: JobStore,
        executor: Executor,
        answer: Callable[[Marked], None],
        draw: Callable[[], float] = random.random,
        send_with_ends: Callable[[Sequence[Held]], bool] = lambda _started: False,
    ) -> None:
        """Start empty. `answer` replies to the Worker from the I/O thread; `draw` provides jitter.

        `send_with_ends` offers marks to a write of outcomes, and returns whether that has taken them.
        """
        self._send_with_ends = send_with_ends
        self._draw = draw
        self._store = store
        self._executor = executor
        self._answer = answer
        self._marked: set[Token] = set()
        self._begun_s: dict[Token, float] = {}
        self.started_s: dict[Token, float] = {}
        self._asked: dict[Token, Held] = {}
        self._asking: dict[Token, Held] = {}
        self._busy = False
        self._again = False
        self.pause_s = POLL_S
        self.retry_s = 0.0

    def ask(self, tokens: Iterable[Token], held: Mapping[Token, TakenJob]) -> None:
        """Queue marks for careful jobs that wait to start."""
        for token in tokens:
            job = held.get(token)
            if job is not None:
                self._asked[token] = job.held

    def forget(self, token: Token) -> None:
        """Drop the queued mark of a job that has ended or was released."""
        if self._asked:
            self._asked.pop(token, None)

    def poll(self, session: SessionId, io: IoThread, held: Mapping[Token, TakenJob], now_s: float) -> float | None:
        """Mark the started runs. Return the seconds until the next check; None if all are marked or a call is pending.

        Runs too young to mark are rechecked soon. An unstarted job waits either for other jobs, whose ends trigger a
        check, or for a new worker process, which does not. For that case the checks continue with backoff.
        """
        if self._busy:
            self._again = True
            return None
        self._marked = {token for token in self._marked if token in held}
        seen_s, self._begun_s = self._begun_s, {}
        due: list[Held] = []
        young = False
        running = self._executor.running()
        self.started_s = {run.token: run.started_boot_s for run in running}
        for run in running:
            if run.token in self._marked or (job := held.get(run.token)) is None:
                continue
            if run.begun:
                self._begun_s[run.token] = seen_s.get(run.token, now_s)
            if run.begun and now_s - self._begun_s[run.token] >= AGE_S:  # a process may be preempted as it starts
                due.append(job.held)
            else:
                young = True
        if due or self._asked:
            self._asking, self._asked = self._asked, {}
            self._busy, self._again = True, False
            careful = tuple(self._asking.values())
            # These may start once their marks are sent: if a power cut loses the marks, one start goes uncounted.
            early = [one.token for one in careful if one.token in held and not held[one.token].at_most_once]
            if careful or not self._send_with_ends(due):
                io.run(lambda: self._call(session, careful, due, early))
        if young:
            self.pause_s = POLL_S
        elif len(self._marked) + len(due) < len(held):
            self.pause_s = next_pause_s(self.pause_s, POLL_S, CHECK_MAX_S)
        else:
            return None
        return self.pause_s

    def _call(self, session: SessionId, careful: Sequence[Held], due: Sequence[Held], early: Sequence[Token]) -> None:
        """Write the marks and start the careful jobs, on the I/O thread."""
        begun = {held.token for held in due}

        def sent() -> None:
            begun.update(early)
            self._executor.admit(early)

        try:
            others = self._store.mark_started(session, (*careful, *due), sent if early else None)
        except QueueError as error:
            self._answer(Marked(error=str(error)))
            return
        refused = {held.token for held in others}
        asked = [held.token for held in careful]
        self._executor.admit(
            [token for token in asked if token not in refused], [token for token in asked if token in refused]
        )
        marked = tuple(held.token for held in (*careful, *due) if held.token not in refused)
        self._answer(Marked(marked, tuple(begun & refused)))

    def answered(self, message: Marked) -> bool:
        """Process the store's reply, setting `retry_s` on failure. Return whether a check is due."""
        self._busy = False
        asking, self._asking = self._asking, {}
        if message.error:
            self.retry_s = next_pause_s(self.retry_s, *RETRY_S, self._draw())
            self._asked = {**asking, **self._asked}
            return False
        self.retry_s = 0.0
        self._marked.update(message.marked)
        return self._again or bool(self._asked)

    def drop(self) -> None:
        """Discard the state of an ended session. A call in flight still gets its reply."""
        self._marked.clear()
        self._begun_s.clear()
        self._asked.clear()
        self._asking.clear()
