"""How much work may wait ahead of slots, by what jobs of each name took so far.

In a child it is about 20 ms. In the pool it is at least that, and as much as the store takes to send the next job: a
slot that had to wait for it would stand idle after each job.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

T = TypeVar("T")

AHEAD_MAX_S: Final = 0.020
"""Expected work that may wait in a child before one more job is put behind it, in seconds."""
SUPPLY_MAX_S: Final = 1.0
"""Limit of what waits in a pool, in seconds of work: a more urgent job comes behind it."""
HELD_MAX: Final = 2_000
"""Limit of jobs in one child, running and waiting."""
PREFETCH_MAX: Final = 2_000
"""Limit of jobs of one pool that wait in its children: what a node's death would charge a loss for in vain."""
OVERHEAD_S: Final = 0.000_010
"""The least that a job costs its child, in seconds: it bounds how many no-op jobs wait."""
TAKE_MAX_BYTES: Final = 8 << 20
"""Arguments that one act of a store hands out, in bytes, and that wait in a pool beyond its slots' jobs."""
NAMES_MAX: Final = 4_000
"""Limit of names with an average of their own: as many as an app may register."""

_RISE: Final = 0.5  # a name that turned slow is believed at once,
_FALL: Final = 0.1  # one that turned fast only after some tens of runs
_KEPT: Final = 0.98  # of the supply at each arrival: it falls by half within 35 of them


@dataclass(slots=True)
class Average:
    """A moving average that rises fast and falls slowly: of seconds, or of bytes."""

    value: float

    def add(self, mean: float, count: int) -> None:
        """Take in `count` values with this mean."""
        share = _RISE if mean > self.value else _FALL
        weight = 1.0 - (1.0 - share) ** min(count, 100)
        self.value += weight * (mean - self.value)


class Handful:
    """How much one act of a store may still hand out. What exceeds the limit is the last: so a large job gets through.

    Attributes:
        left_bytes: 0 or less: nothing more.
    """

    __slots__ = ("left_bytes",)

    def __init__(self) -> None:
        """Nothing was handed out yet."""
        self.left_bytes = TAKE_MAX_BYTES

    def first(self, rows: Iterable[T], size: Callable[[T], int]) -> list[T]:
        """Those of the first rows that may be handed out; no more are read than these."""
        found: list[T] = []
        if self.left_bytes <= 0:
            return found
        for row in rows:
            found.append(row)
            self.left_bytes -= size(row)
            if self.left_bytes <= 0:
                break
        return found


class Expectations:
    """What a pool's jobs are expected to take, by name and for the mix of all."""

    def __init__(self) -> None:
        """Begin without knowledge: nothing waits behind a job of an unknown name."""
        self._by_name: dict[str, Average] = {}
        self._mix: Average | None = None
        self._body_bytes = Average(0.0)

    def weigh(self, count: int, body_bytes: int) -> None:
        """So many jobs came, with arguments of so many bytes together."""
        if count:
            self._body_bytes.add(body_bytes / count, count)

    def add(self, name: str, count: int, total_s: float) -> None:
        """`count` runs of that name took `total_s` seconds together."""
        if count < 1 or not 0.0 <= total_s < float("inf"):
            return
        mean_s = max(total_s / count, OVERHEAD_S)
        average = self._by_name.get(name)
        if average is not None:
            average.add(mean_s, count)
        elif len(self._by_name) < NAMES_MAX:
            self._by_name[name] = Average(mean_s)
        if self._mix is None:
            self._mix = Average(mean_s)
        else:
            self._mix.add(mean_s, count)

    def of(self, name: str) -> float | None:
        """Seconds that a job of this name is expected to take; None: unknown."""
        average = self._by_name.get(name)
        return None if average is None else average.value

    def pause_s(self, slots: int) -> float | None:
        """Seconds between two ends while so many slots work, by the mix that ran lately; None: unknown."""
        return None if self._mix is None or slots < 1 else self._mix.value / slots

    def room(self, children: int, slots: int, ahead_s: float = AHEAD_MAX_S) -> int:
        """How many jobs the pool may hold beyond its slots, by the mix that it ran lately: `ahead_s` for each slot.

        With large arguments it is less: they wait in the node's memory.
        """
        if self._mix is None or children < 1:
            return 0
        lanes = max(slots, children)
        fit = int(TAKE_MAX_BYTES / max(self._body_bytes.value, 1.0))
        return min(int(ahead_s / self._mix.value * lanes), children * HELD_MAX, PREFETCH_MAX, fit)


class Supply:
    """How much work a pool asks for ahead, so that its slots need not wait for the store.

    What slots stood idle between two arrivals is added, as long as the store gives all that was asked for: only then
    had it more. It shrinks slowly, so it comes to rest where slots hardly ever wait.

    Attributes:
        ahead_s: seconds of work for each slot.
    """

    def __init__(self) -> None:
        """Begin with the least."""
        self.ahead_s = AHEAD_MAX_S
        self._idle_s = 0.0
        self._free = 0.0
        self._seen_s = 0.0
        self._wanting = False
        self._ended: int | None = None

    def see(self, busy: int, slots: int, now_s: float) -> None:
        """So many jobs are in the pool now, running or waiting."""
        self._idle_s += self._free * (now_s - self._seen_s)
        self._free = max(0.0, 1.0 - busy / slots) if slots > 0 else 0.0
        self._seen_s = now_s

    def arrived(self, *, full: bool) -> None:
        """Jobs came, behind a `see` of before; `full`: the pool has all that it asked for."""
        if full and self._wanting:
            self.ahead_s = min(max(self.ahead_s * _KEPT + self._idle_s, AHEAD_MAX_S), SUPPLY_MAX_S)
        self._wanting = full
        self._idle_s = 0.0

    def stuck(self, ended: int, busy: int, slots: int, most: int) -> bool:
        """Whether jobs wait too long in the pool: other nodes may have slots for them. Then no more are asked for.

        They do if none has ended since this was asked before, and if they are more than twice what the pool would ask
        for at most: they came while its jobs were quicker.

        Args:
            ended: how many have ended so far.
            busy: how many are in the pool, running or waiting.
            slots: how many run side by side.
            most: the pool's capacity with SUPPLY_MAX_S of work ahead, by what its jobs took lately.
        """
        waiting = busy > slots
        stuck = waiting and (ended == self._ended or busy > 2 * most)
        self._ended = ended if waiting else None
        if stuck:
            self.ahead_s = 0.0
        return stuck
