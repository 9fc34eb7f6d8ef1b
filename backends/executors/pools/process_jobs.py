"""The jobs sent to one process, by their positions in its ring buffer, with one object per piece of an assignment."""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import compress
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.shared_memory import MASK, RING
from callboard.core.execution.process_death import SlotState
from callboard.core.records import Token, TokenRange

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import AssignedRange, TakenJob

_SAME: Final = re.compile(rb"(?s)\x00+|\x02+|\x05+|\x06+|.").match
"""Matches a sequence of one of the states that are searched for: QUEUED, COMPLETED, RETURNED, PASSED."""
_QUEUED: Final = int(SlotState.QUEUED)
_COLLECTED: Final = int(SlotState.COLLECTED)


@dataclass(slots=True, eq=False)
class Piece:
    """Jobs of one assignment that were sent together. Their indices are consecutive and don't wrap around the ring.

    Attributes:
        first: The first job's index in the worker process.
        expected_s: The expected duration of each; UNKNOWN if their name has never run here.
        taken_back: They were revoked, and keep their positions until the worker process has skipped them.
    """

    first: int
    jobs: int
    assigned: AssignedRange
    expected_s: float
    timeout_s: float
    taken_back: bool = False


@dataclass(slots=True)
class Span:
    """A range of `jobs` jobs within a piece, starting at index `number`."""

    number: int
    piece: Piece
    jobs: int = 1

    @property
    def token(self) -> Token:
        """The first job's token."""
        piece = self.piece
        token, offset = piece.assigned.job.token, self.number - piece.first
        return Token(token[0], token[1] + offset) if offset else token

    @property
    def tokens(self) -> TokenRange:
        """The token range of its jobs."""
        return TokenRange(self.token, self.jobs)

    @property
    def job(self) -> TakenJob:
        """The first job."""
        return self.piece.assigned.at(self.number - self.piece.first)

    @property
    def assigned(self) -> AssignedRange:
        """Its jobs, as an assignment."""
        offset = self.number - self.piece.first
        return self.piece.assigned.part(offset, offset + self.jobs)


def in_order(spans: Iterable[Span]) -> list[Span]:
    """Sort spans by index."""
    return sorted(spans, key=attrgetter("number"))


class ProcessJobs:
    """The map from ring positions to pieces.

    Attributes:
        next: The next job index. Neither it nor any higher one has been used.
    """

    def __init__(self, ring_buffer: memoryview) -> None:
        self.next = 1
        self._ring_buffer = ring_buffer
        self._pieces: list[Piece | None] = [None] * RING
        ring_buffer[:] = bytes([_COLLECTED]) * RING

    def room(self, jobs: int) -> int:
        """Advance `next` to a free position, and return how many of `jobs` fit from there."""
        pieces = self._pieces
        while pieces[self.next & MASK] is not None:  # a long job keeps its position while the ring wraps around
            self.next += 1
        if jobs == 1:
            return 1
        at = self.next & MASK
        wanted = pieces[at : at + jobs]
        return next(compress(range(jobs), wanted), len(wanted))

    def add(self, piece: Piece) -> None:
        """Add a piece, which must start at `next` and fit."""
        at, jobs = piece.first & MASK, piece.jobs
        if jobs == 1:
            self._pieces[at], self._ring_buffer[at] = piece, _QUEUED
        else:
            self._pieces[at : at + jobs] = [piece] * jobs
            self._ring_buffer[at : at + jobs] = bytes([_QUEUED]) * jobs
        self.next += jobs

    def free(self, index: int, jobs: int) -> None:
        """Free positions to which the worker process no longer writes."""
        at = index & MASK
        if jobs == 1:
            self._pieces[at], self._ring_buffer[at] = None, _COLLECTED
        else:
            self._pieces[at : at + jobs] = [None] * jobs
            self._ring_buffer[at : at + jobs] = bytes([_COLLECTED]) * jobs

    def take_back(self, span: Span) -> None:
        """Mark jobs as revoked. Their positions stay occupied."""
        at, piece = span.number & MASK, span.piece
        revoked = Piece(piece.first, piece.jobs, piece.assigned, piece.expected_s, piece.timeout_s, taken_back=True)
        self._pieces[at : at + span.jobs] = [revoked] * span.jobs

    def one(self, index: int) -> Span | None:
        """Return the job with this index, or None if it no longer has a position."""
        piece = self._pieces[index & MASK]
        return Span(index, piece) if piece is not None and 0 <= index - piece.first < piece.jobs else None

    def each(self) -> list[Span]:
        """Return each job that was not revoked, in order."""
        return in_order(
            Span(piece.first & ~MASK | at, piece)
            for at, piece in enumerate(self._pieces)
            if piece is not None and not piece.taken_back
        )

    def find(self, token: Token) -> Span | None:
        """Return the job with this token, or None if it is absent or revoked."""
        for piece in set(self._pieces):
            if piece is not None and not piece.taken_back and piece.assigned.tokens.among({token}):
                index = piece.first + token.seq - piece.assigned.job.token.seq
                if self._pieces[index & MASK] is piece:
                    return Span(index, piece)
        return None

    def spans(self, states: bytes, state: int) -> Iterator[tuple[int, Piece, int]]:
        """Yield the longest ranges of jobs that have this state in a copy of the ring, as a Span's fields."""
        pieces = self._pieces
        at = states.find(state)
        while at >= 0:
            piece, stop = pieces[at], at + 1
            if piece is not None:
                if piece.jobs > 1 and (same := _SAME(states, at, (piece.first & MASK) + piece.jobs)):
                    stop = same.end()
                    if pieces[at:stop].count(piece) < stop - at:  # some belong to other jobs by now
                        stop = next(one for one in range(at, stop) if pieces[one] is not piece)
                yield piece.first & ~MASK | at, piece, stop - at
            at = states.find(state, stop)
