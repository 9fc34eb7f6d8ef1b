"""Handing out jobs that wait, in steps: choose, number the hands, write.

Where a server is asked, the choice comes with what opens the transaction, and the rest goes with its commit.
"""

from __future__ import annotations

from operator import itemgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from .changes import free_keys
from .columns import frees_at_start
from .expiries import drop_expiries

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.running.prefetch import Handful

    from .columns import TakenColumns
    from .tx import Call, Tx

Chosen = tuple[int, int, str | None, str, bytes, int, int, int]
"""pack, the bytes of its body, its unique key, and with one its id and options; whether it expires, and has a gate; the
number of its hand, where a dialect draws that with the choice."""
_chosen_bytes: Final = itemgetter(1)


class Choice:
    """The first jobs of a line, which nobody else gets meanwhile: chosen once for all orders of a plan."""

    def __init__(self, tx: Tx, call: Call) -> None:
        """Nothing is chosen yet; call: see `choose`."""
        self._tx = tx
        self._call = call
        self._rows: list[Chosen] | None = None

    def first(self, count: int, handful: Handful | None = None) -> list[Chosen]:
        """The next of them, as long as they fit into the handful."""
        if self._rows is None:
            self._rows = self._tx.run(*self._call).fetchall()
        found = self._rows[:count]
        if handful is not None:
            found = handful.first(found, _chosen_bytes)
        self._rows = self._rows[len(found) :]
        return found


def choose(line: str, at_most: int, alive_ms: int = 0) -> Call:
    """Choose the first jobs of a line; what expires at alive_ms or before is left out."""
    return "leader.choose", line, at_most, alive_ms


class Hands(NamedTuple):
    """What the hands of one order have in common, as columns; taken_ms: they run at once."""

    session: int
    queue: str
    pool: str
    epoch: int
    assigned_ms: int
    taken_ms: int | None
    alone: int


def may_be_plain(job: Chosen) -> bool:
    """Whether its hand is, unless `lives` has a row of it when the hand is written."""
    return job[2] is None and not job[6]


def claim(
    tx: Tx, hold: Callable[[Tx, Hands, Sequence[Chosen]], None], hands: Hands, chosen: Sequence[Chosen]
) -> list[TakenColumns]:
    """Move chosen jobs from their line into hands.

    Args:
        tx: in which they were chosen.
        hold: writes a hand for each, numbered in their order, in the dialect's way.
        hands: whose.
        chosen: at least one.

    Returns:
        What a node needs of those that run at once: the list is filled when the transaction is committed.
    """
    packs = tx.array([job[0] for job in chosen])
    tx.do("changes.leave_waits", packs)
    hold(tx, hands, chosen)
    drop_expiries(tx, [job[0] for job in chosen if job[5]])
    if hands.taken_ms is None:
        return []
    free_keys(tx, [(job[2], job[3]) for job in chosen if job[2] is not None and frees_at_start(job[4])])
    return tx.ask("leader.given", packs)
