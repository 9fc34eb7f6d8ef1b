"""The jobs of a pool that wait outside of its children, and those that a child keeps a slot for.

A job that may have killed a node may do so again as soon as it starts. Its own mark tells then that it had started; but
a careful job beside it, marked and not started yet, would be charged for nothing. So a pool tries suspects one by one:
the next careful job is marked when the one before has ended, or has run for a while.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, TypeAlias

from callboard.core.running.placement import UNKNOWN, Need
from callboard.core.running.prefetch import HELD_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.core.records import Hand, TakenJob, Token

SUSPECT_S: Final = 0.2
"""A suspect that has run for so long is none any more: what kills at once has done it by then."""

Waiting: TypeAlias = "tuple[Hand, float, float]"
"""Jobs for a child, with what each is expected to take and its time limit, in seconds."""


class Kept(dict["Token", Waiting]):
    """Careful jobs that one child has a slot kept free for, until they are admitted.

    Attributes:
        running: careful jobs that it has been given.
        suspect: the one among these and those, while it has not run for a while.
    """

    def __init__(self) -> None:
        """Nothing is kept."""
        super().__init__()
        self.running = 0
        self.suspect: Token | None = None

    def keep(self, waiting: Waiting) -> None:
        """Keep a slot free for it."""
        job = waiting[0].job
        self[job.token] = waiting
        if job.suspect:
            self.suspect = job.token

    def admit(self, token: Token) -> Waiting:
        """It is given to the child now. Raises KeyError when nothing is kept for it."""
        self.running += 1
        return self.pop(token)

    def ended(self, job: TakenJob) -> None:
        """A job of the child has ended, or was taken back."""
        if job.careful:
            self.running -= 1
            self.trust(job.token)

    def trust(self, token: Token) -> None:
        """It is no suspect, or no more."""
        if self.suspect == token:
            self.suspect = None


class Line:
    """The hands that wait: suspects apart, as they take turns."""

    def __init__(self) -> None:
        """Nobody waits."""
        self._plain: deque[Hand] = deque()
        self._suspects: deque[Hand] = deque()

    def __bool__(self) -> bool:
        """Whether one waits."""
        return bool(self._plain or self._suspects)

    def add(self, hand: Hand) -> None:
        """At the end."""
        (self._suspects if hand.job.suspect else self._plain).append(hand)

    def add_first(self, hands: Sequence[Hand]) -> None:
        """At the head, in their order."""
        for hand in reversed(hands):
            (self._suspects if hand.job.suspect else self._plain).appendleft(hand)

    def ready(self, *, suspect: bool) -> bool:
        """Whether one may go; while there is a suspect, no other suspect may."""
        return bool(self._plain or (self._suspects and not suspect))

    def look(self, expected: Callable[[str], float | None], *, suspect: bool) -> Iterator[tuple[float, Need, int]]:
        """What may go, in order, for `placement.place`, which looks no further than it has to."""
        if self._suspects and not suspect:
            job = self._suspects[0].job
            yield expected(job.name) or UNKNOWN, Need.CHILD if job.losses else Need.SLOT, 1
        name, jobs, most = "", 0, 2  # hands of one name go together: ever more, as long as there is room
        for job, bodies in self._plain:
            if jobs and (jobs >= most or job.name != name or job.at_most_once):
                yield expected(name) or UNKNOWN, Need.ROOM, jobs
                jobs, most = 0, min(2 * most, HELD_MAX)
            if job.at_most_once:
                yield expected(job.name) or UNKNOWN, Need.SLOT, 1
            else:
                name, jobs = job.name, jobs + len(bodies)
        if jobs:
            yield expected(name) or UNKNOWN, Need.ROOM, jobs

    def take(self, jobs: int, *, suspect: bool) -> list[Hand]:
        """The next so many that `look` has shown, which are of one group."""
        if self._suspects and not suspect:
            return [self._suspects.popleft()]
        plain = self._plain
        hands: list[Hand] = []
        while jobs > 0:
            hands.append(hand := plain.popleft())
            jobs -= len(hand.bodies)
        if jobs:
            size = len(hands[-1].bodies)
            plain.appendleft(hands[-1].part(size + jobs, size))
            hands[-1] = hands[-1].part(0, size + jobs)
        return hands

    def remove(self, token: Token) -> bool:
        """Take a job out; whether it was there."""
        for hands in (self._plain, self._suspects):
            for at, hand in enumerate(hands):
                offset, jobs = token.seq - hand.job.token.seq, len(hand.bodies)
                if token.epoch == hand.job.token.epoch and 0 <= offset < jobs:
                    del hands[at]
                    for start, stop in ((offset + 1, jobs), (0, offset)):
                        if start < stop:
                            hands.insert(at, hand.part(start, stop))
                    return True
        return False

    def recall(self) -> list[Hand]:
        """Take out those that are no suspects."""
        hands = list(self._plain)
        self._plain.clear()
        return hands

    def clear(self) -> list[Hand]:
        """Take all out."""
        hands = [*self._suspects, *self.recall()]
        self._suspects.clear()
        return hands
