"""The work of one worker process: the jobs sent to it, their states, and its load."""

from __future__ import annotations

from bisect import bisect_right
from itertools import accumulate, starmap
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.pools.pending_jobs import Kept
from callboard.backends.executors.pools.process_jobs import Piece, ProcessJobs, Span, in_order
from callboard.backends.executors.shared_memory import MASK, REVOKED, SharedState
from callboard.backends.executors.wire import BATCH_MAX_BYTES, ToProcess, frame
from callboard.core.errors import QueueError
from callboard.core.execution.placement import UNKNOWN, ProcessLoad
from callboard.core.execution.process_death import SlotState
from callboard.core.lifecycle import isolated
from callboard.core.records import Token, TokenRange

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.pools.pending_jobs import Waiting
    from callboard.backends.executors.pools.process_socket import ProcessSocket
    from callboard.backends.executors.shared_memory import Barrier
    from callboard.core.records import AssignedRange

_COMPLETED: Final = int(SlotState.COMPLETED)
_QUEUED: Final = int(SlotState.QUEUED)
_RETURNED: Final = int(SlotState.RETURNED)
_PASSED: Final = int(SlotState.PASSED)
_OVER: Final = (_COMPLETED, _RETURNED, _PASSED)
_PIECES_MAX: Final = 100
"""The maximum number of pieces in a frame, which the worker process decodes all at once."""


class ProcessWork:
    """One worker process's slots and jobs, guarded by the pool's lock.

    Attributes:
        jobs: Its jobs by index: those held, and those revoked and not yet skipped.
        ended: The number of jobs that ran and ended in it, with any outcome.
        alone: It holds a job that needs the worker process to itself.
        kept: The `careful` jobs for which it reserves slots until they are admitted.
        stalled: Its running jobs take longer than expected, so no more are queued behind them.
        warned: The time at which each job, by index, was interrupted for its time limit or a cancellation.
        overran, cancelled: The indices of jobs for which it is killed if they keep running.
        is_corrupt: Its shared memory is inconsistent, so a job must have overwritten it.
        revoked: Unstarted jobs with a lower index are revoked.
        unskipped: The number of revoked jobs that the worker process has yet to skip.
    """

    def __init__(self, slots: int, socket: ProcessSocket, memory: SharedState, barrier: Barrier) -> None:
        self._socket = socket
        self._memory = memory
        self._barrier = barrier
        self.jobs = ProcessJobs(memory.ring_buffer)
        self._slots_ever = slots
        self.slots = slots
        self.alone = False
        self.kept = Kept()
        self.stalled = False
        self.held = 0
        self.ended = 0
        self.warned: dict[int, float] = {}
        self.overran: set[int] = set()
        self.cancelled: set[int] = set()
        self.is_corrupt = False
        self.revoked = 0
        self.unskipped = 0
        self._work_s = 0.0
        self._unknown = 0

    def resize(self, slots: int) -> None:
        """Change the slots of a worker process that has several. What runs may stay in a slot beyond their number."""
        self.slots = slots
        self._slots_ever = max(self._slots_ever, slots)
        self._socket.write(frame(ToProcess.SLOTS, slots))

    @property
    def taken(self) -> int:
        """The number of its jobs, including those for which it reserves a slot."""
        return self.held + len(self.kept)

    def load(self) -> ProcessLoad:
        """Return the worker process's load, for placement."""
        slow = self.stalled or self._unknown or self.kept.running or self.kept
        return ProcessLoad(self.slots, self.held + len(self.kept), UNKNOWN if slow else self._work_s)

    def keep(self, waiting: Waiting) -> None:
        """Keep a slot free for a careful job."""
        self.kept.keep(waiting)
        self.alone = isolated(waiting[0].job.losses)

    def unkeep(self, token: Token) -> AssignedRange:
        """Cancel a job's slot reservation, and return the job. Raises KeyError if it has none."""
        assigned = self.kept.pop(token)[0]
        self.kept.trust(token)
        if not self.held and not self.kept:
            self.alone = False
        return assigned

    def admit(self, token: Token, default_timeout_s: float) -> list[AssignedRange]:
        """Start the job for which a slot is reserved; return it if it fits in no frame. Raises KeyError."""
        return self.give([self.kept.admit(token)], default_timeout_s)

    def give(self, ranges: Sequence[Waiting], default_timeout_s: float) -> list[AssignedRange]:
        """Send assignments, each with its jobs' expected duration and time limit. Return those that fit no frame."""
        given, batch_bytes = self.jobs, 0
        refused: list[AssignedRange] = []
        batch: list[Piece] = []
        for whole, expected_s, timeout_s in ranges:
            start, stop = 0, len(whole.bodies)
            while start < stop:
                behind, jobs = given.next, given.room(stop - start)
                if stop == 1:
                    assigned, size = whole, len(whole.job.body) + len(whole.job.error or b"") + len(whole.job.state)
                else:
                    assigned, size = _within_a_batch(whole.part(start, start + jobs))
                    jobs = len(assigned.bodies)
                piece = Piece(given.next, jobs, assigned, expected_s, timeout_s)
                given.add(piece)
                self.held += jobs
                if expected_s == UNKNOWN:
                    self._unknown += jobs
                else:
                    self._work_s += jobs * expected_s
                full = batch_bytes + size > BATCH_MAX_BYTES or len(batch) >= _PIECES_MAX
                if batch and (full or piece.first != behind):
                    refused += self._send(batch, default_timeout_s)
                    batch, batch_bytes = [], 0
                batch.append(piece)
                batch_bytes += size
                start += jobs
        return refused + self._send(batch, default_timeout_s)

    def _send(self, batch: list[Piece], default_timeout_s: float) -> list[AssignedRange]:
        """Send pieces with consecutive indices in one frame. Return those that fit no frame."""
        ranges = [(piece.assigned.job, piece.assigned.bodies[1:]) for piece in batch]
        try:
            self._socket.write(frame(ToProcess.RUN, batch[0].first, default_timeout_s, ranges))
        except QueueError:
            if len(batch) > 1:
                return [assigned for piece in batch for assigned in self._send([piece], default_timeout_s)]
            self.forget(Span(batch[0].first, batch[0], batch[0].jobs))
            return [batch[0].assigned]
        return []

    def forget(self, span: Span) -> None:
        """Forget jobs that have ended or that the worker process has skipped."""
        self._forget(span.number, span.piece, span.jobs)

    def _forget(self, first: int, piece: Piece, jobs: int) -> None:
        self.jobs.free(first, jobs)
        if piece.taken_back:
            self.unskipped -= jobs
        else:
            self._release(piece, jobs)
        if self.warned or self.cancelled:
            for index in range(first, first + jobs):
                self.warned.pop(index, None)
                self.overran.discard(index)
                self.cancelled.discard(index)

    def _release(self, piece: Piece, jobs: int) -> None:
        self.stalled = False
        self.held -= jobs
        if self.kept.running:
            self.kept.ended(piece.assigned.job)
        if self.held == 0:
            self._work_s = 0.0
            self._unknown = 0
            self.alone = False
        elif piece.expected_s == UNKNOWN:
            self._unknown -= jobs
        else:
            self._work_s -= jobs * piece.expected_s

    def collect(self) -> tuple[list[TokenRange], list[Span], list[Span]]:
        """Read the ring. Return the completed jobs (now forgotten), those with a result cell, and the skipped ones."""
        states, spans, held = self._memory.ring_buffer.tobytes(), self.jobs.spans, self.held
        completed: list[TokenRange] = []
        returned: list[Span] = []
        passed: list[Span] = []
        for index, piece, jobs in spans(states, _COMPLETED):
            if not piece.taken_back:
                token, offset = piece.assigned.job.token, index - piece.first
                completed.append(TokenRange(Token(token[0], token[1] + offset) if offset else token, jobs))
            self._forget(index, piece, jobs)
        self.ended += held - self.held
        if _RETURNED in states:
            self._barrier.cross()
            returned += starmap(Span, spans(states, _RETURNED))
        if _PASSED in states:
            marked = in_order(starmap(Span, spans(states, _PASSED)))
            passed += [span for span in marked if span.number < self.revoked]
            self.is_corrupt = self.is_corrupt or len(passed) < len(marked)
        return completed, returned, passed

    def states(self) -> dict[int, int]:
        """Return the state of each held job, by index."""
        ring_buffer = self._memory.ring_buffer
        return {entry.number: ring_buffer[entry.number & MASK] for entry in self.jobs.each()}

    def runs(self) -> list[tuple[Span, float]]:
        """Return the running jobs with their start times."""
        ring_buffer, one = self._memory.ring_buffer, self.jobs.one
        return [
            (entry, start_s)
            for index, start_s in self._memory.running(self._slots_ever)
            if ring_buffer[index & MASK] not in _OVER
            and (entry := one(index)) is not None
            and not entry.piece.taken_back
        ]

    def extensions_s(self) -> dict[int, float]:
        """Return the time that steps have added to their jobs' time limits, by index."""
        return self._memory.extensions_s(self._slots_ever)

    def begun(self) -> set[int]:
        """Return the indices of jobs whose own code has begun. Some may have ended since."""
        return self._memory.begun(self._slots_ever)

    def drop(self) -> int:
        """Forget all jobs, whatever their state, without reporting them. Return their number."""
        entries = self.jobs.each()
        for entry in entries:
            self.forget(entry)
        return len(entries) + len(self.take_kept())

    def take_kept(self) -> list[AssignedRange]:
        """Cancel all slot reservations, and return their jobs."""
        return [self.unkeep(token) for token in list(self.kept)]

    def take_back(self) -> list[AssignedRange]:
        """Revoke and return the unstarted jobs, in order. The worker process is guaranteed not to start them.

        Without a memory barrier, only jobs with a reserved slot, which the process does not know of, are returned here.
        The worker process then reports each of the others as not started.
        """
        kept = self.take_kept()
        self.revoked = self._memory.words[REVOKED] = self.jobs.next
        if not self._barrier.cross():
            return kept
        waiting = starmap(Span, self.jobs.spans(self._memory.ring_buffer.tobytes(), _QUEUED))
        taken = in_order(span for span in waiting if not span.piece.taken_back)
        for span in taken:
            self.jobs.take_back(span)
            self.unskipped += span.jobs
            self._release(span.piece, span.jobs)
        return [span.assigned for span in taken] + kept


def _within_a_batch(assigned: AssignedRange) -> tuple[AssignedRange, int]:
    """Return the leading jobs that fit one batch, at least one, and their size."""
    size = sum(map(len, assigned.bodies))
    if size > BATCH_MAX_BYTES and len(assigned.bodies) > 1:
        sizes = list(accumulate(map(len, assigned.bodies)))
        jobs = bisect_right(sizes, BATCH_MAX_BYTES, 1)
        return assigned.part(0, jobs), sizes[jobs - 1]
    return assigned, size
