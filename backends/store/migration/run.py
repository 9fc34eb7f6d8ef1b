"""The steps of a migration, the same for every store. After each of them it may be killed, and run again."""

from __future__ import annotations

import time
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from callboard.core.errors import Conflict

from .entries import DESIRED, FEED, JOBS, MINUTES

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from .ledger import Ledger

    Bar = Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
    """A progress bar factory that takes a label and a total. The bar is called with each increment."""

WATCH_MIN_S: Final = 5.0
WATCH_MAX_S: Final = 120.0
_POLL_S: Final = 0.1
_REPORT_S: Final = 1.0
_NAMED_MAX: Final = 10


class Stage(Enum):
    """A store's stage of migration."""

    EMPTY = auto()
    OLD = auto()  # older versions can use it
    UNDER_WAY = auto()  # no version can use it
    CARRIED = auto()  # this version can use it; the old data is not removed yet
    CURRENT = auto()


class Pulse(NamedTuple):
    """A session, a membership or a lease: while its holder lives, `value` changes several times within `ttl_s`."""

    holder: str
    value: object
    ttl_s: float


class Report(NamedTuple):
    """The result of a migration.

    Attributes:
        left: The old tables that this user may not drop.
    """

    ledger: Ledger
    left: Sequence[str] = ()


class Watched(Protocol):
    """A store whose nodes' heartbeats can be read."""

    @property
    def name(self) -> str:
        """The store's name in messages."""
        ...

    def pulses(self) -> Mapping[str, Pulse]:
        """Return the heartbeats of all nodes that may be using the store. An `OldStore` has some only while OLD."""
        ...


class OldStore(Watched, Protocol):
    """A store or cluster database in any stage. Each step does nothing if another process has done it."""

    def stage(self) -> Stage:
        """Read the store's stage."""
        ...

    def begin(self) -> None:
        """Lock out all versions, and wait for their open transactions."""
        ...

    def jobs_in_all(self) -> int:
        """Return the total of jobs that the ledger will count, or 0 unless the store is UNDER_WAY."""
        ...

    def copy_batch(self) -> Ledger | None:
        """Copy the next entries and return the ledger, or None if all are copied."""
        ...

    def finish(self) -> None:
        """Open the store to the current version."""
        ...

    def remove_old(self) -> Report | None:
        """Remove what was copied, and the ledger."""
        ...

    def close(self) -> None:
        """Close its connection."""
        ...


def carry_over(stores: Sequence[OldStore], log: Callable[[str], None], bar: Bar | None = None) -> list[Report | None]:
    """Migrate the stores of one installation to the current format.

    Args:
        stores: The stores. None is changed while a node uses any of them.
        log: A function that receives progress messages.
        bar: A progress bar that replaces the messages while jobs are copied.

    Returns:
        A report for each store, or None if it needed no migration.

    Raises:
        Conflict: A node is still running.
    """
    refuse_live_nodes([store for store in stores if store.stage() is Stage.OLD], log)
    return [_carry(store, log, bar) for store in stores]


def refuse_live_nodes(stores: Sequence[Watched], log: Callable[[str], None], command: str = "migrate") -> None:
    """Watch the heartbeats for two intervals, and raise Conflict if one changes. Those of killed nodes do not.

    No clocks are compared, because the first release did not store the time of a heartbeat.
    """
    before = [store.pulses() for store in stores]
    ttl_s = max((pulse.ttl_s for pulses in before for pulse in pulses.values()), default=0.0)
    if not ttl_s > 0:
        return
    watch_s = min(ttl_s, max(ttl_s / 2, WATCH_MIN_S), WATCH_MAX_S)
    log(f"not every node has signed off: watching for {watch_s:.1f} s whether one is at work")
    deadline_s, over = time.monotonic() + watch_s, False
    while not over:
        time.sleep(_POLL_S)  # heartbeats send no notification
        over = time.monotonic() >= deadline_s
        for store, known in zip(stores, before, strict=True):
            living = sorted(
                {
                    pulse.holder
                    for key, pulse in store.pulses().items()
                    if key not in known or pulse.value != known[key].value
                }
            )
            if living:
                raise Conflict(
                    f"job store {store.name}: still at work: {', '.join(living[:_NAMED_MAX])}; stop all "
                    f"nodes, then run `callboard {command}` again. Nothing was changed"
                )


def _carry(store: OldStore, log: Callable[[str], None], bar: Bar | None) -> Report | None:
    stage = store.stage()
    if stage in {Stage.EMPTY, Stage.CURRENT}:
        return None
    if stage is not Stage.CARRIED:
        log(f"{store.name}: {'carrying it over' if stage is Stage.OLD else 'going on where a migration has stopped'}")
        store.begin()
        if bar is not None and (jobs := store.jobs_in_all()):
            _copy_jobs(store, jobs, bar)
        reported_s = time.monotonic()
        while (ledger := store.copy_batch()) is not None:
            if time.monotonic() - reported_s >= _REPORT_S:
                reported_s = time.monotonic()
                log(f"{store.name}: so far {counted(ledger.carried)}")
        store.finish()
    return store.remove_old()


def _copy_jobs(store: OldStore, jobs: int, bar: Bar) -> None:
    with bar(f"{jobs:,} jobs", jobs) as done:
        shown = 0
        while (ledger := store.copy_batch()) is not None and JOBS not in ledger.done:
            copied = ledger.carried.get(JOBS, 0)
            done(copied - shown)
            shown = copied
        done(jobs - shown)  # including unreadable jobs


def label(text: str) -> str:
    """Return a text that begins with a part's name, for display. Ledgers and JSON have the stored names."""
    part, colon, rest = text.partition(":")
    labels = {DESIRED: "slot overrides", MINUTES: "history entries", FEED: "change feed entries"}
    return labels.get(part, part) + colon + rest


def counted(numbers: Mapping[str, int]) -> str:
    """Format the counts that are not 0."""
    return ", ".join(f"{label(what)}: {number:,}" for what, number in numbers.items() if number) or "nothing"
