"""Addressing and splitting of job ranges.

A range's key is its batch and its `till`. A range that loses its first jobs therefore keeps its row, and a transaction
waiting for its lock still gets it. Only the lock holder may split a range.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.storage.batches import split_ref
from callboard.core.storage.ranges import rest_of

from .expiries import drop_expiries, put_expiries

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.storage.ranges import Run

    from .tx import Call, Tx

Key = tuple[int, int]
"""A batch, and a range's `till` or a job's index."""
_BATCH: Final = itemgetter(0)
_POSITION: Final = itemgetter(1)


class Table(Enum):
    """The tables that hold ranges, in lock order. Each value is the suffix of that table's statement names."""

    WAITS = "waits"
    ASSIGNMENTS = "hands"
    ENDS = "ends"


def index_key(position: int, ref: int) -> tuple[int, int, int]:
    """Return the key (place, pack, till) in the wait-list index of a range that ends with this job."""
    batch, at = split_ref(ref)
    return position, batch, at + 1


def calls_for_keys(tx: Tx, name: str, keys: Sequence[Key], *values: object) -> list[Call]:
    """Build calls that together select exactly `keys`, for a statement that takes batches times indexes.

    One call covers any number of single-job batches, or all ranges of one batch.
    """
    if not keys:
        return []
    batches, positions = [*map(_BATCH, keys)], [*map(_POSITION, keys)]
    if positions.count(positions[0]) == len(positions):
        return [(name, tx.array(batches), tx.array(positions[:1]), *values)]
    rows = Counter(batches)
    of_batch: dict[int, list[int]] = {}
    at_position: dict[int, list[int]] = {}
    for batch, position in keys:
        if rows[batch] > 1:
            of_batch.setdefault(batch, []).append(position)
        else:
            at_position.setdefault(position, []).append(batch)
    found = [
        *(([batch], some) for batch, some in of_batch.items()),
        *((some, [at]) for at, some in at_position.items()),
    ]
    return [(name, tx.array(some), tx.array(at), *values) for some, at in found]


def do_at(tx: Tx, name: str, keys: Sequence[Key], *values: object) -> None:
    """Run a statement like `Tx.do` for the rows with these keys."""
    for call in calls_for_keys(tx, name, keys, *values):
        tx.do(*call)


class Locked(NamedTuple):
    """A range locked by this transaction. `expires_ms` is set if it is waiting and has an expiry entry."""

    table: Table
    batch: int
    first: int
    till: int
    expires_ms: int | None = None


class Cuts:
    """The range splits of one transaction. Written by `flush`."""

    def __init__(self, tx: Tx) -> None:
        self._tx = tx
        self._gone: list[Locked] = []
        self._pieces: dict[Locked, tuple[list[Run], set[Run]]] = {}  # removed parts and split-off parts

    def take(self, run: Locked, piece: Run) -> None:
        """Remove a part of the range from its table."""
        if piece == run[2:4]:
            self._gone.append(run)
        else:
            self._pieces.setdefault(run, ([], set()))[0].append(piece)

    def part(self, run: Locked, piece: Run) -> None:
        """Split a part off as a range of its own, in the same table."""
        if piece != run[2:4]:
            self._pieces.setdefault(run, ([], set()))[1].add(piece)

    def flush(self) -> None:
        """Write the remainder of each range."""
        tx, gone = self._tx, self._gone
        expiring: list[tuple[int, int, int]] = []
        for run, (leaving, staying) in self._pieces.items():
            table, batch, first, till, expires_ms = run
            left = sorted([*rest_of((first, till), [*leaving, *staying]), *staying])
            last = left.pop() if left and left[-1][1] == till else None
            for piece in left:
                tx.do(f"cuts.copy_{table.value}", batch, till, *piece)
            if last is None:
                gone.append(run)
            else:
                tx.do(f"cuts.trim_{table.value}", batch, till, last[0])
            if expires_ms is not None:
                expiring += [(batch, piece[1], expires_ms) for piece in left]
        for table in Table:
            do_at(tx, f"cuts.leave_{table.value}", [(run.batch, run.till) for run in gone if run.table is table])
        drop_expiries(tx, [(run.batch, run.till) for run in gone if run.expires_ms is not None])
        put_expiries(tx, expiring)
        self._gone, self._pieces = [], {}
