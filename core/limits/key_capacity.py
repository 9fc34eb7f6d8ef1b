"""The capacity of limit keys: their limits, holders, reservations and recent starts."""

from __future__ import annotations

from itertools import accumulate
from math import ceil
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.codec import decode_or_none, encode
from callboard.core.limits.loaded_keys import LoadedKeys
from callboard.core.limits.stops import Stops
from callboard.core.records import AdmissionView, KeyLimit, KeyRow, LimitedRow
from callboard.core.storage.key_lists import spec_of
from callboard.core.storage.key_spec import COST_MAX
from callboard.core.storage.permits import PENDING

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

SLICES: Final = 100
_MAX_BYTES: Final = 8_192
BATCH: Final = 200
"""Maximum jobs read from one wait list at a time."""
LOOKAHEAD_MS: Final = 200
"""How long before its rate has room a job may be admitted. It reaches a node meanwhile, and waits there."""
_SOON_MS: Final = 80
"""The same for a job that also waits for a handover, which it misses if that comes before its time."""
_WAKE_AHEAD_MS: Final = 150
"""How long before a rate has room the leader wakes. As that is less, one round admits several jobs."""
_LOOKAHEAD_PERIOD_MAX_S: Final = 10.0
"""A rate with a longer period loses too little by a late admission."""
_UNLIMITED: Final = 2 * COST_MAX
_ONE: Final = KeyLimit(running=1)


# Capacity reserved for jobs with several keys, which jobs that need only one would otherwise starve. A key reserves the
# cost of the oldest job that asks. A reservation blocks only younger jobs, so the oldest job is never blocked and
# there is no deadlock.
class _Reservation(NamedTuple):
    job_id: str
    position: int
    cost: int


class Reservations:
    """One leader's reservations, in memory only: a job that loses its reservation makes it again."""

    def __init__(self) -> None:
        self._by_key: dict[str, _Reservation] = {}
        self._keys: dict[str, set[str]] = {}  # by job
        self.wait_lists: dict[str, str] = {}
        """The wait list of each job that has a reservation."""

    def __contains__(self, job_id: str) -> bool:
        """Return whether the job has a reservation."""
        return job_id in self._keys

    def any_of(self, key: str) -> bool:
        """Return whether the key is reserved for any job."""
        return key in self._by_key

    def kept(self, key: str, position: int) -> int:
        """Return how much of a key's capacity is withheld from a job at this position."""
        reservation = self._by_key.get(key)
        return reservation.cost if reservation is not None and reservation.position < position else 0

    def make(self, job_id: str, costs: Mapping[str, int], position: int, wait_list: str) -> None:
        """Reserve keys for a job in the wait list `wait_list`, except those reserved for an older job."""
        for key, cost in costs.items():
            before = self._by_key.get(key)
            if before is None or position < before.position:
                if before is not None:
                    self._lose(before.job_id, key)
                self._by_key[key] = _Reservation(job_id, position, cost)
                self._keys.setdefault(job_id, set()).add(key)
        if job_id in self._keys:
            self.wait_lists[job_id] = wait_list

    def drop(self, job_id: str) -> None:
        """Drop a job's reservations."""
        for key in self._keys.pop(job_id, ()):
            del self._by_key[key]
        self.wait_lists.pop(job_id, None)

    def _lose(self, job_id: str, key: str) -> None:
        self._keys[job_id].remove(key)
        if not self._keys[job_id]:
            self.drop(job_id)


# A sliding window of a key's starts, which keeps every period within the rate limit. The period is divided into slices,
# and each start counts for one slice longer than the period. So the rate is never exceeded, and a steady load gets 1%
# less.
class RateWindow:
    """One key's recent starts.

    Attributes:
        until_ms: The time until which the key is throttled, so that no job starts.
    """

    def __init__(self, until_ms: int = 0, slices: dict[int, int] | None = None, length_ms: int = 0) -> None:
        """Initialise from the starts' costs in `slices`, which last `length_ms` each and are numbered from 1970."""
        self.until_ms = until_ms
        self._slices = slices or {}
        self._length_ms = length_ms
        self._period_slices = SLICES  # fewer if their length was rounded up
        self._exact_ends_ms: dict[int, int] = {}  # by slice; not stored

    def room(self, limit: KeyLimit | None, now_ms: int, ahead_ms: int = 0) -> int | None:
        """Return the total cost that may start within `ahead_ms`: 0 while throttled, and None if unlimited."""
        if now_ms < self.until_ms:
            return 0
        if limit is None or limit.rate is None:
            return None
        self._clean(limit, now_ms)
        first = (now_ms + ahead_ms) // self._length_ms - self._period_slices
        return max(0, limit.rate - sum(cost for number, cost in self._slices.items() if number >= first))

    def spend(
        self, limit: KeyLimit | None, now_ms: int, cost: int = 1, ago_ms: int = 0, *, exact: bool = False
    ) -> None:
        """Count one start, which was at least `ago_ms` before now. With `exact`, for just one period from then."""
        if limit is not None and limit.rate is not None:
            self._clean(limit, now_ms)
            number = (now_ms - ago_ms) // self._length_ms
            self._slices[number] = self._slices.get(number, 0) + cost
            if exact:
                ends_ms = now_ms - ago_ms + _period_ms(limit)
                self._exact_ends_ms[number] = max(ends_ms, self._exact_ends_ms.get(number, 0))

    def next_ms(self, now_ms: int, spent_max: int = COST_MAX) -> int:
        """Return the earliest time at which capacity returns, and at most `spent_max` still counts."""
        if now_ms < self.until_ms or not self._slices:
            return max(self.until_ms, now_ms)
        numbers = sorted(self._slices, reverse=True)
        totals = accumulate(self._slices[number] for number in numbers)
        last = next((number for number, total in zip(numbers, totals, strict=True) if total > spent_max), numbers[-1])
        return self._exact_ends_ms.get(last, (last + self._period_slices + 1) * self._length_ms)

    def ends_ms(self, limit: KeyLimit = _ONE) -> int:
        """Return the time from which the window limits nothing. The period of `limit` may have changed since."""
        period_ms = SLICES * (self._length_ms if limit.rate is None else _slice_ms(limit))
        return max(self.until_ms, (max(self._slices) + 1) * self._length_ms + period_ms if self._slices else 0)

    def _clean(self, limit: KeyLimit, now_ms: int) -> None:
        length_ms = _slice_ms(limit)
        if length_ms != self._length_ms:  # the period changed: count earlier starts from now
            began = sum(self._slices.values())
            self._length_ms = length_ms
            self._slices = {now_ms // length_ms: began} if began else {}
            self._exact_ends_ms = {}
        self._period_slices = ceil(_period_ms(limit) / length_ms)
        first = now_ms // length_ms - self._period_slices
        self._slices = {number: jobs for number, jobs in self._slices.items() if number >= first}
        for number in [number for number, ends_ms in self._exact_ends_ms.items() if ends_ms <= now_ms]:
            del self._exact_ends_ms[number]
            self._slices.pop(number, None)

    def pack(self) -> bytes:
        """Encode the window."""
        slices = [part for one in self._slices.items() for part in one]
        return encode([self.until_ms, self._length_ms, slices], max_bytes=_MAX_BYTES, what="a key's rate window")

    @classmethod
    def unpack(cls, data: bytes) -> RateWindow:
        """Decode a window. Malformed data gives an empty one."""
        match decode_or_none(data, max_bytes=_MAX_BYTES) if data else None:
            case [int(until_ms), int(length_ms), list(slices)] if length_ms >= 0 and all(
                type(one) is int for one in slices
            ):
                return cls(until_ms, dict(zip(slices[::2], slices[1::2], strict=False)), length_ms)
            case _:
                return cls()


def _period_ms(limit: KeyLimit) -> int:
    return max(1, round(limit.per_s * 1000))


def _slice_ms(limit: KeyLimit) -> int:
    return ceil(_period_ms(limit) / SLICES)  # round up, to cover the period


def limit_of(keys: Mapping[str, KeyRow], key: str) -> KeyLimit:
    """Return a key's own limit, else that of its longest key prefix, else a limit of one job at a time."""
    row = keys.get(key)
    if row is not None and row.limit is not None:
        return row.limit
    if not keys:
        return _ONE
    prefixes = [
        one for one in keys.values() if one.limit is not None and one.key.endswith("*") and key.startswith(one.key[:-1])
    ]
    best = max(prefixes, key=lambda one: len(one.key), default=None)
    return _ONE if best is None or best.limit is None else best.limit


def needed(cost: int, limit: int | None) -> int:
    """Return the free capacity that a job needs. One that costs more than the limit needs all of it."""
    return min(cost, limit or 1)


class _CostTotals:
    """Jobs by key, and the sum of their costs."""

    def __init__(self) -> None:
        self.jobs: dict[str, dict[str, int]] = {}
        self.totals: dict[str, int] = {}

    def add(self, key: str, job_id: str, cost: int) -> None:
        jobs = self.jobs.setdefault(key, {})
        self.totals[key] = self.totals.get(key, 0) + cost - jobs.get(job_id, 0)
        jobs[job_id] = cost

    def pop(self, key: str, job_id: str) -> int:
        """Remove a job and return its cost; 0 if it was not there."""
        if cost := self.jobs.get(key, {}).pop(job_id, 0):
            self.totals[key] -= cost
            if not self.totals[key]:
                del self.jobs[key], self.totals[key]
        return cost


class KeyCapacity:
    """One leader's account of each key's free capacity, in units of cost. A job costs 1 unless it says otherwise."""

    def __init__(self, view: AdmissionView, *, exact_rates: bool = False, looks_ahead: bool = False) -> None:
        """Load the stored limits, rate windows and stops. No key has holders yet.

        With `exact_rates` a start counts for exactly one period. That is for a test's clock, on which it takes no time.
        """
        self._exact_rates = exact_rates
        self.rows = {row.key: row for row in view.keys}
        self.lacks_limits = view.lacks_limits
        self.loaded = LoadedKeys(is_partial=view.lacks_windows)
        self._limits = {row.key: row.limit for row in view.keys if row.limit is not None and not view.lacks_limits}
        self._prefixes = {key: self.rows[key] for key in self._limits if key.endswith("*")}
        self._spent = {row.key: RateWindow.unpack(row.spent) for row in view.keys if row.spent}
        self.stops = Stops(view.keys)
        self._changed: set[str] = set()
        self._holders = _CostTotals()
        self.held: Mapping[str, Collection[str]] = self._holders.jobs
        self._pending = _CostTotals()  # jobs admitted under a rate, with start unconfirmed
        self.looks_ahead = looks_ahead
        """True if capacity that a rate frees within `LOOKAHEAD_MS` counts as free. See `not_before_ms`."""

    @property
    def has_windows(self) -> bool:
        """True if the store may have rate windows."""
        return self.loaded.is_partial or bool(self._spent)

    def load(self, keys: Sequence[str], rows: Sequence[KeyRow], now_ms: int) -> None:
        """Add what the store has of these keys. Until then a key appears to have room, so its wait list is read."""
        self.loaded.add(keys)
        if self.lacks_limits:
            own = {row.key: row.limit for row in rows}
            prefixes = {one.key: one for one in rows if "*" in one.key}
            self._limits |= {key: own.get(key) or limit_of(prefixes, key) for key in keys}
        windows = {row.key: RateWindow.unpack(row.spent) for row in rows if row.spent}
        self._spent |= {key: window for key, window in windows.items() if window.ends_ms(self.limit(key)) > now_ms}

    def evict(self, in_use: Callable[[], set[str]]) -> None:
        """See `LoadedKeys.evict`."""
        for key in self.loaded.evict(self._limits if self.lacks_limits else self._spent, in_use):
            self._spent.pop(key, None)
            if self.lacks_limits:
                del self._limits[key]

    def expire(self, stored: Mapping[str, bytes], now_ms: int) -> dict[str, int]:
        """Return when each of these stored windows ends, and forget those that have."""
        ends_ms = {key: RateWindow.unpack(data).ends_ms(self.limit(key)) for key, data in stored.items()}
        for key, at_ms in ends_ms.items():
            if at_ms <= now_ms:
                self._spent.pop(key, None)
        return ends_ms

    def limit(self, key: str) -> KeyLimit:
        """Return `limit_of` without a search through all keys."""
        return self._limits.get(key) or (limit_of(self._prefixes, key) if self._prefixes else _ONE)

    def room(self, key: str, now_ms: int) -> int:
        """Return a key's free capacity."""
        limit = self.limit(key)
        room = self._rate_room(key, limit, now_ms)
        return room if limit.running is None else min(room, limit.running - self._holders.totals.get(key, 0))

    def fits(self, key: str, cost: int, now_ms: int, reserved: int = 0) -> bool:
        """Return whether a job of this cost may start under a key, and leave `reserved` for another."""
        if cost == 1:
            return self.room(key, now_ms) > reserved
        return self.fits_rate(key, cost, now_ms, reserved) and self.fits_concurrency(key, cost, reserved)

    def fits_concurrency(self, key: str, cost: int, reserved: int = 0) -> bool:
        """Return `fits` with regard to the concurrency limit alone."""
        running = self.limit(key).running
        return running is None or running - self._holders.totals.get(key, 0) >= needed(cost, running) + reserved

    def excess(self, key: str, cost: int) -> int:
        """Return by how many jobs of this cost a key's holders exceed its concurrency limit."""
        running = self.limit(key).running
        return 0 if running is None else max(0, ceil((self._holders.totals.get(key, 0) - running) / cost))

    def mean_cost(self, key: str) -> float:
        """Return the mean cost of a key's holders; 0 if it has none."""
        return self._holders.totals[key] / len(self.held[key]) if key in self.held else 0.0

    def holders_costs(self, key: str) -> Mapping[str, int]:
        """Return the costs of a key's holders, by job."""
        return self._holders.jobs.get(key, {})

    def is_exclusive(self, key: str, cost: int) -> bool:
        """Return whether no two jobs of this cost can hold a key at once. Programs can rely on their order."""
        return not self.fit_together(key, cost, cost)

    def fit_together(self, key: str, cost: int, other_cost: int) -> bool:
        """Return whether two jobs of these costs can hold a key at once."""
        running = self.limit(key).running
        return running is None or cost + other_cost <= running

    def is_blocked(self, key: str, now_ms: int) -> bool:
        """Return whether a key is stopped or throttled."""
        is_throttled = key in self._spent and now_ms < self._spent[key].until_ms
        return is_throttled or bool(self.stops.all and self.stops.of(key, now_ms))

    def fits_rate(self, key: str, cost: int, now_ms: int, reserved: int = 0) -> bool:
        """Return `fits` without regard to the concurrency limit."""
        return self.rate_room(key, now_ms) >= needed(cost, self.limit(key).rate) + reserved

    def fits_rate_soon(self, key: str, cost: int, now_ms: int) -> bool:
        """Return `fits_rate` for a job that is to be prefetched, with a shorter lookahead."""
        if not self.has_rate(key):
            return not self.is_blocked(key, now_ms)
        return self.fits_rate(key, cost, now_ms) and self.not_before_ms(key, cost, now_ms) <= now_ms + _SOON_MS

    def has_rate(self, key: str) -> bool:
        """Return whether a key has a rate limit."""
        return self.limit(key).rate is not None

    def rate_room(self, key: str, now_ms: int) -> int:
        """Return the capacity that a key's rate limit, throttling and stops allow."""
        return self._rate_room(key, self.limit(key), now_ms)

    def _rate_room(self, key: str, limit: KeyLimit, now_ms: int) -> int:
        if self.stops.all and self.stops.of(key, now_ms):
            return 0
        spent = self._spent.get(key)
        room = limit.rate if spent is None else spent.room(limit, now_ms, self._lookahead_ms(limit))
        return _UNLIMITED if room is None else room - self._pending.totals.get(key, 0)

    def _lookahead_ms(self, limit: KeyLimit) -> int:
        return LOOKAHEAD_MS if self.looks_ahead and limit.per_s <= _LOOKAHEAD_PERIOD_MAX_S else 0

    def not_before_ms(self, key: str, cost: int, now_ms: int) -> int:
        """Return until when a key's past starts or its throttling leave no room for a cost; 0 if they do now."""
        if (window := self._spent.get(key)) is None:
            return 0
        limit = self.limit(key)
        room = window.room(limit, now_ms)
        wanted = needed(cost, limit.rate) + self._pending.totals.get(key, 0)
        return 0 if room is None or room >= wanted else window.next_ms(now_ms, (limit.rate or 0) - wanted)

    def refill_ms(self, key: str, cost: int | None, now_ms: int) -> int:
        """Return when a key's rate will admit a cost or, for None, more than now; 0 if time changes nothing."""
        at_ms = self.not_before_ms(key, cost or COST_MAX, now_ms)
        if at_ms and cost is None:
            return self._spent[key].next_ms(now_ms)
        wakes_early = self._lookahead_ms(self.limit(key)) and at_ms - _WAKE_AHEAD_MS > now_ms
        return at_ms - _WAKE_AHEAD_MS if wakes_early else at_ms

    def hold(self, key: str, job_id: str, flags: int, cost: int = 1) -> None:
        """Count a job as a holder of a key. `flags` are those of its start permit."""
        self._holders.add(key, job_id, cost)
        if flags:
            self.expect_start(key, job_id, flags, cost)

    def expect_start(self, key: str, job_id: str, flags: int, cost: int) -> None:
        """Count a job against a key's rate, if its flags say that its start is pending."""
        if flags & PENDING:
            self._pending.add(key, job_id, cost)

    def release(self, key: str, job_id: str) -> None:
        """Free a job's share of a key."""
        self._holders.pop(key, job_id)
        if key in self._pending.jobs:
            self._pending.pop(key, job_id)

    def throttle(self, keys: Iterable[str], until_ms: int) -> None:
        """Allow no start under these keys until `until_ms`."""
        for key in keys:
            spent = self._spent.setdefault(key, RateWindow())
            spent.until_ms = max(spent.until_ms, until_ms)
            self._changed.add(key)

    def count_start(self, row: LimitedRow, now_ms: int, ago_ms: int = 0) -> None:
        """Count a job's pending start against its rate limits, as of `ago_ms` before now."""
        for key in spec_of(row.key_spec).keys if row.position & PENDING else ():
            limit = self.limit(key)
            if (cost := self._pending.pop(key, row.id)) and limit.rate is not None:
                self._spent.setdefault(key, RateWindow()).spend(limit, now_ms, cost, ago_ms, exact=self._exact_rates)
                self._changed.add(key)

    def spent(self) -> dict[str, bytes]:
        """Return the encoded rate windows that changed since the last call, to be stored."""
        changed = self._changed
        self._changed = set()
        return {key: self._spent[key].pack() for key in sorted(changed)}
