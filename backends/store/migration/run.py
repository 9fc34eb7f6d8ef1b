"""The steps of a migration, the same for every store. After each of them it may be killed, and run again."""

from __future__ import annotations

import time
from enum import Enum, auto
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from callboard.core.errors import Conflict

from .entries import JOBS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from .ledger import Ledger

    Bar = Callable[[str, int], AbstractContextManager[Callable[[int], None]]]
    """Of a label and a number of jobs: a progress bar, which is told how many more are done."""

WATCH_MIN_S: Final = 5.0
WATCH_MAX_S: Final = 120.0
_LOOK_S: Final = 0.1
_TELL_S: Final = 1.0
_NAMED_MAX: Final = 10


class Stage(Enum):
    """Where a store is on its way."""

    EMPTY = auto()
    OLD = auto()  # older versions work on it
    UNDER_WAY = auto()  # no version does
    CARRIED = auto()  # this one does; what was copied has yet to be removed
    CURRENT = auto()


class Pulse(NamedTuple):
    """A session, a membership or a lease: while its holder lives, `value` changes several times within `ttl_s`."""

    holder: str
    value: object
    ttl_s: float


class Report(NamedTuple):
    """What a migration did.

    Attributes:
        left: old tables that this user may not drop.
    """

    ledger: Ledger
    left: Sequence[str] = ()


class OldStore(Protocol):
    """A store, or a cluster's database, in any stage. Each act does nothing where another process has done it."""

    @property
    def name(self) -> str:
        """For messages."""
        ...

    def stage(self) -> Stage:
        """Look."""
        ...

    def pulses(self) -> Mapping[str, Pulse]:
        """Of all who may be at work on it, while it is OLD."""
        ...

    def begin(self) -> None:
        """Shut all versions out, and wait for what they have under way."""
        ...

    def jobs_in_all(self) -> int:
        """How many the ledger is to count, while it is UNDER_WAY; else 0."""
        ...

    def copy_batch(self) -> Ledger | None:
        """Copy the next entries; None when all are copied."""
        ...

    def finish(self) -> None:
        """Let this version in."""
        ...

    def remove_old(self) -> Report | None:
        """Remove what was copied, and the ledger."""
        ...

    def close(self) -> None:
        """Close its connection."""
        ...


def carry_over(stores: Sequence[OldStore], tell: Callable[[str], None], bar: Bar | None = None) -> list[Report | None]:
    """Bring stores that one installation uses into today's format.

    Args:
        stores: none of them is changed while somebody works on any.
        tell: gets lines that say how far it is.
        bar: shows that instead, while jobs are copied.

    Returns:
        For each what was done; None where there was nothing to do.

    Raises:
        Conflict: Raised when a node is at work.
    """
    refuse_the_living([store for store in stores if store.stage() is Stage.OLD], tell)
    return [_carry(store, tell, bar) for store in stores]


def refuse_the_living(stores: Sequence[OldStore], tell: Callable[[str], None]) -> None:
    """Watch the pulses for as long as two beats take; those of killed nodes stand still.

    No clock is compared with another: stores of the first release don't say when a node beat last.
    """
    before = [store.pulses() for store in stores]
    ttl_s = max((pulse.ttl_s for pulses in before for pulse in pulses.values()), default=0.0)
    if not ttl_s > 0:
        return
    watch_s = min(ttl_s, max(ttl_s / 2, WATCH_MIN_S), WATCH_MAX_S)
    tell(f"not every node has signed off: watching for {watch_s:.1f} s whether one is at work")
    deadline_s, over = time.monotonic() + watch_s, False
    while not over:
        time.sleep(_LOOK_S)  # nothing rings at a beat
        over = time.monotonic() >= deadline_s
        for store, known in zip(stores, before, strict=True):
            living = sorted({pulse.holder for key, pulse in store.pulses().items()
                             if key not in known or pulse.value != known[key].value})
            if living:
                raise Conflict(f"job store {store.name}: still at work: {', '.join(living[:_NAMED_MAX])}; stop all "
                               "nodes, then run `callboard migrate` again. Nothing was changed")


def _carry(store: OldStore, tell: Callable[[str], None], bar: Bar | None) -> Report | None:
    stage = store.stage()
    if stage in {Stage.EMPTY, Stage.CURRENT}:
        return None
    if stage is not Stage.CARRIED:
        tell(f"{store.name}: {'carrying it over' if stage is Stage.OLD else 'going on where a migration has stopped'}")
        store.begin()
        if bar is not None and (jobs := store.jobs_in_all()):
            _copy_jobs(store, jobs, bar)
        told_s = time.monotonic()
        while (ledger := store.copy_batch()) is not None:
            if time.monotonic() - told_s >= _TELL_S:
                told_s = time.monotonic()
                tell(f"{store.name}: so far {counted(ledger.carried)}")
        store.finish()
    return store.remove_old()


def _copy_jobs(store: OldStore, jobs: int, bar: Bar) -> None:
    with bar(f"{jobs:,} jobs", jobs) as done:
        shown = 0
        while (ledger := store.copy_batch()) is not None and JOBS not in ledger.done:
            copied = ledger.carried.get(JOBS, 0)
            done(copied - shown)
            shown = copied
        done(jobs - shown)  # with those that can't be read


def counted(numbers: Mapping[str, int]) -> str:
    """Those that are not 0, in words."""
    return ", ".join(f"{what}: {number:,}" for what, number in numbers.items() if number) or "nothing"
