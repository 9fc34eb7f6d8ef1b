"""The one entry that lists the held names; see `core/leader/holds.py`.

It lies beside the slot overrides, so each heartbeat brings it to its node without a further statement. Its position is
the time of its last change, and its data is `[paused, breakers, released, aliases]`, each a map by name.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.execution.slots import DESIRED, HELD_NAMES
from callboard.core.kv.compare_and_set import decide_and_write
from callboard.core.kv.values import ABSENT, ByIds, Change, Expect, Put
from callboard.core.leader.holds import Breaker, Holds, Trial
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import UnroutableJobs

ASK_HOLDS: Final = ByIds(DESIRED, (HELD_NAMES,))
NAMES_MAX: Final = 100
"""The most names that are paused, and the most whose circuit breakers are open."""
_ALIASES_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class HeldName:
    """A job name that an operator has paused, or whose retries wait because its jobs keep failing.

    Attributes:
        name: The name of the jobs.
        paused: True for a pause, which holds all its jobs. Otherwise only retries are held.
        since_ms: The time at which that began, by the store's clock.
        error: The type of the error with which they fail. Empty for a pause, and with a payload key.
        trial_ms: The time from which the next retry is tried. None for a pause.
    """

    name: str
    paused: bool
    since_ms: int
    error: str = ""
    trial_ms: int | None = None

    def __str__(self) -> str:
        if self.paused:
            return printable(f"{self.name} jobs are paused")
        error = f" with {self.error}" if self.error else ""
        return printable(f"{self.name} jobs keep failing{error}, so their retries are held until one completes")


def read_held_names(store: KvStore) -> tuple[HeldName, ...]:
    """Return the names that are paused or held, in one read. Raises StoreUnavailable."""
    return held_names(read_holds(store))


def held_names(holds: Holds) -> tuple[HeldName, ...]:
    """Return the paused names, and then those whose retries are held."""
    return (
        *(HeldName(name, paused=True, since_ms=since_ms) for name, since_ms in sorted(holds.paused.items())),
        *(
            HeldName(name, paused=False, since_ms=one.since_ms, error=one.error, trial_ms=one.trial_ms)
            for name, one in sorted(holds.breakers.items())
        ),
    )


def read_holds(store: KvStore) -> Holds:
    """Return the current holds. Raises StoreUnavailable."""
    return holds_of(store.read_entries([ASK_HOLDS]).entries[0])


def read_unroutable(store: JobStore, *, with_trials: bool = False) -> UnroutableJobs:
    """Return the jobs that wait for a node, without the groups that are held. Raises StoreUnavailable.

    `with_trials` keeps the groups of which a retry is to be tried now, since that needs a node too.
    """
    found = store.unroutable_jobs()
    if not found.groups:
        return found
    read = store.read_entries([ASK_HOLDS])
    holds = holds_of(read.entries[0])
    if with_trials:
        holds = holds._replace(breakers={name: one for name, one in holds.breakers.items() if one.rests(read.now_ms)})
    return found._replace(groups=tuple(group for group in found.groups if not holds.keeps(group)))


def update_holds(store: KvStore, update: Callable[[Holds, int], Holds]) -> None:
    """Durably replace the holds by a function of them and the store's time, unless that changes nothing."""

    def decide(found: Found) -> tuple[Change | None, None]:
        (entries,) = found.entries
        before = holds_of(entries)
        after = update(before, found.now_ms)
        return None if after == before else holds_change(after, entries), None

    decide_and_write(store, [ASK_HOLDS], decide, "the paused names", durable=True)


def store_aliases(store: KvStore, aliases: Mapping[str, str]) -> None:
    """Make holds follow the renamed jobs of a starting node. `aliases` has the current name of each former one."""

    def update(holds: Holds, _now_ms: int) -> Holds:
        # A name that is current again is no alias, and one that was renamed twice leads to its newest name.
        kept = {old: aliases.get(new, new) for old, new in holds.aliases.items() if old not in aliases.values()}
        return holds._replace(aliases=dict([*{**kept, **aliases}.items()][-_ALIASES_MAX:]))

    if aliases:
        update_holds(store, update)


def holds_change(holds: Holds, found: Sequence[KvEntry]) -> Change:
    """Return the write that replaces the entry which ASK_HOLDS has found, and makes all nodes send a heartbeat."""
    breakers = {name: [*one[:-1], *one.trial] for name, one in holds.breakers.items()}
    data = encode([dict(holds.paused), breakers, dict(holds.released), dict(holds.aliases)])
    return Change(
        [Put(DESIRED, HELD_NAMES, data, HELD_NAMES, from_now=True)],
        [Expect(DESIRED, HELD_NAMES, found[0].version if found else ABSENT)],
        notify=("nodes",),
    )


def holds_of(found: Sequence[KvEntry]) -> Holds:
    """Decode the answer to ASK_HOLDS."""
    return holds_in(found[0].data if found else b"")


@lru_cache(maxsize=4)  # each heartbeat brings the same data
def holds_in(data: bytes) -> Holds:
    """Decode the entry. An unreadable one holds nothing, and the next change replaces it."""
    try:
        match decode(data) if data else None:
            case [{**paused}, {**breakers}, {**released}, {**aliases}, *_]:
                return Holds(
                    _checked(paused, int),
                    {name: _breaker_in(one) for name, one in _checked(breakers, list).items()},
                    _checked(released, int),
                    _checked(aliases, str),
                )
            case _:
                return Holds()
    except CodecError:
        return Holds()


def _checked(found: dict[Any, Any], kind: type) -> dict[str, Any]:
    if not all(isinstance(name, str) and isinstance(value, kind) for name, value in found.items()):
        raise CodecError("not a map by name")
    return found


def _breaker_in(found: Any) -> Breaker:
    match found:
        case [int(since), str(error), int(trial), int(pause), int(lapses), int(versions), int(job), int(attempt), *_]:
            return Breaker(since, error, trial, pause, lapses, versions, Trial(job, attempt))
        case _:
            raise CodecError("not a circuit breaker")
