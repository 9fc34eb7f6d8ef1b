"""The reasons why jobs wait for admission, as codes and as sentences."""

from __future__ import annotations

import shlex
from enum import StrEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.key_capacity import BATCH, RateWindow, limit_of, needed
from callboard.core.limits.stops import Stops, describe_stop
from callboard.core.storage.key_lists import (
    key_of_list,
    queue_of_slot_list,
    resting_queue,
    serial_of_list,
    tenant_of_list,
)
from callboard.core.storage.wait_lists import ADMIT_LATER
from callboard.core.text.printable import span

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.records import KeyLimit, KeyRow

PERIOD_MIN_S: Final = 0.1
"""The shortest period of a rate that is used to nine tenths."""


class HoldReason(StrEnum):
    """The reason why jobs wait for a key."""

    STOPPED = "stopped"
    """An operator stopped the key."""
    SHUT = "shut"
    """The key's limit is 0, so no job can start."""
    THROTTLED = "throttled"
    """A job has throttled the key."""
    LIMIT = "limit"
    """The key is at its concurrency or rate limit."""


class Keys:
    """A snapshot of the keys' state."""

    def __init__(self, rows: Iterable[KeyRow], now_ms: int) -> None:
        """Index the rows; `now_ms` is the store's clock."""
        self.rows = {row.key: row for row in rows}
        self.stops = Stops(self.rows.values())
        self.now_ms = now_ms

    def throttled_until_ms(self, key: str) -> int:
        """Return the time until which a key is throttled; 0 if it never was."""
        return RateWindow.unpack(self.rows[key].spent).until_ms if key in self.rows else 0

    def why(self, key: str) -> HoldReason:
        """Return the reason why jobs wait for a key."""
        limit = limit_of(self.rows, key)
        if self.stops.last(key) is not None:
            return HoldReason.STOPPED
        if 0 in {limit.running, limit.rate}:
            return HoldReason.SHUT
        return HoldReason.THROTTLED if self.now_ms < self.throttled_until_ms(key) else HoldReason.LIMIT


class WaitingJob(NamedTuple):
    """The situation of a job that awaits admission.

    Attributes:
        wait_list: Its wait list.
        position: Its position there.
        keys: The keys that have a limit, a stop or a rate window.
        ahead: The number of jobs before it, as far as they were counted.
        own: The job's keys, if known.
        turn: The job that has the turn of its serial key, or empty.
        cost: Its cost under the key of its wait list. `first_cost` is that of the list's first job.
        others_cost: The highest cost seen among other tenants' first jobs. Tenants' tokens must not learn it.
        lacks_slot_in: The queue of the list's first job, if that job's keys have room; otherwise empty.
    """

    wait_list: str
    position: int
    keys: Sequence[KeyRow]
    ahead: int
    own: Sequence[str] = ()
    turn: str = ""
    cost: int = 1
    first_cost: int = 1
    others_cost: int = 1
    lacks_slot_in: str = ""


def describe_limit(limit: KeyLimit | None) -> str:
    """Describe a limit, such as `3 at once, 100 in 60 s`."""
    if limit is None:
        return "one at a time"
    parts = [] if limit.running is None else [f"{limit.running:,} at once"]
    return ", ".join([*parts, *([] if limit.rate is None else [f"{limit.rate:,} in {limit.per_s:g} s"])])


def short_period_warning(limit: KeyLimit | None) -> str:
    """Return the warning for a rate whose period is too short to be used fully, or an empty string."""
    if limit is None or limit.rate is None or limit.per_s >= PERIOD_MIN_S:
        return ""
    jobs = max(1, int(limit.rate / limit.per_s))
    return (
        f"a rate of {limit.rate:,} in {limit.per_s:g} s starts fewer jobs than that, because each period takes about "
        f"8 ms longer: use a period of at least {PERIOD_MIN_S:g} s, such as {jobs:,} in 1 s"
    )


def start_command(key: str) -> str:
    """Return the command that ends a key's stop or throttling."""
    return f"callboard key start {shlex.join(['--', key] if key.startswith('-') else [key])}"


def describe_turn(key: str, holder: str) -> str:
    """Return the sentence for a job that waits for the turn of a serial key."""
    if not holder:
        return f"it waits for the turn of serial key {key}, which the leader passes on once a slot is free"
    return (
        f"it waits for the turn of serial key {key}, which job {holder} has until it ends "
        f"(`callboard why {shlex.quote(holder)}`)"
    )


def describe_wait(where: WaitingJob, now_ms: int, *, hints: bool = True) -> tuple[str, str]:
    """Return why a job waits, as a code for scripts and a sentence. `hints` adds the commands to type."""
    if serial_of_list(where.wait_list) is not None:
        return _explain_unstopped(where, now_ms, hints=hints)
    stops = Stops(where.keys)
    key = key_of_list(where.wait_list)
    for one in (key, *where.own) if key is not None else where.own:
        if (stop := stops.last(one)) is None:
            continue
        prefix = "" if stop.key == one else f", with all of {stop.key},"
        hint = f"; `{start_command(stop.key)}` starts it now" if hints else ""
        text = f"key {one}{prefix} is {describe_stop(stop, now_ms)}{hint}"
        if where.wait_list != ADMIT_LATER or where.position <= now_ms:
            return "stopped", text
        return "delayed", f"it may begin in {span(where.position - now_ms)}. Besides, {text}"
    return _explain_unstopped(where, now_ms, hints=hints)


def _explain_unstopped(where: WaitingJob, now_ms: int, *, hints: bool) -> tuple[str, str]:
    wait_list = where.wait_list
    if wait_list == ADMIT_LATER and where.position <= now_ms:
        return "next", "the leader checks within a second whether it can be admitted"
    if wait_list == ADMIT_LATER:
        left_ms = where.position - now_ms
        return "delayed", f"it may begin in {span(left_ms)}, and then needs capacity under its keys"
    before = f"{where.ahead:,}{' or more' if where.ahead >= BATCH else ''} wait before it"
    if (serial := serial_of_list(wait_list)) is not None:
        return "serial", f"{describe_turn(serial, where.turn)}; {before}"
    tenant = tenant_of_list(wait_list)
    if tenant is not None:
        return "tenant", (
            f"it waits for the turn of tenant {tenant} at a free slot: the tenants of a queue have equal "
            f"shares of it, or shares by their weights; {before}"
        )
    key = key_of_list(wait_list)
    if key is None:
        return "next", f"it waits, without its keys, until queue {resting_queue(wait_list)} runs jobs again; {before}"
    return "key", f"{_explain_key(key, where, now_ms, hints=hints)}; {before}"


def _explain_key(key: str, where: WaitingJob, now_ms: int, *, hints: bool) -> str:
    known = {row.key: row for row in where.keys}
    limit = limit_of(known, key)
    spent = RateWindow.unpack(known[key].spent) if key in known else RateWindow()
    if now_ms < spent.until_ms:
        left_ms = spent.until_ms - now_ms
        remedy = f"; `{start_command(key)}` ends that" if hints else ""
        return f"key {key} was throttled by a job: nothing starts under it for {span(left_ms)}{remedy}"
    hint = f"; `callboard limit --key {shlex.quote(key)} --running N` changes that" if hints else ""
    if 0 in {limit.running, limit.rate}:
        return f"key {key} lets no job start, because its limit is 0{hint}"
    lacks_only_slot = where.lacks_slot_in and where.others_cost <= where.first_cost
    if max(where.cost, where.first_cost, where.others_cost) > 1 and not lacks_only_slot:
        return _explain_cost(key, where, limit, spent, now_ms)
    if limit.rate is not None and spent.room(limit, now_ms) == 0:
        return (
            f"key {key} lets {limit.rate:,} begin in {limit.per_s:g} s; the next one begins in "
            f"{span(max(0, spent.next_ms(now_ms) - now_ms))}"
        )
    return _explain_capacity(key, where, limit, hint)


def _explain_capacity(key: str, where: WaitingJob, limit: KeyLimit, hint: str) -> str:
    if queue := where.lacks_slot_in or queue_of_slot_list(where.wait_list):
        return (
            f"it needs a free slot in queue {queue} and capacity under key {key} "
            f"({describe_limit(limit)}) together, and holds neither while it waits"
        )
    if limit.rate is not None:
        running = "" if limit.running is None else f", and {limit.running:,} run at once"
        return (
            f"key {key} lets {limit.rate:,} begin in {limit.per_s:g} s{running}; admitted jobs use that "
            "capacity, whether they run or wait for a slot"
        )
    return (
        f"key {key} has capacity, and the leader checks within a second"
        if limit.running is None
        else f"key {key} lets {limit.running:,} run at once, and is at that limit{hint}"
    )


def _explain_cost(key: str, where: WaitingJob, limit: KeyLimit, spent: RateWindow, now_ms: int) -> str:
    cost = where.first_cost
    text = f"key {key} allows a total cost of {describe_limit(limit)}; this job costs {where.cost:,}"
    text += f", and the first in line {cost:,}" if where.ahead else ""
    if cost > min(limit.running or cost, limit.rate or cost):
        text += ", which is above the limit, so it needs the whole key"
    if limit.rate is not None and (spent.room(limit, now_ms) or 0) < needed(cost, limit.rate):
        fits_ms = spent.next_ms(now_ms, limit.rate - needed(cost, limit.rate))
        text += f"; the rate allows that in {span(max(0, fits_ms - now_ms))}"
    elif where.others_cost > cost:
        text += "; tenants take turns, and a costlier job keeps its turn until it fits"
    return text
