"""Runs by their keys, and how pieces are cut out of them.

A run's key is its pack and its `till`. So a run that loses its front keeps its row, and who waits for its lock gets it.
Only who has locked a run cuts it.
"""

from __future__ import annotations

from collections import Counter
from enum import Enum
from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.storage.ranges import rest_of

from .expiries import drop_expiries, put_expiries

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.storage.ranges import Run

    from .tx import Call, Tx

Key = tuple[int, int]
"""A pack, and a run's `till` or a job's place."""
_PACK: Final = itemgetter(0)
_PLACE: Final = itemgetter(1)


class Table(Enum):
    """Where runs are, in the order in which each act locks them. Statements for one end with its name."""

    WAITS = "waits"
    HANDS = "hands"
    ENDS = "ends"


def grids(tx: Tx, name: str, keys: Sequence[Key], *values: object) -> list[Call]:
    """Calls of a statement that names the rows of some packs at some places, which together name exactly these.

    One is enough for any number of packs of one, and one for all runs of a pack.
    """
    if not keys:
        return []
    packs, places = [*map(_PACK, keys)], [*map(_PLACE, keys)]
    if places.count(places[0]) == len(places):
        return [(name, tx.array(packs), tx.array(places[:1]), *values)]
    rows = Counter(packs)
    of_pack: dict[int, list[int]] = {}
    at_place: dict[int, list[int]] = {}
    for pack, place in keys:
        if rows[pack] > 1:
            of_pack.setdefault(pack, []).append(place)
        else:
            at_place.setdefault(place, []).append(pack)
    found = [*(([pack], some) for pack, some in of_pack.items()), *((some, [at]) for at, some in at_place.items())]
    return [(name, tx.array(some), tx.array(at), *values) for some, at in found]


def do_at(tx: Tx, name: str, keys: Sequence[Key], *values: object) -> None:
    """As `Tx.do`, for these rows."""
    for call in grids(tx, name, keys, *values):
        tx.do(*call)


class Locked(NamedTuple):
    """A run that this act has locked; expires_ms: it waits, and has a note of that."""

    table: Table
    pack: int
    first: int
    till: int
    expires_ms: int | None = None


class Cuts:
    """What one transaction takes out of runs; written by `flush`."""

    def __init__(self, tx: Tx) -> None:
        """Nothing is cut yet."""
        self._tx = tx
        self._gone: list[Locked] = []
        self._pieces: dict[Locked, tuple[list[Run], set[Run]]] = {}  # that leave, and that stay

    def take(self, run: Locked, piece: Run) -> None:
        """The piece leaves its table."""
        if piece == run[2:4]:
            self._gone.append(run)
        else:
            self._pieces.setdefault(run, ([], set()))[0].append(piece)

    def part(self, run: Locked, piece: Run) -> None:
        """The piece stays, as a run of its own."""
        if piece != run[2:4]:
            self._pieces.setdefault(run, ([], set()))[1].add(piece)

    def flush(self) -> None:
        """Write what is left of each."""
        tx, gone = self._tx, self._gone
        expiring: list[tuple[int, int, int]] = []
        for run, (leaving, staying) in self._pieces.items():
            table, pack, first, till, expires_ms = run
            left = sorted([*rest_of((first, till), [*leaving, *staying]), *staying])
            last = left.pop() if left and left[-1][1] == till else None
            for piece in left:
                tx.do(f"cuts.copy_{table.value}", pack, till, *piece)
            if last is None:
                gone.append(run)
            else:
                tx.do(f"cuts.trim_{table.value}", pack, till, last[0])
            if expires_ms is not None:
                expiring += [(pack, piece[1], expires_ms) for piece in left]
        for table in Table:
            do_at(tx, f"cuts.leave_{table.value}", [(run.pack, run.till) for run in gone if run.table is table])
        drop_expiries(tx, [(run.pack, run.till) for run in gone if run.expires_ms is not None])
        put_expiries(tx, expiring)
        self._gone, self._pieces = [], {}
