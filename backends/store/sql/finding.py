"""Locking jobs, which move from table to table meanwhile.

A job's lock is that of its one row in `waits`, `hands` or `ends`; only who has it moves the job or writes its row in
`lives`. The job is read by a later statement than the one that locks it: one that has waited for a lock shows the other
tables as they were before. If it is found where it was not locked, it has moved in between, and is locked again.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import JobState

from .errors import Clash
from .jobrow import JobRow

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .tx import Call, Tx

ROUNDS_MAX: Final = 10


class Table(Enum):
    """Where jobs are, in the order in which each act locks them: what locks by pack, by id, and without waiting."""

    WAITS = "finding.lock_waits", "finding.lock_waits_by_id", "finding.try_waits"
    HANDS = "finding.lock_hands", "finding.lock_hands_by_id", "finding.try_hands"
    ENDS = "finding.lock_ends", "finding.lock_ends_by_id", "finding.try_ends"


ANYWHERE: Final = tuple(Table)
LIVING: Final = Table.WAITS, Table.HANDS


def table_of(row: JobRow) -> Table | None:
    """Where the job was seen; None: nowhere, which only another program brings about."""
    if row.line is not None:
        return Table.WAITS
    if row.stored is None:
        return None
    return Table.HANDS if row.stored < JobState.COMPLETED else Table.ENDS


class Finding(NamedTuple):
    """Statements that lock jobs in some tables, and the one that reads them wherever they are."""

    tables: Sequence[Table]
    locks: Sequence[Call]
    read: Call

    @property
    def calls(self) -> tuple[Call, ...]:
        """What a transaction can be opened with."""
        return *self.locks, self.read

    def rows(self, tx: Tx) -> list[JobRow]:
        """The jobs. Those that are in one of the tables stay as they are until the commit.

        Raises:
            Clash: Raised when one keeps moving.
        """
        own: set[int] = set()
        missed: list[JobRow] = []
        for _ in range(ROUNDS_MAX):
            rows, missed = self.attempt(tx, own)
            if not missed:
                return rows
            tx.read_anew()
        raise Clash(f"job {missed[0].id} changed its state each time that it was to be locked; try again")

    def attempt(self, tx: Tx, own: set[int]) -> tuple[list[JobRow], list[JobRow]]:
        """The jobs, and those of them that are in one of the tables but not locked; own: packs that are, so far."""
        if not tx.concurrent:
            return [*map(JobRow._make, tx.run(*self.read))], []
        if not tx.knows(self.read):
            tx.ahead(*self.calls)
        own.update(pack for call in self.locks for (pack,) in tx.run(*call))
        rows = [*map(JobRow._make, tx.run(*self.read))]
        return rows, [row for row in rows if row.pack not in own and table_of(row) in self.tables]


def by_pack(packs: object, *tables: Table) -> Finding:
    """Jobs by an array of their packs."""
    return Finding(tables, [(table.value[0], packs) for table in tables], ("finding.rows", packs))


def by_id(ids: object, *tables: Table) -> Finding:
    """Jobs by an array of their ids."""
    return Finding(tables, [(table.value[1], ids) for table in tables], ("finding.rows_by_id", ids))


def if_free(packs: object, table: Table) -> Finding:
    """The same as `by_pack`, for an `attempt` that waits for nobody."""
    return Finding((table,), [(table.value[2], packs)], ("finding.rows", packs))


def held_by(session: int) -> Finding:
    """The jobs of a session that is locked, so that it gets no more."""
    return Finding((Table.HANDS,), [("finding.lock_hands_of", session)], ("finding.rows_of", session))
