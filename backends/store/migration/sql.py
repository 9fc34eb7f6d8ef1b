"""Migration of a SQL store. Each batch is one transaction, which also writes the ledger."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.columns import new_version
from callboard.backends.store.sql.creation import schema_statements, script
from callboard.backends.store.sql.postgresql.grants import revocation_block
from callboard.backends.store.sql.statements import PREFIX
from callboard.backends.store.sql.versions import NEEDS_VERSION, SCHEMA_VERSION, UNDER_WAY
from callboard.core.errors import StoreError
from callboard.core.kv.values import Put
from callboard.core.records import JobState

from .entries import JOBS
from .ledger import Ledger
from .links import Denied
from .run import Pulse, Report, Stage
from .sql_jobs import SqlJobs, job_tables
from .sql_parts import NOT_CARRIED, PARTS

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from .links import Link

FIRST_RELEASE: Final = 5
KIND: Final = "migration"
ID: Final = "ledger"
"""The key-value entry that holds the ledger."""
_FORGET: Final = f"DELETE FROM callboard_notes WHERE kind = '{KIND}' AND id = '{ID}'"  # noqa: S608 - constants only
_THEN: Final = (
    "-- This is not the whole migration. With all nodes stopped and a backup taken, run it, and then\n"
    "-- `callboard migrate`, which carries the data over: for that, rights to rows are enough.\n"
)
_CARRIED: Final = "-- What these tables had is carried over.\n"
_FEED_SINCE: Final = 8
_TABLE_NAME: Final = re.compile(r"(?:CREATE TABLE(?: IF NOT EXISTS)?|INTO|ON|SEQUENCE) callboard_([a-z]+)")
_COLUMN: Final = re.compile(r"[(,]\s*`?([a-z_]+)`?\s+[A-Za-z]")
_TABLES: Final = ("packs", "waits", "hands", "ends", "lives", "notes")
"""The current tables that no earlier release had."""
_COLUMNS: Final = {
    "sqlite": (),
    "postgresql": (("queues", "standing", "text"), ("sessions", "heard_ms", "bigint")),
    "mariadb": (("queues", "standing", "VARCHAR(1000)"), ("sessions", "heard_ms", "BIGINT")),
}
_SEQUENCES: Final = {"packs_n": ("jobs_n", "n"), "hands_n": ("tokens", "seq")}
"""The old PostgreSQL sequence and column that each new sequence continues. A logical replica has only the column."""


class OldSql:
    """A `run.OldStore` in a SQL database."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._jobs = SqlJobs(link, self._write)
        self.name = link.name

    def stage(self) -> Stage:
        """Read the store's stage.

        Raises:
            StoreError: The tables are older than those of any release.
        """
        with self._link.turn(writes=False):
            return self._stage()

    def pulses(self) -> Mapping[str, Pulse]:
        """Return the heartbeats of sessions, cluster members and the leader's lease."""
        with self._link.turn(writes=False):
            return self._pulses() if self._stage() is Stage.OLD else {}

    def begin(self) -> None:
        """Add the missing tables and columns, and write version numbers that lock out every version."""
        link = self._link
        with link.turn():
            if self._stage() is Stage.OLD:
                link.await_readers()  # first, or a transaction holding a table could deadlock with the DDL below
                source = link.versions().has
                refuse_foreign_tables(link, source)
                link.alter(additions(link, source))
                counts = {
                    what: link.ask(f"SELECT count(*) FROM callboard_{table}")[0][0]  # noqa: S608 - constants only
                    for what, table in NOT_CARRIED.items()
                }
                self._keep(Ledger(source, counts))
                link.ask("UPDATE callboard_schema SET version_num = ?", f"{SCHEMA_VERSION:04}")
                link.ask("UPDATE callboard_store SET schema_version = ?", UNDER_WAY)
        with link.turn():
            if self._stage() is Stage.UNDER_WAY:
                link.await_readers()

    def jobs_in_all(self) -> int:
        """Count the jobs, except those of which only the id remains."""
        with self._link.turn(writes=False):
            if self._stage() is not Stage.UNDER_WAY:
                return 0
            found = self._link.ask("SELECT count(*) FROM callboard_jobs WHERE state <> ?", int(JobState.FORGOTTEN))
        return int(found[0][0])

    def copy_batch(self) -> Ledger | None:
        """Copy the next entries and return the ledger, or None if all are copied."""
        with self._link.turn():
            if self._stage() is not Stage.UNDER_WAY:
                return None
            ledger = self._ledger()
            if ledger is None:
                raise StoreError(
                    f"job store {self.name}: it is half migrated, and the record of how far is gone; "
                    "restore the backup, and run `callboard migrate` again"
                )
            name = ledger.next_of([JOBS, *(name for name, part in PARTS.items() if part.since <= ledger.source)])
            if name is None:
                return None
            if name == JOBS:
                ledger = self._jobs.copy(ledger)
            else:
                ledger = ledger.copy(name, PARTS[name].read(self._link, ledger.cursor), self._write)
            self._keep(ledger)
            return ledger

    def finish(self) -> None:
        """Open the store to the current version."""
        with self._link.turn():
            self._link.ask(
                "UPDATE callboard_store SET schema_version = ? WHERE schema_version = ?", NEEDS_VERSION, UNDER_WAY
            )

    def remove_old(self) -> Report | None:
        """Drop the old tables; where this user may not, they stay, and the report names them."""
        link = self._link
        with link.turn(writes=False):
            ledger = self._ledger()
        if ledger is None:
            return None
        with suppress(Denied):
            with link.turn():
                if self._ledger() is not None:
                    link.alter([*removals(link, ledger.source), _FORGET])
            return Report(ledger)
        return Report(ledger, [link.prefix + table for table in old_tables(ledger.source)])

    def administrators_sql(self) -> str:
        """Return the remaining DDL, if any, for a table owner who does not run the migration."""
        link = self._link
        with link.turn(writes=False):
            stage = self._stage()
            if stage is Stage.OLD:
                refuse_foreign_tables(link, link.versions().has)
            if stage in {Stage.OLD, Stage.UNDER_WAY}:
                head, statements = _THEN, additions(link, link.versions().has)
            elif stage is Stage.CARRIED and (ledger := self._ledger()) is not None:
                head, statements = _CARRIED, [*removals(link, ledger.source), _FORGET]
            else:
                return ""
        text = "".join(f"{statement};\n" for statement in statements).replace(PREFIX, link.prefix)
        return head + (text and script(link.dialect, text, link.schema))

    def close(self) -> None:
        """Close its connection."""
        self._link.close()

    def _stage(self) -> Stage:
        found = self._link.versions()
        if not found.has:
            return Stage.EMPTY
        if found.has < FIRST_RELEASE:
            raise StoreError(
                f"job store {self.name}: has schema version {found.has}, which no release wrote; have "
                "callboard 0.1.0 open it first"
            )
        if found.old:
            return Stage.UNDER_WAY if found.needs == UNDER_WAY else Stage.OLD
        return Stage.CURRENT if self._ledger() is None else Stage.CARRIED

    def _pulses(self) -> dict[str, Pulse]:
        ask = self._link.ask
        pulses = {
            f"session {session}": Pulse(f"node {node}", counter, ttl_s)
            for session, node, counter, ttl_s in ask(
                "SELECT session, node, counter, ttl_s FROM callboard_sessions WHERE ended_ms IS NULL"
            )
        }
        members = {
            boot_id: Pulse(f"node {node}", start_s, ttl_s)
            for boot_id, node, start_s, ttl_s in ask(
                "SELECT boot_id, node, start_s, ttl_s FROM callboard_cluster_nodes"
            )
        }
        for owner, start_s, ttl_s in ask("SELECT owner, start_s, ttl_s FROM callboard_cluster WHERE owner <> ''"):
            pulses["lease"] = Pulse(members[owner].holder if owner in members else f"leader {owner}", start_s, ttl_s)
        return pulses | {f"member {boot_id}": pulse for boot_id, pulse in members.items()}

    def _ledger(self) -> Ledger | None:
        found = self._link.ask("SELECT data FROM callboard_notes WHERE kind = ? AND id = ?", KIND, ID)
        return Ledger.read(self.name, found[0][0]) if found else None

    def _keep(self, ledger: Ledger) -> None:
        self._link.ask(_FORGET)
        self._write([Put(KIND, ID, ledger.packed())])

    def _write(self, puts: Sequence[Put]) -> None:
        version = new_version()
        self._link.many(
            "INSERT INTO callboard_notes (kind, id, version, line, place, data) VALUES (?, ?, ?, ?, ?, ?)",
            [(put.kind, put.id, version, put.list_name, put.position, put.data) for put in puts],
        )


# The tables and columns to add to an old SQL store, and those to drop after the migration.


def additions(link: Link, source: int) -> list[str]:
    """Return the DDL statements still needed. The tables are inspected, since an administrator may have run some."""
    lacking = {table for table in _new_tables(source) if not link.columns(table)}
    tables = [
        statement
        for statement in schema_statements(link.dialect)
        if (named := _TABLE_NAME.search(statement)) and named[1] in lacking
    ]
    columns = [
        f"ALTER TABLE callboard_{table} ADD COLUMN {column} {kind}"
        for table, column, kind in _COLUMNS[link.dialect]
        if column not in link.columns(table)
    ]
    if link.dialect != "postgresql":
        return [*tables, *columns]
    return [*tables, *columns, *_sequences(link, made=not lacking), *([revocation_block()] if lacking else [])]


def refuse_foreign_tables(link: Link, source: int) -> None:
    """Reject an existing table with a new table's name, unless it has the expected columns and is empty.

    Raises:
        StoreError: Such a table exists.
    """
    for statement in schema_statements(link.dialect):
        named = _TABLE_NAME.match(statement) if statement.startswith("CREATE TABLE") else None
        if named is None or named[1] not in _new_tables(source):
            continue
        found, table = link.columns(named[1]), link.prefix + named[1]
        if found and found != set(_COLUMN.findall(statement)):
            raise StoreError(
                f"job store {link.name}: it needs a table {table}, and another application has one of "
                "that name; rename that one. Nothing was changed"
            )
        if found and link.ask(f"SELECT 1 FROM callboard_{named[1]} LIMIT 1"):  # noqa: S608 - constants only
            raise StoreError(
                f"job store {link.name}: it needs an empty table {table}, and that has rows; drop it if a "
                "migration wrote them before a backup was restored. Nothing was changed"
            )


def old_tables(source: int) -> list[str]:
    """Return the tables of the source version. A table named like one of a later version is another application's."""
    return [*job_tables(source), *(table for part in PARTS.values() if part.since <= source for table in part.tables)]


def removals(link: Link, source: int) -> list[str]:
    """Return the statements that drop the migrated tables and sequences."""
    sequences = [old for old, _ in _SEQUENCES.values()] if link.dialect == "postgresql" else []
    return [
        *(f"DROP TABLE IF EXISTS callboard_{table}" for table in old_tables(source)),
        *(f"DROP SEQUENCE IF EXISTS callboard_{name}" for name in sequences),
    ]


def _new_tables(source: int) -> tuple[str, ...]:
    return _TABLES if source >= _FEED_SINCE else (*_TABLES, "news")


def _sequences(link: Link, *, made: bool) -> list[str]:
    """Return statements that continue refs and tokens above the old ones.

    The other databases need none: they keep counting in the same row, or from their rows.
    """
    behind: list[str] = []
    for name, (old, column) in _SEQUENCES.items():
        last = (
            f"greatest((SELECT max({column}) FROM callboard_jobs), "  # noqa: S608 - constants only
            f"pg_sequence_last_value('callboard_{old}'), 1)"
        )
        if not made or link.ask(f"SELECT pg_sequence_last_value('callboard_{name}') >= {last}") != [(True,)]:
            behind.append(f"SELECT setval('callboard_{name}', {last})")
    return behind
