"""The old SQL tables that become key-value entries, and their readers."""

from __future__ import annotations

from bisect import bisect_right
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from . import entries
from .ledger import Entry, Page

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.kv.values import Put

    from .links import Link

BATCH_MAX_ROWS: Final = 1_000
BATCH_MAX_BYTES: Final = 16 << 20


class Part(NamedTuple):
    """Related data that is migrated together.

    Attributes:
        since: The schema version that introduced it.
        tables: The tables to drop after the migration.
        read: A function that returns the page after a cursor. It runs in the batch's transaction.
    """

    since: int
    tables: tuple[str, ...]
    read: Callable[[Link, Sequence[Any]], Page[Sequence[Put]]]


class Rows[T](NamedTuple):
    """A reader of a table in key order, with one entry per row.

    Attributes:
        key: One or two key columns.
        others: The remaining columns.
        large: The columns whose size limits a batch.
        make: A function that builds an entry's value from the columns.
    """

    table: str
    key: tuple[str, ...]
    others: tuple[str, ...]
    large: tuple[str, ...]
    make: Callable[..., T]

    def read(self, link: Link, cursor: Sequence[Any]) -> Page[T]:
        """Read the rows after the cursor, which holds text keys as bytes."""
        if not (rows := self.fetch(link, cursor)):
            return Page(())
        keys = len(self.key)
        last = [one.encode("utf-8", "surrogateescape") if isinstance(one, str) else one for one in rows[-1][:keys]]
        return Page([Entry(" ".join(map(str, row[:keys])), partial(self.make, *row)) for row in rows], last)

    def fetch(self, link: Link, cursor: Sequence[Any]) -> list[tuple[Any, ...]]:
        """Return the columns of the next rows after a key, within the limits of a batch."""
        where, values = "", list(cursor)
        params = [link.text if isinstance(value, bytes) else "?" for value in cursor]
        if len(cursor) == 1:
            where = f"WHERE {self.key[0]} > {params[0]}"
        elif cursor:  # MariaDB would read the whole table for (a, b) > (?, ?)
            first, second = self.key
            where = f"WHERE {first} >= {params[0]} AND ({first} > {params[0]} OR {second} > {params[1]})"
            values.insert(0, cursor[0])
        rest = f"FROM callboard_{self.table} {where} ORDER BY {', '.join(self.key)} LIMIT ?{link.locking_suffix}"
        lengths = " + ".join(f"coalesce(length({column}), 0)" for column in self.large)
        sizes = [int(size) for (size,) in link.ask(f"SELECT {lengths} {rest}", *values, BATCH_MAX_ROWS)]
        if not sizes:
            return []
        fit = max(1, bisect_right(list(accumulate(sizes)), BATCH_MAX_BYTES))
        return link.ask(f"SELECT {', '.join((*self.key, *self.others))} {rest}", *values, fit)


def _table(since: int, rows: Rows[Sequence[Put]]) -> Part:
    return Part(since, (rows.table,), rows.read)


def _cluster(link: Link, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    found = link.ask("SELECT cluster_id, number, lock_number FROM callboard_cluster")
    return Page([Entry("its id and numbers", lambda: entries.cluster(*found[0]))])


def _desired(link: Link, _cursor: Sequence[Any]) -> Page[Sequence[Put]]:
    found = link.ask("SELECT queue, node, slots FROM callboard_desired ORDER BY ordered, queue, node")
    return Page(entries.desired(found))


PARTS: Final[Mapping[str, Part]] = {
    entries.CRON: _table(
        1,
        Rows(
            "schedules",
            ("name",),
            ("cron", "timezone", "missed", "window_s", "last_tick_ms", "version", "job"),
            ("job",),
            entries.cron_of_sql,
        ),
    ),
    entries.DESIRED: Part(1, ("desired",), _desired),
    entries.DRAINING: _table(1, Rows("draining", ("node",), (), ("node",), entries.draining)),
    entries.MINUTES: _table(6, Rows("minutes", ("minute", "part"), ("data",), ("data",), entries.minute)),
    entries.LIMITS: _table(
        9, Rows("limits", ("name",), ("running", "rate", "per_s", "spent"), ("spent",), entries.limit)
    ),
    entries.PLANS: _table(8, Rows("plans", ("id",), ("look_ms", "plan"), ("plan",), entries.plan)),
    entries.RESULTS: _table(8, Rows("results", ("step", "place"), ("data",), ("data",), entries.result)),
    # Last: the store's row locks out a running older program, but not its cluster backend, which never reads it.
    entries.CLUSTER: Part(
        2, ("cluster", "cluster_nodes", "cluster_locks", "cluster_messages", "cluster_sent"), _cluster
    ),
}
NOT_CARRIED: Final = {
    entries.LOCKS: "cluster_locks",
    entries.BROADCASTS: "cluster_messages",
    entries.MEMBERS: "cluster_nodes",
    entries.SESSIONS: "sessions WHERE ended_ms IS NULL",
}
"""The rows to count for each kind of data that is not migrated."""
