"""A pool's part in `prefetch.py`: when a job that holds a key completes, one that waits there for it starts at once.

The store hears of that before it hears of any further end of this pool. Until then the job that has completed holds the
key for its successor: so the leader, who knows nothing of it yet, gives the key to nobody else.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from callboard.core.records import Held, Token

PATIENCE_S: Final = 2.0
"""For so long a successor waits on its node, and takes the room of another job there. Then it goes back to its line."""


class Handover(NamedTuple):
    """A key went from a run that has completed to another one."""

    giver: Held
    taker: Held


def chains_of(handovers: Iterable[Handover]) -> list[tuple[Held, ...]]:
    """The runs through whose hands each key went; the last one has it. The store takes a chain whole, or not."""
    by_last: dict[Token, tuple[Held, ...]] = {}
    for giver, taker in handovers:
        by_last[taker.token] = (*by_last.pop(giver.token, (giver,)), taker)
    return list(by_last.values())


class PoolKeys:
    """Who in a pool holds a key that may be handed over, and who waits for one."""

    def __init__(self) -> None:
        """Nobody."""
        self._holders: dict[Token, str] = {}
        self._successors: dict[Token, tuple[str, float]] = {}  # their keys, and since when; the oldest first

    @property
    def successors(self) -> Iterable[Token]:
        """Those that wait."""
        return self._successors.keys()

    def __len__(self) -> int:
        """How many wait."""
        return len(self._successors)

    def __contains__(self, token: object) -> bool:
        """Whether a run is a successor that waits."""
        return token in self._successors

    def holds(self, token: Token, key: str) -> None:
        """A run has its key."""
        self._holders[token] = key

    def follows(self, token: Token, key: str, now_s: float) -> None:
        """A run is a successor, or is so still."""
        self._successors.setdefault(token, (key, now_s))

    def waits_no_more(self, token: Token) -> None:
        """A run starts by the store's word, or goes back."""
        self._successors.pop(token, None)

    def completed(self, token: Token) -> Token | None:
        """The successor that holds the key of this run from now on; None: there is none."""
        key = self._holders.pop(token, None)
        if key is None:
            return None
        taker = next((one for one, (wanted, _) in self._successors.items() if wanted == key), None)
        if taker is not None:
            del self._successors[taker]
            self._holders[taker] = key
        return taker

    def overdue(self, now_s: float) -> list[Token]:
        """Successors that have waited long enough, and are none from now on."""
        tokens = [token for token, (_, since_s) in self._successors.items() if now_s - since_s >= PATIENCE_S]
        for token in tokens:
            del self._successors[token]
        return tokens

    def keep(self, held: Container[Token]) -> None:
        """Forget the holders that the pool has no more."""
        self._holders = {token: key for token, key in self._holders.items() if token in held}


class PoolTurns:
    """A pool's jobs with serial keys. A follower starts when the store has confirmed its predecessor's completion."""

    def __init__(self) -> None:
        """Start without jobs."""
        self._runs: dict[Token, tuple[str, str]] = {}  # each one's key and job id
        self._followers: dict[Token, tuple[tuple[str, str], float]] = {}  # the same of its predecessor, and since when

    def __len__(self) -> int:
        """Return how many followers wait."""
        return len(self._followers)

    def __contains__(self, token: object) -> bool:
        """Return whether a run is a follower that waits."""
        return token in self._followers

    def add(self, run: Held, key: str, follows: str, now_s: float) -> None:
        """Note a run of a serial key; `follows` is its predecessor's id, or empty if it has the turn."""
        self._runs[run.token] = key, run.id
        if follows:
            self._followers[run.token] = (key, follows), now_s

    def completed(self, token: Token) -> Token | None:
        """Return the follower that has the turn after this run, if it waits here."""
        ended = self._runs.pop(token, None)
        if ended is None:
            return None
        taker = next((one for one, (before, _) in self._followers.items() if before == ended), None)
        if taker is not None:
            del self._followers[taker]
        return taker

    def waits_no_more(self, token: Token) -> None:
        """Forget a follower that was cancelled or recalled."""
        if self._followers.pop(token, None) is not None:
            del self._runs[token]

    def stranded(self, held: Container[Token], now_s: float) -> list[Token]:
        """Remove and return the followers that have waited too long, or whose predecessor is not in the pool."""
        self._runs = {token: run for token, run in self._runs.items() if token in held or token in self._followers}
        patient = {before: token for token, (before, since_s) in self._followers.items()
                   if now_s - since_s < PATIENCE_S}
        hopeful: set[Token] = set()
        for token in self._runs.keys() - self._followers.keys():
            last = token
            while (follower := patient.pop(self._runs[last], None)) is not None:
                hopeful.add(follower)
                last = follower
        tokens = sorted(self._followers.keys() - hopeful)
        for token in tokens:
            self.waits_no_more(token)
        return tokens
