"""Key handover within a pool: when a key's holder ends, a prefetched job (`prefetch.py`) starts at once.

The handover is stored before any further outcome of the pool. Until then the ended job holds the key for its
prefetched job, so the leader, which does not know yet, gives the key to no other job.
"""

from __future__ import annotations

from collections import Counter
from heapq import merge
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.caches import transient_cache
from callboard.core.storage.permits import keys_awaited

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from callboard.core.records import Held, Token
    from callboard.core.storage.key_spec import KeySpec

PATIENCE_S: Final = 2.0
"""Maximum time for which a prefetched job waits on a node before returning to its wait list."""
PER_HOLDER_MAX: Final = 4
"""Maximum prefetched jobs for each holder of a key. On a busy cluster, a refill takes as long as several jobs."""
OVERTAKE_MAX_S: Final = 0.8
"""The time for which later prefetched jobs may pass one because their costs fit better."""


class Handover(NamedTuple):
    """The transfer of a key from an ended run to another run."""

    giver: Held
    taker: Held


def chains_of(handovers: Iterable[Handover]) -> list[tuple[Held, ...]]:
    """Link handovers into chains of runs, each ending at the key's holder. The store applies a chain atomically."""
    by_last: dict[Token, tuple[Held, ...]] = {}
    for giver, taker in handovers:
        by_last[taker.token] = (*by_last.pop(giver.token, (giver,)), taker)
    return list(by_last.values())


KeyCosts = frozenset[tuple[str, int]]


@transient_cache
def _key_costs(spec: KeySpec, keys: tuple[str, ...]) -> KeyCosts:
    return frozenset((key, spec.cost(key)) for key in keys)


@transient_cache
def _without_costs(keys: KeyCosts) -> frozenset[str]:
    return frozenset(key for key, _ in keys)


def _covers(held: KeyCosts, needs: KeyCosts) -> bool:
    """Return whether a holder has all of these keys, at these costs or higher ones."""
    if needs <= held:
        return True
    costs = dict(held)
    return all(cost <= costs.get(key, 0) for key, cost in needs)


class _Waiter(NamedTuple):
    """A prefetched job: the keys that it needs from one holder, all its keys, its arrival and earliest start."""

    needs: KeyCosts
    keys: KeyCosts
    since_s: float
    not_before_s: float

    @property
    def first_key(self) -> str:
        return min(self.needs)[0]


class PoolKeys:
    """A pool's holders of keys, and the prefetched jobs that wait for them."""

    def __init__(self) -> None:
        self._holders: dict[Token, KeyCosts] = {}
        self._prefetched: dict[Token, _Waiter] = {}  # oldest first
        self._by_key: dict[str, dict[Token, _Waiter]] = {}  # the same, by the first key that each needs

    @property
    def prefetched(self) -> Iterable[Token]:
        """The waiting prefetched jobs."""
        return self._prefetched.keys()

    def __len__(self) -> int:
        """Return how many prefetched jobs wait."""
        return len(self._prefetched)

    def __contains__(self, token: object) -> bool:
        """Return whether a run is a waiting prefetched job."""
        return token in self._prefetched

    @property
    def givers(self) -> frozenset[Token]:
        """The holders whose keys prefetched jobs wait for, at any cost."""
        if not self._prefetched:
            return frozenset()
        wanted = {waiter.needs for waiter in self._prefetched.values()}
        wanted_keys = set(map(_without_costs, wanted))
        return frozenset(
            token
            for token, keys in self._holders.items()
            if keys in wanted or any(map(_without_costs(keys).issuperset, wanted_keys))
        )

    @property
    def stock(self) -> int:
        """The fewest prefetched jobs that need all of a holder's keys. For so many jobs, ends may wait."""
        waiting = Counter(waiter.needs for waiter in self._prefetched.values())
        holders = Counter(self._holders.values()) if waiting else Counter[KeyCosts]()
        return min((waiting[keys] // jobs for keys, jobs in holders.items()), default=0)

    def holds(self, token: Token, spec: KeySpec) -> None:
        """Record that a run holds its keys."""
        self._holders[token] = _key_costs(spec, spec.keys)

    def follows(self, token: Token, spec: KeySpec, now_s: float, not_before_s: float = 0.0) -> None:
        """Record a run as prefetched, unless it already is one."""
        if token not in self._prefetched:
            needs = _key_costs(spec, keys_awaited(spec))
            keys = _key_costs(spec, spec.keys)
            waiter = self._prefetched[token] = _Waiter(needs, keys, now_s, not_before_s)
            self._by_key.setdefault(waiter.first_key, {})[token] = waiter

    def waits_no_more(self, token: Token) -> None:
        """Forget a prefetched job that got its key from the store, or is being released."""
        if (waiter := self._prefetched.pop(token, None)) is not None:
            key = waiter.first_key
            del self._by_key[key][token]
            if not self._by_key[key]:
                del self._by_key[key]

    def ended(self, token: Token, now_s: float = 0.0) -> Token | None:
        """Pass an ended run's keys to a prefetched job whose rates have room, and return that job."""
        keys = self._holders.pop(token, None)
        if keys is None or (taker := self._best_fit(keys, now_s)) is None:
            return None
        self._holders[taker] = self._prefetched[taker].keys
        self.waits_no_more(taker)
        return taker

    def _best_fit(self, keys: KeyCosts, now_s: float) -> Token | None:
        """Return the oldest of the jobs that use most of a holder's share, or one that may not be passed any more."""
        costs: dict[Token, int] = {}
        lines = [self._by_key[key].items() for key, _ in sorted(keys) if key in self._by_key]
        for token, waiter in lines[0] if len(lines) == 1 else merge(*lines, key=lambda item: item[1].since_s):
            if waiter.not_before_s <= now_s and _covers(keys, waiter.needs):
                if waiter.needs <= keys or now_s - waiter.since_s >= OVERTAKE_MAX_S:
                    return token
                costs[token] = sum(cost for _, cost in waiter.needs)
        return max(costs, key=costs.__getitem__, default=None)

    def held_by(self, token: Token) -> KeyCosts:
        """Return a run's keys with their costs."""
        return self._holders.get(token, frozenset())

    def overdue(self, now_s: float) -> list[Token]:
        """Remove and return the prefetched jobs that have waited too long."""
        tokens = [token for token, waiter in self._prefetched.items() if now_s - waiter.since_s >= PATIENCE_S]
        for token in tokens:
            self.waits_no_more(token)
        return tokens

    def keep(self, held: Container[Token]) -> None:
        """Forget the holders that are no longer in the pool."""
        self._holders = {token: keys for token, keys in self._holders.items() if token in held}


class PoolTurns:
    """A pool's jobs with serial keys. A follower starts when the store has confirmed its predecessor's completion."""

    def __init__(self) -> None:
        self._runs: dict[Token, tuple[str, str]] = {}  # each one's key and job id
        self._followers: dict[Token, tuple[tuple[str, str], float]] = {}  # the same of its predecessor, and since when

    def __len__(self) -> int:
        """Return how many followers wait."""
        return len(self._followers)

    def __contains__(self, token: object) -> bool:
        """Return whether a run is a follower that waits."""
        return token in self._followers

    def add(self, run: Held, key: str, follows: str, now_s: float) -> None:
        """Record a run of a serial key; `follows` is its predecessor's id, or empty if it has the turn."""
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
        in_time = {
            before: token for token, (before, since_s) in self._followers.items() if now_s - since_s < PATIENCE_S
        }
        reachable: set[Token] = set()
        for token in self._runs.keys() - self._followers.keys():
            last = token
            while (follower := in_time.pop(self._runs[last], None)) is not None:
                reachable.add(follower)
                last = follower
        tokens = sorted(self._followers.keys() - reachable)
        for token in tokens:
            self.waits_no_more(token)
        return tokens
