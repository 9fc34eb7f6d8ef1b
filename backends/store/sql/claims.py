"""Handing out jobs that wait, in steps: choose, number the hands, write.

Where a server is asked, the choice comes with what opens the transaction, and the rest goes with its commit.
"""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from .changes import free_keys
from .columns import frees_at_start
from .expiries import drop_expiries
from .range_cuts import do_at, grids

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.execution.prefetch import Handful

    from .columns import TakenColumns
    from .lock_sizing import LockSizing
    from .range_cuts import Key
    from .tx import Call, Tx

Chosen = tuple[int, int, int, int, int, str | None, str, bytes, int, int]
"""A run: pack, first, till; the pack's jobs, the bytes of each, its unique key, and with one its id and options;
whether it expires, and has a gate."""
_KEY: Final = itemgetter(0, 2)
_PACK_JOBS: Final = itemgetter(3)
_EACH_BYTES: Final = itemgetter(4)
_ANY_BYTES: Final = 1 << 62
_LONG_ROWS: Final = 32
"""Among so many first runs of a line, one of several jobs is waited for."""


class ClaimRequest(NamedTuple):
    """So many jobs of a line, for which so many rows are locked first."""

    line: str
    jobs: int
    rows: int

    def choose(self, rows: int, alive_ms: int = 0) -> Call:
        """Choose the first runs; what expires at alive_ms or before is left out."""
        return "leader.choose", self.line, rows, alive_ms

    @property
    def long_runs(self) -> Call:
        """Look which runs of several jobs it should choose; before it does."""
        return "leader.long_runs", self.line, min(self.rows, _LONG_ROWS)


class Choice:
    """The first jobs of a line, which nobody else gets meanwhile: chosen once for all orders of a plan.

    Attributes:
        ran_dry: an order got fewer than it might have.
    """

    def __init__(self, tx: Tx, fronts: LockSizing, wish: ClaimRequest, alive_ms: int) -> None:
        """Nothing is chosen yet."""
        self._tx = tx
        self._fronts = fronts
        self._wish = wish
        self._alive_ms = alive_ms
        self._rows: list[Chosen] | None = None
        self.ran_dry = False

    def passed(self) -> Key | None:
        """The first run of several jobs that was left out, for another act has locked it."""
        long = self._tx.run(*self._wish.long_runs).fetchall()
        chosen = {(row[0], row[2]) for row in self._chosen()} if long else set[tuple[int, int]]()
        return next(((pack, till) for pack, till in long if (pack, till) not in chosen), None)

    def take(self, count: int, handful: Handful | None = None) -> list[Chosen]:
        """The next of them leave their line, as long as they fit into the handful."""
        rows, whole = self._chosen(), 0
        front: list[Chosen] = []
        left_bytes = _ANY_BYTES if handful is None else handful.left_bytes
        lone = rows[: max(0, count)]
        if sum(map(_PACK_JOBS, lone)) == len(lone) and (size := sum(map(_EACH_BYTES, lone))) < left_bytes:
            whole, count, left_bytes = len(lone), count - len(lone), left_bytes - size  # as below, but quicker
        for row in rows[whole:]:
            if count <= 0 or left_bytes <= 0:
                break
            jobs = row[2] - row[1]
            fit = jobs if jobs <= 1 else min(count, fitting(jobs, row[4], left_bytes))
            count, left_bytes = count - fit, left_bytes - fit * row[4]
            if fit < jobs:
                front.append((row[0], row[1], row[1] + fit, *row[3:]))
                rows[whole] = (row[0], row[1] + fit, *row[2:])
                self._tx.do("cuts.trim_waits", row[0], row[2], row[1] + fit)
                break
            whole += 1
        if handful is not None:
            handful.left_bytes = left_bytes
        self.ran_dry |= count > 0 and left_bytes > 0
        self._rows = rows[whole:]
        leave(self._tx, rows[:whole])
        return rows[:whole] + front

    def _chosen(self) -> list[Chosen]:
        if self._rows is None:
            self._rows = self._fronts.read(
                *self._wish, lambda rows: self._tx.run(*self._wish.choose(rows, self._alive_ms)).fetchall())
        return self._rows


def fitting(jobs: int, each_bytes: int, left_bytes: int) -> int:
    """How many jobs of a run go into a handful: the one that exceeds it is the last."""
    return jobs if each_bytes <= 0 else min(jobs, -(-left_bytes // each_bytes))


def leave(tx: Tx, runs: Sequence[Chosen]) -> None:
    """Whole runs leave their line."""
    do_at(tx, "cuts.leave_waits", [*map(_KEY, runs)])
    drop_expiries(tx, [(run[0], run[2]) for run in runs if run[8]])


class Assignments(NamedTuple):
    """What the hands of one order have in common, as columns; taken_ms: they run at once."""

    session: int
    queue: str
    pool: str
    epoch: int
    assigned_ms: int
    taken_ms: int | None
    alone: int


def may_be_plain(run: Chosen) -> bool:
    """Whether its hand is, unless `lives` has a row of it when the hand is written."""
    return run[5] is None and not run[9]


def started(tx: Tx, chosen: Sequence[Chosen]) -> list[list[TakenColumns]]:
    """Runs whose hands are written run at once; what a node needs of them, once the transaction is committed."""
    free_keys(tx, [(run[5], run[6]) for run in chosen if run[5] is not None and frees_at_start(run[7])])
    return [tx.ask(*call) for call in grids(tx, "leader.given", [*map(_KEY, chosen)])]
