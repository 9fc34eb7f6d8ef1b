"""Jobs that travel together: a pack into the store, a hand to a node, a run of them that has completed.

Those of one pack are alike but for their bodies. Their ids, refs and tokens count on from the first one's, so each of
these values names its first job, and stands for exactly the single jobs that it gives.
"""

from bisect import bisect_right
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate
from typing import NamedTuple, TypeVar, overload

from callboard.core.records.jobs import Held, NewJob, Outcome, OutcomeKind, TakenJob, Token
from callboard.core.storing.ids import id_after, ids_from

T = TypeVar("T")


class NewPack(NamedTuple):
    """Two or more new jobs for one row: see `core.storing.packs.packable`.

    Attributes:
        job: the first one; its id is the first of a new head (`core/storing/ids.py`).
        bodies: of all, the first one too.
    """

    job: NewJob
    bodies: Sequence[bytes]

    def at(self, place: int) -> NewJob:
        """One of its jobs."""
        return replace(self.job, id=id_after(self.job.id, place), body=self.bodies[place])

    def each(self) -> list[NewJob]:
        """All of them."""
        return [self.at(place) for place in range(len(self.bodies))]


class TokenRun(NamedTuple):
    """So many jobs of one hand, from this token on."""

    token: Token
    jobs: int = 1

    def each(self) -> list[Token]:
        """Their tokens."""
        epoch, seq = self.token
        return [Token(epoch, one) for one in range(seq, seq + self.jobs)]

    def among(self, tokens: Collection[Token]) -> list[Token]:
        """Those of them that are in a set or a dict, for the price of the smaller one."""
        if self.jobs < len(tokens):
            return [token for token in self.each() if token in tokens]
        till = self.token[0], self.token[1] + self.jobs
        return [token for token in tokens if self.token <= token < till]


class Hand(NamedTuple):
    """Jobs that follow each other in a pack, and were given to one pool at once.

    Where they are several, none has had a run before, or is careful.

    Attributes:
        job: the first one.
        bodies: of all, the first one too.
    """

    job: TakenJob
    bodies: tuple[bytes, ...]

    @classmethod
    def of(cls, job: TakenJob) -> "Hand":
        """A hand of one."""
        return cls(job, (job.body,))

    @property
    def tokens(self) -> TokenRun:
        """Of all its jobs."""
        return TokenRun(self.job.token, len(self.bodies))

    def held(self, offset: int) -> Held:
        """Names the job that is so many behind the first."""
        job = self.job
        return Held(job.ref + offset, id_after(job.id, offset), Token(job.token[0], job.token[1] + offset))

    def at(self, offset: int) -> TakenJob:
        """That job."""
        job = self.job
        return TakenJob._make((*self.held(offset), *job[3:5], self.bodies[offset], *job[6:])) if offset else job

    def each(self) -> list[TakenJob]:
        """All of them."""
        return [self.at(offset) for offset in range(len(self.bodies))]

    def part(self, start: int, stop: int) -> "Hand":
        """Those from one offset up to, but without, another; one at least."""
        return self if stop - start == len(self.bodies) else Hand(self.at(start), self.bodies[start:stop])


class Completed(NamedTuple):
    """So many jobs of one hand, from this one on, have completed and returned nothing."""

    held: Held
    jobs: int

    @property
    def tokens(self) -> TokenRun:
        """Of all its jobs."""
        return TokenRun(self.held.token, self.jobs)

    def each(self) -> list[Outcome]:
        """The same, job by job."""
        ref, job_id, (epoch, seq) = self.held
        return [Outcome(Held(ref + offset, one, Token(epoch, seq + offset)), OutcomeKind.COMPLETED)
                for offset, one in enumerate(ids_from(job_id, self.jobs))]


def outcomes_in(ends: Iterable[Outcome | Completed]) -> list[Outcome]:
    """One for each job."""
    return [one for end in ends for one in (end.each() if isinstance(end, Completed) else (end,))]


def jobs_in(ends: Iterable[Outcome | Completed]) -> int:
    """How many they are."""
    return sum(end.jobs if isinstance(end, Completed) else 1 for end in ends)


class _Singly(Sequence[T]):
    """Groups of jobs as one sequence of jobs, which are made only when they are asked for."""

    __slots__ = ("_ends",)

    def __init__(self, sizes: Iterable[int]) -> None:
        self._ends = [0, *accumulate(sizes)]

    def _at(self, group: int, offset: int) -> T:
        """One item of a group: each subclass makes its own."""
        raise NotImplementedError

    def __len__(self) -> int:
        return self._ends[-1]

    def __iter__(self) -> Iterator[T]:
        ends = self._ends
        return (self._at(group, offset) for group in range(len(ends) - 1)
                for offset in range(ends[group + 1] - ends[group]))

    @overload
    def __getitem__(self, index: int) -> T: ...
    @overload
    def __getitem__(self, index: slice) -> tuple[T, ...]: ...
    def __getitem__(self, index: int | slice) -> T | tuple[T, ...]:
        if isinstance(index, slice):
            return tuple(self[one] for one in range(len(self))[index])
        index = range(len(self))[index]
        group = bisect_right(self._ends, index) - 1
        return self._at(group, index - self._ends[group])

    def __eq__(self, other: object) -> bool:
        return tuple(self) == (tuple(other) if isinstance(other, _Singly) else other)  # pyright: ignore[reportUnknownArgumentType]  # of any jobs

    def __hash__(self) -> int:
        return hash(tuple(self))

    def __add__(self, other: Iterable[T]) -> tuple[T, ...]:
        return *self, *other

    def __radd__(self, other: tuple[T, ...]) -> tuple[T, ...]:
        """Behind a tuple only: `+=` would make one of a list."""
        return (*other, *self) if type(other) is tuple else NotImplemented

    def __repr__(self) -> str:
        return repr(tuple(self))


class NewJobs(_Singly[NewJob]):
    """What one push writes. Who takes it job by job gets the same jobs as who takes its packs."""

    __slots__ = ("parts",)

    def __init__(self, parts: Sequence[NewJob | NewPack]) -> None:
        """Of single jobs and packs, in their order."""
        super().__init__(len(part.bodies) if isinstance(part, NewPack) else 1 for part in parts)
        self.parts = parts

    def _at(self, group: int, offset: int) -> NewJob:
        part = self.parts[group]
        return part.at(offset) if isinstance(part, NewPack) else part


class TakenJobs(_Singly[TakenJob]):
    """What one act gave a node. A node hands its hands on; all others may take it for a tuple of jobs."""

    __slots__ = ("hands",)

    def __init__(self, hands: Iterable[Hand] = ()) -> None:
        """Of these, in their order."""
        self.hands = tuple(hands)
        super().__init__(len(hand.bodies) for hand in self.hands)

    def _at(self, group: int, offset: int) -> TakenJob:
        return self.hands[group].at(offset)
