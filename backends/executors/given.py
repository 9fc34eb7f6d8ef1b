"""The jobs that one child was given, by their places in its ring: one object for each piece of a hand."""

from __future__ import annotations

import re
from dataclasses import dataclass
from itertools import compress
from operator import attrgetter
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.shared import MASK, RING
from callboard.core.records import Token, TokenRun
from callboard.core.running.childdeath import SlotState

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from callboard.core.records import Hand, TakenJob

_SAME: Final = re.compile(rb"(?s)\x00+|\x02+|\x05+|\x06+|.").match
"""As far as one of the states goes that are looked for: QUEUED, COMPLETED, RETURNED, PASSED."""
_QUEUED: Final = int(SlotState.QUEUED)
_COLLECTED: Final = int(SlotState.COLLECTED)


@dataclass(slots=True, eq=False)
class Piece:
    """Jobs of a hand that a child got together. Their indices count on, and don't go round the end of the ring.

    Attributes:
        first: the child's index of the first one.
        expected_s: for each; UNKNOWN where their name never ran here.
        taken_back: they stay until the child has passed over them.
    """

    first: int
    jobs: int
    hand: Hand
    expected_s: float
    timeout_s: float
    taken_back: bool = False


@dataclass(slots=True)
class Span:
    """So many jobs of a piece, from this index on."""

    number: int
    piece: Piece
    jobs: int = 1

    @property
    def token(self) -> Token:
        """Of the first one."""
        piece = self.piece
        token, offset = piece.hand.job.token, self.number - piece.first
        return Token(token[0], token[1] + offset) if offset else token

    @property
    def tokens(self) -> TokenRun:
        """Of all."""
        return TokenRun(self.token, self.jobs)

    @property
    def job(self) -> TakenJob:
        """The first one."""
        return self.piece.hand.at(self.number - self.piece.first)

    @property
    def hand(self) -> Hand:
        """All."""
        offset = self.number - self.piece.first
        return self.piece.hand.part(offset, offset + self.jobs)


def in_order(spans: Iterable[Span]) -> list[Span]:
    """By their indices."""
    return sorted(spans, key=attrgetter("number"))


class Given:
    """Which piece each place of the ring belongs to.

    Attributes:
        next: no job has had this index, or a higher one.
    """

    def __init__(self, ring: memoryview) -> None:
        """All places are free."""
        self.next = 1
        self._ring = ring
        self._pieces: list[Piece | None] = [None] * RING
        ring[:] = bytes([_COLLECTED]) * RING

    def room(self, jobs: int) -> int:
        """Move `next` to a free place; for how many of these there is room from there on."""
        pieces = self._pieces
        while pieces[self.next & MASK] is not None:  # a long job keeps its place while the ring goes round
            self.next += 1
        if jobs == 1:
            return 1
        at = self.next & MASK
        wanted = pieces[at : at + jobs]
        return next(compress(range(jobs), wanted), len(wanted))

    def add(self, piece: Piece) -> None:
        """It begins at `next`, and there is room for it."""
        at, jobs = piece.first & MASK, piece.jobs
        if jobs == 1:
            self._pieces[at], self._ring[at] = piece, _QUEUED
        else:
            self._pieces[at : at + jobs] = [piece] * jobs
            self._ring[at : at + jobs] = bytes([_QUEUED]) * jobs
        self.next += jobs

    def free(self, index: int, jobs: int) -> None:
        """The child writes to these places no more."""
        at = index & MASK
        if jobs == 1:
            self._pieces[at], self._ring[at] = None, _COLLECTED
        else:
            self._pieces[at : at + jobs] = [None] * jobs
            self._ring[at : at + jobs] = bytes([_COLLECTED]) * jobs

    def take_back(self, span: Span) -> None:
        """Their places stay taken."""
        at, piece = span.number & MASK, span.piece
        ghost = Piece(piece.first, piece.jobs, piece.hand, piece.expected_s, piece.timeout_s, taken_back=True)
        self._pieces[at : at + span.jobs] = [ghost] * span.jobs

    def one(self, index: int) -> Span | None:
        """The job of this index, if it has its place still."""
        piece = self._pieces[index & MASK]
        return Span(index, piece) if piece is not None and 0 <= index - piece.first < piece.jobs else None

    def each(self) -> list[Span]:
        """All that were not taken back, one by one, in order."""
        return in_order(Span(piece.first & ~MASK | at, piece) for at, piece in enumerate(self._pieces)
                        if piece is not None and not piece.taken_back)

    def find(self, token: Token) -> Span | None:
        """The job with this token, unless it was taken back."""
        for piece in set(self._pieces):
            if piece is not None and not piece.taken_back and piece.hand.tokens.among({token}):
                index = piece.first + token.seq - piece.hand.job.token.seq
                if self._pieces[index & MASK] is piece:
                    return Span(index, piece)
        return None

    def spans(self, states: bytes, state: int) -> Iterator[tuple[int, Piece, int]]:
        """The jobs that have this state in a copy of the ring, as many together as can be: a Span's fields."""
        pieces = self._pieces
        at = states.find(state)
        while at >= 0:
            piece, stop = pieces[at], at + 1
            if piece is not None:
                if piece.jobs > 1 and (same := _SAME(states, at, (piece.first & MASK) + piece.jobs)):
                    stop = same.end()
                    if pieces[at:stop].count(piece) < stop - at:  # some are another's by now
                        stop = next(one for one in range(at, stop) if pieces[one] is not piece)
                yield piece.first & ~MASK | at, piece, stop - at
            at = states.find(state, stop)
