"""Prefetch sizing, from the measured duration of each job type.

A worker process buffers about 20 ms of work. A pool buffers at least that, and enough to cover the time that the store
takes to send the next job. Otherwise a slot would idle after each job.

Durations are learned when jobs end, so they miss the running jobs that turn out to be slow. A full pool therefore also
counts its ends: it prefetches no more than it has just got through, and releases the jobs that wait too long.
"""

from __future__ import annotations

import math
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


AHEAD_MAX_S: Final = 0.020
"""The most expected work, in seconds, behind which another job may queue in a worker process."""
SHARED_COMMITS_S: Final = 0.25
"""The least work to prefetch while steps queue for their node's commits."""
SUPPLY_MAX_S: Final = 1.0
"""The most work that a pool prefetches, in seconds. A more urgent job has to wait behind it."""
CHECK_S: Final = 0.25
"""The interval at which a full pool checks how long its prefetched jobs have waited."""
HELD_MAX: Final = 2_000
"""The maximum number of jobs in one worker process, running or waiting."""
PREFETCH_MAX: Final = 2_000
"""The maximum number of jobs waiting in a pool's processes. A node's death leaves each one's start unconfirmed."""
OVERHEAD_S: Final = 0.000_010
"""The minimum cost of a job, in seconds. It bounds the number of prefetched no-op jobs."""
TAKE_MAX_BYTES: Final = 8 << 20
"""The maximum size of the arguments that one store operation assigns, and that a pool prefetches."""
NAMES_MAX: Final = 4_000
"""The maximum number of job types with their own average: as many as an app may register."""

_RISE: Final = 0.5  # the average follows a slowdown at once
_FALL: Final = 0.1  # and a speedup only after tens of executions
_KEPT: Final = 0.98  # the supply's decay per arrival: it halves within 35
_BRIEF_ENDS: Final = 2  # for each slot, within the time that a prefetched job may usually wait
_CHECKS_KEPT: Final = math.ceil(SUPPLY_MAX_S / CHECK_S) + 2


@dataclass(slots=True)
class Average:
    """A moving average that rises fast and falls slowly: of seconds, or of bytes."""

    value: float

    def add(self, mean: float, count: int) -> None:
        """Record `count` values with this mean."""
        share = _RISE if mean > self.value else _FALL
        weight = 1.0 - (1.0 - share) ** min(count, 100)
        self.value += weight * (mean - self.value)


class ByteBudget:
    """The byte budget of one store operation. The job that exceeds it is included, so a large job gets through.

    Attributes:
        left_bytes: The remaining budget, which is exhausted at 0 or less.
    """

    __slots__ = ("left_bytes",)

    def __init__(self) -> None:
        self.left_bytes = TAKE_MAX_BYTES

    def first[T](self, rows: Iterable[T], size: Callable[[T], int]) -> list[T]:
        """Return the leading rows that the budget allows, without reading any further."""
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
    """The expected durations of a pool's jobs, by name and overall."""

    def __init__(self) -> None:
        """Start without measurements. Nothing queues behind a job of an unknown name."""
        self._by_name: dict[str, Average] = {}
        self._mix: Average | None = None
        self._body_bytes = Average(0.0)

    def weigh(self, count: int, body_bytes: int) -> None:
        """Record the arrival of `count` jobs with this total size of arguments."""
        if count:
            self._body_bytes.add(body_bytes / count, count)

    def add(self, name: str, count: int, total_s: float) -> None:
        """Record that `count` executions of a job type took `total_s` seconds in all."""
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
        """Return a job type's expected duration in seconds, or None if it is unknown."""
        average = self._by_name.get(name)
        return None if average is None else average.value

    def pause_s(self, slots: int) -> float | None:
        """Return the expected seconds between completions with this many busy slots, or None if unknown."""
        return None if self._mix is None or slots < 1 else self._mix.value / slots

    def room(self, processes: int, slots: int, ahead_s: float = AHEAD_MAX_S) -> int:
        """Return the number of jobs to prefetch: `ahead_s` of work for each slot, by recent durations.

        Large arguments lower it, since they wait in the node's memory.
        """
        if self._mix is None or processes < 1:
            return 0
        lanes = max(slots, processes)
        fit = int(TAKE_MAX_BYTES / max(self._body_bytes.value, 1.0))
        return min(int(ahead_s / self._mix.value * lanes), processes * HELD_MAX, PREFETCH_MAX, fit)


class _Check(NamedTuple):
    """A pool at one check: the runs that had ended without and with a handover, and the jobs that waited for a slot."""

    ended: int
    handovers: int
    waiting: int
    is_full: bool
    limit: int | None


class Supply:
    """A controller for the work that a pool prefetches, so that its slots need not wait for the store.

    Idle slot time between two arrivals is added, but only while the store delivers all that was requested: otherwise it
    had no more. The amount decays slowly, so it settles where slots hardly ever wait.

    Attributes:
        ahead_s: Seconds of work for each slot.
        limit: The most jobs to prefetch, by the recent ends of a full pool. None while it has free slots.
        handovers: The ends so far whose slots went to the next job of a limit key, and so to no prefetched one.
    """

    def __init__(self) -> None:
        self.ahead_s = AHEAD_MAX_S
        self._idle_s = 0.0
        self._free = 0.0
        self._seen_s = 0.0
        self._wanting = False
        self.limit: int | None = None
        self.handovers = 0
        self._checks: deque[_Check] = deque(maxlen=_CHECKS_KEPT)

    @property
    def is_checking(self) -> bool:
        """True if `stuck` must be called again."""
        return bool(self._checks)

    def see(self, busy: int, slots: int, now_s: float) -> None:
        """Record that the pool now has `busy` jobs, running or waiting."""
        self._idle_s += self._free * (now_s - self._seen_s)
        self._free = max(0.0, 1.0 - busy / slots) if slots > 0 else 0.0
        self._seen_s = now_s

    def arrived(self, *, full: bool) -> None:
        """Record an arrival of jobs, after a call of `see`. `full` means that the pool got all that it requested."""
        if full and self._wanting:
            self.ahead_s = min(max(self.ahead_s * _KEPT + self._idle_s, AHEAD_MAX_S), SUPPLY_MAX_S)
        self._wanting = full
        self._idle_s = 0.0

    def wanted_s(self, *, shares_commits: bool) -> float:
        """Return the work to request. Slots that wait for a commit are not idle, but each refill delays them too."""
        return max(self.ahead_s, SHARED_COMMITS_S) if shares_commits else self.ahead_s

    def stuck(self, ended: int, busy: int, slots: int, wanted_s: float) -> bool:
        """Check a pool, every CHECK_S while it is full or has a `limit`. Return True if its jobs wait too long.

        A job may wait for the work that was prefetched, plus one check. Jobs start in order, so each job that was
        waiting that long ago has started if as many have ended since. Checks are counted instead of seconds, so a
        stall of the whole node releases nothing.

        Args:
            ended: The number of runs that have ended so far.
            busy: The number of jobs in the pool, running or waiting.
            slots: The number of slots.
            wanted_s: The work that the pool requests for each slot.
        """
        span = math.ceil(max(wanted_s, AHEAD_MAX_S) / CHECK_S) + 1
        ended -= self.handovers
        self._checks.append(_Check(ended, self.handovers, max(busy - slots, 0), busy >= max(slots, 1), self.limit))
        checks = list(self._checks)[-span - 1 :]
        first = checks[0]
        if not any(check.is_full for check in checks):
            self.limit = None
            self._checks.clear()
            return False
        if len(checks) <= span:
            return False
        had_stopped = self.limit == 0
        if self.limit is not None or all(check.is_full for check in checks):
            self.limit = math.ceil((ended - first.ended) * (span - 1) / span)
        if busy <= slots or (ended - first.ended >= first.waiting and not (had_stopped and self.limit == 0)):
            return False
        # The pool has not asked for these jobs. The leader sent them for the slots of key holders, which they get soon.
        awaits_holders = (first.limit == 0 or not first.waiting) and self.handovers - first.handovers > first.waiting
        if awaits_holders or self._catches_up(ended - first.ended, span, slots):
            return False
        self.ahead_s = AHEAD_MAX_S
        self._checks = deque((check._replace(waiting=0) for check in checks), _CHECKS_KEPT)  # they are released
        return True

    def _catches_up(self, recent_ends: int, span: int, slots: int) -> bool:
        """Return whether a pool of brief jobs, at its rate over `span` checks, starts each within the longest wait.

        Such a pool has only misjudged their duration. A released job costs two more writes, and a read of its steps.
        """
        if recent_ends < _BRIEF_ENDS * max(slots, 1):
            return False
        ended = self._checks[-1].ended
        for age, check in enumerate(reversed(self._checks)):
            checks_left = _CHECKS_KEPT - 1 - age
            if ended - check.ended + checks_left * recent_ends / span < check.waiting:
                return False
        return True
