"""The jobs that a pool holds, by their tokens: one object for each hand, one for a job only when it is asked for."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from callboard.core.records import AssignedRange, Completed, Outcome, OutcomeKind, TakenJob, Token, TokenRange, jobs_in
from callboard.core.storage.assignments import HAND_PLACES, hands_of

if TYPE_CHECKING:
    from collections.abc import Iterator


@dataclass(slots=True)
class _Open:
    """A hand of many, and a bit for each of its jobs that is still held."""

    hand: AssignedRange
    seq: int
    bits: int

    def among(self, run: TokenRange) -> int:
        """The bits of those that are in the run."""
        shift, bits = run.token.seq - self.seq, (1 << run.jobs) - 1
        return self.bits & (bits << shift if shift >= 0 else bits >> -shift)


def _runs(bits: int) -> Iterator[tuple[int, int]]:
    """Where the bits are set: from one offset up to another."""
    while bits:
        lowest = bits & -bits
        behind = bits + lowest  # the carry runs through the lowest ones
        yield lowest.bit_length() - 1, (behind & -behind).bit_length() - 1
        bits &= behind


def _key(token: Token) -> tuple[int, int]:
    return token.epoch, token.seq // HAND_PLACES


class HeldJobs(Mapping[Token, TakenJob]):
    """One thread changes it; others may look a job up."""

    def __init__(self) -> None:
        """Nothing is held."""
        self._single: dict[Token, TakenJob] = {}
        self._many: dict[tuple[int, int], list[_Open]] = {}
        self._in_many = 0

    def lacks(self, hand: AssignedRange) -> list[AssignedRange]:
        """Those of these jobs that are not held."""
        if len(hand.bodies) == 1:
            return [] if hand.job.token in self else [hand]
        run = hand.tokens
        if run.among(self._single) or any(one.among(run) for one in self._many.get(_key(run.token), ())):
            return hands_of(job for job in hand.each() if job.token not in self)
        return [hand]

    def add(self, hand: AssignedRange) -> None:
        """Hold jobs that it lacks."""
        token, jobs = hand.job.token, len(hand.bodies)
        if jobs == 1:
            self._single[token] = hand.job
        else:
            self._many.setdefault(_key(token), []).append(_Open(hand, token.seq, (1 << jobs) - 1))
            self._in_many += jobs

    def completed(self, run: TokenRange) -> list[Outcome | Completed]:
        """What the store is to be told of those of a run that are held, and have completed."""
        if run.jobs == 1 and (job := self._single.get(run.token)) is not None:
            return [Outcome(job.held, OutcomeKind.COMPLETED)]
        found: list[Outcome | Completed] = [
            Completed(one.hand.held(start), stop - start)
            for one in self._many.get(_key(run.token), ()) for start, stop in _runs(one.among(run))]
        if self._single and jobs_in(found) < run.jobs:
            found += [end for token in run.among(self._single) for end in self.completed(TokenRange(token))]
        return found

    def release(self, run: TokenRange) -> TakenJob | None:
        """Hold these no more. Returns a job that is like them but for id, token and body; None: none was held."""
        key, like, before = _key(run.token), None, self._in_many
        opens = self._many.get(key, ())
        for one in opens:
            if bits := one.among(run):
                one.bits ^= bits
                self._in_many -= bits.bit_count()
                like = one.hand.job
        if left := [one for one in opens if one.bits]:
            self._many[key] = left
        else:
            self._many.pop(key, None)
        if self._single and before - self._in_many < run.jobs:
            for token in run.among(self._single):
                like = self._single.pop(token)
        return like

    def pop(self, token: Token) -> TakenJob | None:
        """Hold one job no more; None: it was not held."""
        job = self._single.pop(token, None)
        if job is None and (job := self.get(token)) is not None:
            self.release(TokenRange(token))
        return job

    def clear(self) -> None:
        """Hold nothing any more."""
        self._single, self._many, self._in_many = {}, {}, 0

    def body_bytes(self) -> int:
        """Of all that are held."""
        return sum(len(job.body) for job in self._single.values()) + sum(
            sum(map(len, one.hand.bodies[start:stop]))
            for opens in self._many.values() for one in opens for start, stop in _runs(one.bits))

    def _open(self, token: Token) -> _Open | None:
        for one in self._many.get(_key(token), ()):
            if token.seq >= one.seq and one.bits >> (token.seq - one.seq) & 1:
                return one
        return None

    def __contains__(self, token: object) -> bool:
        """Whether the job is held."""
        return token in self._single or (
            bool(self._many) and isinstance(token, Token) and self._open(token) is not None)

    def __getitem__(self, token: Token) -> TakenJob:
        """The job. Raises KeyError."""
        job = self._single.get(token)
        if job is not None:
            return job
        one = self._open(token)
        if one is None:
            raise KeyError(token)
        return one.hand.at(token.seq - one.seq)

    def __iter__(self) -> Iterator[Token]:
        """All tokens."""
        yield from self._single
        for (epoch, _), opens in self._many.items():
            for one in opens:
                for start, stop in _runs(one.bits):
                    yield from TokenRange(Token(epoch, one.seq + start), stop - start).each()

    def __len__(self) -> int:
        """How many jobs."""
        return len(self._single) + self._in_many
