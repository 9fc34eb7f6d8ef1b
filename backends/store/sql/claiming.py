"""Handing out ready jobs in steps: choose, draw tokens, write.

Where a server is asked, the choice comes with what opens the transaction, and the rest goes with its commit.
"""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.records import JobState
from callboard.core.running.prefetch import Handful

from .columns import keys_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import IsolatedJob

    from .tx import Call, Tx


class Choice:
    """The first jobs of a queue or shelf, which nobody else gets meanwhile: chosen once for all orders of a plan."""

    def __init__(self, tx: Tx, call: Call) -> None:
        """Nothing is chosen yet; call: see `choose` and `choose_shelved`."""
        self._tx = tx
        self._call = call
        self._rows: list[tuple[Any, ...]] | None = None

    def first(self, count: int, handful: Handful | None = None) -> list[tuple[Any, ...]]:
        """The next of them, as long as they fit into the handful.

        Of ready ones n, the unique key to be freed at the start, its job's id, the bytes of the body, and more.
        """
        if self._rows is None:
            self._rows = self._tx.run(*self._call).fetchall()
        found = self._rows[:count]
        if handful is not None:
            found = handful.first(found, _chosen_bytes)
        self._rows = self._rows[len(found) :]
        return found


_chosen_bytes: Final = itemgetter(3)
_BODY: Final = 4
"""Of a whole row."""


def choose(queue: str, at_most: int, alive_ms: int = 0) -> Call:
    """Choose ready jobs, in a dialect that has this statement; what expires at alive_ms or before is left out."""
    return "leader.choose", queue, at_most, alive_ms


def choose_shelved(shelf_ms: int, queue: str, at_most: int, alive_ms: int = 0) -> Call:
    """Choose jobs of a shelf: whole rows, those first that were pushed first."""
    return "changes.rows_shelved", shelf_ms, queue, at_most, alive_ms


class Claim(NamedTuple):
    """Jobs that a session is to get.

    Attributes:
        node: the session's.
        queue, at_most: the first so many by rank that have not expired.
        run: they are taken at once: give what a node needs to run them.
        choice: where they come from, in a dialect that has `leader.choose`.
        alone: only this one, which must run alone.
        numbers: these rows, which are ready and locked; never run at once.
        handful: what the act may still hand out.
    """

    session: int
    node: str
    epoch: int
    queue: str
    at_most: int
    run: bool
    choice: Choice
    alone: IsolatedJob | None = None
    numbers: tuple[int, ...] = ()
    handful: Handful | None = None

    @property
    def state(self) -> int:
        """The jobs' next state."""
        return int(JobState.RUNNING if self.run else JobState.ASSIGNED)


class Claimed(NamedTuple):
    """Jobs that were moved, by rank.

    Attributes:
        jobs: how many.
        keys: unique keys that are free where their jobs run at once, with the jobs' ids.
        rows: of those that run at once, their `TakenColumns` and their tokens' seq; to be asked after the commit.
        last_seq: of their tokens, where a dialect knows it already.
    """

    jobs: int
    keys: Sequence[tuple[str, str]] = ()
    rows: Callable[[], Sequence[tuple[Any, ...]]] = tuple
    last_seq: int = 0


def claimed(order: Claim, rows: Sequence[tuple[Any, ...]]) -> Claimed:
    """Of rows that are whole already."""
    return Claimed(len(rows), keys_of(rows), lambda: rows) if order.run else Claimed(len(rows))


def _next(tx: Tx, order: Claim, handful: Handful) -> list[tuple[Any, ...]]:
    """The first by rank that fit; of the others no more than their size is read."""
    if not order.run:
        found = tx.run("leader.next_n", order.queue, order.at_most, tx.now_ms)
        return [(n,) for n, _ in handful.first(found, itemgetter(1))]
    return handful.first(tx.run("leader.next_jobs", order.queue, order.at_most, tx.now_ms), _body_bytes)


def _body_bytes(row: tuple[Any, ...]) -> int:
    return len(row[_BODY])


def claim(tx: Tx, order: Claim) -> Claimed:
    """Move the jobs."""
    if order.numbers:
        rows: list[tuple[Any, ...]] = [(n,) for n in order.numbers]
    elif order.alone is not None:
        rows = tx.run("leader.isolated_job", order.alone.ref, order.alone.id, order.queue, tx.now_ms).fetchall()
    else:
        rows = _next(tx, order, order.handful or Handful())
    if not rows:
        return Claimed(0)
    (last,) = tx.run("leader.draw_tokens", len(rows)).fetchone()
    first = last - len(rows) + 1
    tx.do("leader.claim", order.state, order.session, order.epoch, first, order.node, tx.now_ms,
          tx.now_ms if order.run else None, tx.array([row[0] for row in rows]))
    return claimed(order, [(*row, seq) for seq, row in enumerate(rows, first)])
