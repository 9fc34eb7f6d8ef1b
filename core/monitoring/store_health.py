"""Warnings of a store that is heading for trouble. `doctor`, health checks, metrics and the leader's log share them."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from callboard.core.errors import QueueError
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.leader.stored_retention import ASK_RULES, LEADER_LIST, RETENTION, settings_in
from callboard.core.monitoring.held_keys import ASK_HELD_KEYS, HeldKeys, count_held_keys
from callboard.core.monitoring.refused_jobs import ASK_REFUSED, RefusedJobs, count_refused
from callboard.core.ports.upkeep import ServerLoad
from callboard.core.text.printable import printable, span

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore

WarningKind = Literal["snapshot", "pruning", "connections", "memory", "refused", "held_key", "durability"]
SNAPSHOT_MAX_S: Final = 300
LAG_MAX_S: Final = 300
SHARE_MAX: Final = 0.85
"""The share of a server's connections or memory from which it is near its limit."""
_LAG: Final = "lag"
ASK_LAG: Final = ByIds(RETENTION, (_LAG,))
"""The query for the entry that exists while pruning is behind. Its position is the time since when."""


@dataclass(frozen=True, slots=True)
class StoreWarning:
    """A condition that will slow the store down or stop it, or failed jobs that wait for an operator.

    Attributes:
        kind: "snapshot" (deleted rows can't be cleaned up), "pruning", "connections", "memory", "refused",
            "held_key" (a failed job holds its serial key) or "durability" (the server would lose jobs).
        value: The measured seconds, rows, connections, bytes or jobs; 1 for "durability".
        threshold: The value from which it is reported.
        text: The cause and the remedy.
        status: "warning", or "critical" while pushes are refused.
    """

    kind: WarningKind
    value: int
    threshold: int
    text: str
    status: Literal["warning", "critical"] = "warning"


class StoreHealth(NamedTuple):
    """The server's load, the seconds for which pruning has been behind, and the number of unreadable rules."""

    load: ServerLoad
    lag_s: float = 0.0
    unreadable_rules: int = 0
    refused: RefusedJobs = RefusedJobs()
    held_keys: HeldKeys = HeldKeys()

    def warnings(self) -> Iterator[StoreWarning]:
        """Yield at most one warning of each kind."""
        load = self.load
        if load.loss:
            yield StoreWarning("durability", 1, 1, f"the store takes no pushes: {load.loss}", "critical")
        elif load.exposure:
            yield StoreWarning("durability", 1, 1, load.exposure)
        yield from self._undecided()
        if load.snapshot_holder and load.snapshot_s >= SNAPSHOT_MAX_S:
            yield StoreWarning(
                "snapshot",
                round(load.snapshot_s),
                SNAPSHOT_MAX_S,
                (
                    f"{printable(load.snapshot_holder)} has held a snapshot for at least "
                    f"{span(load.snapshot_s * 1000)}: dead rows can't be vacuumed or purged, and jobs "
                    "start ever more slowly; end it"
                ),
            )
        elif load.garbage > load.garbage_max:
            yield StoreWarning("snapshot", load.garbage, load.garbage_max, load.garbage_text)
        if self.unreadable_rules:
            yield StoreWarning(
                "pruning",
                self.unreadable_rules,
                1,
                (
                    "a retention rule can't be read, so its jobs are not pruned: set it again with `callboard "
                    "retention --reset`"
                ),
            )
        elif self.lag_s >= LAG_MAX_S:
            yield StoreWarning(
                "pruning",
                round(self.lag_s),
                LAG_MAX_S,
                (
                    f"pruning has been behind for {span(self.lag_s * 1000)}, so the store may be growing: check that a "
                    "node leads, its log, and the server's load; `callboard prune` removes all completed jobs now"
                ),
            )
        if 0 < (threshold := round(load.connections_max * SHARE_MAX)) <= load.connections:
            yield StoreWarning(
                "connections",
                load.connections,
                threshold,
                (
                    f"{load.connections:,} of {load.connections_max:,} connections are in use: raise "
                    f"{load.connections_setting}, or lower the nodes' --connections-max or the address's "
                    "connection_limit="
                ),
            )
        if 0 < (threshold := round(load.memory_max_bytes * SHARE_MAX)) <= load.memory_bytes and not load.evicts_cache:
            yield StoreWarning(
                "memory",
                load.memory_bytes,
                threshold,
                (
                    f"the server uses {load.memory_bytes >> 20:,} of {load.memory_max_bytes >> 20:,} MiB of memory; "
                    "when it is full, completed jobs are pruned early, and then pushes fail: raise "
                    "maxmemory, retain less "
                    "(`callboard retention`), or work off the backlog"
                ),
            )

    def _undecided(self) -> Iterator[StoreWarning]:
        """Yield the warnings of failed jobs that wait for an operator."""
        if self.refused.jobs.number:
            yield StoreWarning("refused", self.refused.jobs.number, 1, self.refused.describe())
        if self.held_keys.keys.number:
            yield StoreWarning("held_key", self.held_keys.keys.number, 1, self.held_keys.describe())


def read_health(store: JobStore) -> StoreHealth:
    """Read the store's health, at a cost that does not depend on its size. Raises StoreUnavailable."""
    found = store.read_entries([ASK_RULES, ASK_LAG, ASK_REFUSED, ASK_HELD_KEYS])
    rules, lag, refused, held_keys = found.entries
    return health_with(store, lag, found.now_ms, settings_in(rules).unreadable, refused, held_keys)


def health_with(
    store: JobStore,
    lag: Sequence[KvEntry],
    now_ms: int,
    unreadable_rules: int,
    refused: Sequence[KvEntry],
    held_keys: Sequence[KvEntry],
) -> StoreHealth:
    """Return the store's health, given the answers to ASK_LAG, ASK_REFUSED and ASK_HELD_KEYS."""
    try:
        load = store.server_load()
    except QueueError as error:
        load = ServerLoad(unchecked=f"the server's statistics can't be read: {error.message}")
    return StoreHealth(
        load,
        max(0, now_ms - lag[0].position) / 1000 if lag else 0.0,
        unreadable_rules,
        count_refused(store, refused),
        count_held_keys(store, held_keys),
    )


def lag_change(since_ms: int | None) -> Change:
    """Return the change that records since when pruning is behind or, with None, that it has caught up."""
    return Change([Drop(RETENTION, _LAG) if since_ms is None else Put(RETENTION, _LAG, b"", LEADER_LIST, since_ms)])
