"""The jobs that a pool holds, by token. Each assignment is one object, and per-job objects are built on demand."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from callboard.core.records import AssignedRange, Completed, Outcome, OutcomeKind, TakenJob, Token, TokenRange, jobs_in
from callboard.core.storage.assignments import ASSIGNMENT_SPAN, ranges_of

if TYPE_CHECKING:
    from collections.abc import Iterator


@dataclass(slots=True)
class _Open:
    """An assignment of several jobs, with a bit for each job that is still held."""

    assigned: AssignedRange
    seq: int
    bits: int

    def among(self, run: TokenRange) -> int:
        """Return the bits of the held jobs within a range."""
        shift, bits = run.token.seq - self.seq, (1 << run.jobs) - 1
        return self.bits & (bits << shift if shift >= 0 else bits >> -shift)


def _runs(bits: int) -> Iterator[tuple[int, int]]:
    """Yield the half-open ranges of set bits."""
    while bits:
        lowest = bits & -bits
        behind = bits + lowest  # the carry runs through the lowest ones
        yield lowest.bit_length() - 1, (behind & -behind).bit_length() - 1
        bits &= behind


def _key(token: Token) -> tuple[int, int]:
    return token.epoch, token.seq // ASSIGNMENT_SPAN


class HeldJobs(Mapping[Token, TakenJob]):
    """The held jobs by token. One thread modifies the mapping; others may look up jobs."""

    def __init__(self) -> None:
        self._single: dict[Token, TakenJob] = {}
        self._many: dict[tuple[int, int], list[_Open]] = {}
        self._in_many = 0

    def lacks(self, assigned: AssignedRange) -> list[AssignedRange]:
        """Return the parts of an assignment that are not held yet."""
        if len(assigned.bodies) == 1:
            return [] if assigned.job.token in self else [assigned]
        run = assigned.tokens
        if run.among(self._single) or any(one.among(run) for one in self._many.get(_key(run.token), ())):
            return ranges_of(job for job in assigned.each() if job.token not in self)
        return [assigned]

    def add(self, assigned: AssignedRange) -> None:
        """Add jobs, which must not be held yet."""
        token, jobs = assigned.job.token, len(assigned.bodies)
        if jobs == 1:
            self._single[token] = assigned.job
        else:
            self._many.setdefault(_key(token), []).append(_Open(assigned, token.seq, (1 << jobs) - 1))
            self._in_many += jobs

    def completed(self, run: TokenRange) -> list[Outcome | Completed]:
        """Return the completions to report to the store for the held jobs within a range."""
        if run.jobs == 1 and (job := self._single.get(run.token)) is not None:
            return [Outcome(job.held, OutcomeKind.COMPLETED)]
        found: list[Outcome | Completed] = [
            Completed(one.assigned.held(start), stop - start)
            for one in self._many.get(_key(run.token), ())
            for start, stop in _runs(one.among(run))
        ]
        if self._single and jobs_in(found) < run.jobs:
            found += [end for token in run.among(self._single) for end in self.completed(TokenRange(token))]
        return found

    def release(self, run: TokenRange) -> TakenJob | None:
        """Remove a range. Return a job that matches its jobs except in id, token and body, or None if none was held."""
        key, like, before = _key(run.token), None, self._in_many
        opens = self._many.get(key, ())
        for one in opens:
            if bits := one.among(run):
                one.bits ^= bits
                self._in_many -= bits.bit_count()
                like = one.assigned.job
        if left := [one for one in opens if one.bits]:
            self._many[key] = left
        else:
            self._many.pop(key, None)
        if self._single and before - self._in_many < run.jobs:
            for token in run.among(self._single):
                like = self._single.pop(token)
        return like

    def pop(self, token: Token) -> TakenJob | None:
        """Remove and return a job, or return None if it was not held."""
        job = self._single.pop(token, None)
        if job is None and (job := self.get(token)) is not None:
            self.release(TokenRange(token))
        return job

    def clear(self) -> None:
        """Remove all jobs."""
        self._single, self._many, self._in_many = {}, {}, 0

    def body_bytes(self) -> int:
        """Return the total size of the held jobs' bodies."""
        return sum(len(job.body) for job in self._single.values()) + sum(
            sum(map(len, one.assigned.bodies[start:stop]))
            for opens in self._many.values()
            for one in opens
            for start, stop in _runs(one.bits)
        )

    def _open(self, token: Token) -> _Open | None:
        for one in self._many.get(_key(token), ()):
            if token.seq >= one.seq and one.bits >> (token.seq - one.seq) & 1:
                return one
        return None

    def __contains__(self, token: object) -> bool:
        """Return True if the job is held."""
        return token in self._single or (
            bool(self._many) and isinstance(token, Token) and self._open(token) is not None
        )

    def __getitem__(self, token: Token) -> TakenJob:
        """Return a held job. Raises KeyError."""
        job = self._single.get(token)
        if job is not None:
            return job
        one = self._open(token)
        if one is None:
            raise KeyError(token)
        return one.assigned.at(token.seq - one.seq)

    def __iter__(self) -> Iterator[Token]:
        """Iterate over the tokens."""
        yield from self._single
        for (epoch, _), opens in self._many.items():
            for one in opens:
                for start, stop in _runs(one.bits):
                    yield from TokenRange(Token(epoch, one.seq + start), stop - start).each()

    def __len__(self) -> int:
        """Return the number of held jobs."""
        return len(self._single) + self._in_many
