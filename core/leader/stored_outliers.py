"""The leader's list of outliers, for status, metrics and the next leader; see `core/leader/outliers.py`."""

from __future__ import annotations

from dataclasses import astuple, dataclass, field
from typing import TYPE_CHECKING, Any, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.values import ByIds, Change, Drop, Put
from callboard.core.text.printable import printable

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

OUTLIERS: Final = "outliers"
"""The entry kind. The position is the writer's epoch, since a later leader may not detect outliers."""
_ID: Final = "all"
ASK_OUTLIERS: Final = ByIds(OUTLIERS, (_ID,))
_LISTED_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class Outlier:
    """A node's pool that gets only single trial jobs, because its runs fail.

    Attributes:
        ejected: True if other nodes complete such jobs. False while it is on probation, and that is not proven.
        name: The name of the jobs that fail.
        failures: How many of them have failed in a row.
        error: The type of the last error. Empty with a payload key.
        reason: The cause and the consequence, in words.
    """

    session: int
    node: str
    pool: str
    ejected: bool
    name: str
    failures: int
    error: str
    reason: str = field(init=False)

    @property
    def state(self) -> str:
        """Either "ejected" or "on probation"."""
        return "ejected" if self.ejected else "on probation"

    def __post_init__(self) -> None:
        error = f" with {self.error}" if self.error else ""
        others = ", while other nodes complete them" if self.ejected else ""
        object.__setattr__(
            self,
            "reason",
            printable(
                f"{self.failures:,} {self.name} jobs in a row failed there{error}{others}; its pool {self.pool} gets "
                "only single trial jobs until one completes"
            ),
        )

    def __str__(self) -> str:
        return f"node {printable(self.node)} is {self.state}: {self.reason}"


def outliers_change(outliers: Sequence[Outlier], epoch: int) -> Change:
    """Return the write of the whole list."""
    data = encode([list(astuple(one)[:-1]) for one in outliers[:_LISTED_MAX]])
    return Change([Put(OUTLIERS, _ID, data, position=epoch) if outliers else Drop(OUTLIERS, _ID)])


def read_outliers(store: KvStore, epoch: int, sessions: Iterable[int]) -> tuple[Outlier, ...]:
    """Return the outliers of this epoch among the live sessions. Raises StoreUnavailable."""
    live = set(sessions)
    if len(live) <= 1:
        return ()
    (entries,) = store.read_entries([ASK_OUTLIERS]).entries
    return tuple(one for one in outliers_in([one for one in entries if one.position == epoch]) if one.session in live)


def outliers_in(entries: Sequence[KvEntry]) -> tuple[Outlier, ...]:
    """Decode the answer to ASK_OUTLIERS. An unreadable list counts as empty: the leader's next check replaces it."""
    try:
        match decode(entries[0].data) if entries else None:
            case [*rows]:
                return tuple(map(_outlier_in, rows[:_LISTED_MAX]))
            case _:
                return ()
    except CodecError:
        return ()


def _outlier_in(row: Any) -> Outlier:
    match row:
        case [int(session), str(node), str(pool), bool(ejected), str(name), int(failures), str(error), *_]:
            return Outlier(session, node, pool, ejected, name, failures, error)
        case _:
            raise CodecError("not an outlier")
