"""A PostgreSQL store in a schema of its own, and the rights that the manual names."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import TYPE_CHECKING
from urllib.parse import urlsplit, urlunsplit

import psycopg
import pytest
from kit import ROOT, eventually
from postgresqlkit import WAIT_S, edit, opened
from servers import shared
from sqlitekit import job, lead, node, outcome, run
from stored_data import load

from callboard.backends.cluster.server.postgresql import PostgresqlCluster
from callboard.backends.store.sql.postgresql.address import PostgresqlAddress
from callboard.config.stores import migration_sql, tables_of
from callboard.control.migration import migrate_all
from callboard.core.errors import InvalidArgument
from callboard.core.records import JobState

if TYPE_CHECKING:
    from collections.abc import Iterator

TABLES = "SELECT DISTINCT schemaname FROM pg_tables WHERE tablename LIKE 'callboard%'"


def nothing(_url: str) -> None:
    """No tables."""


@pytest.fixture
def url() -> Iterator[str]:
    with shared.database("postgresql", nothing) as found:
        yield found
        edit(found, "DROP SCHEMA IF EXISTS own CASCADE")


def test_a_store_and_a_cluster_in_a_schema_of_their_own(url: str):
    with closing(opened(f"{url}?schema=own")) as store, closing(PostgresqlCluster(f"{url}?schema=own")) as cluster:
        assert edit(url, TABLES) == [("own",)]
        assert cluster.campaign("A", 9.0) is not None
        epoch, session = lead(store), node(store)
        store.push([job("a")])
        (taken,) = run(store, epoch, session)
        store.finish(session, [outcome(taken)])
        store.prune(epoch, 10)
        with closing(opened(url)) as other:
            assert other.job("a") is None, "another store is in the usual place"


def test_push_works_in_a_transaction_with_another_search_path(url: str):
    with closing(opened(f"{url}?schema=own")) as store, psycopg.connect(url) as connection:
        connection.execute("SET search_path TO public")
        store.push([job("a")], connection=connection)
        connection.commit()
        assert store.job("a").state is JobState.READY


def test_an_administrators_sql_makes_the_schema(url: str):
    own = f"{url}?schema=own"
    assert tables_of(own) == "none"
    edit(url, migration_sql(own))
    assert edit(url, TABLES) == [("own",)]
    assert migration_sql(own) == ""
    opened(own).close()


@pytest.mark.parametrize("schema", ["", "a-b", "A", "1a", "a;b", "a" * 64, "a&schema=b"])
def test_invalid_schema_is_refused(schema: str):
    with pytest.raises(InvalidArgument, match="names one schema"):
        PostgresqlAddress(f"postgresql://localhost/x?schema={schema}", 1.0)


@pytest.mark.ci
def test_the_manuals_rights_cover_the_tables_of_later_migrations(url: str):
    """Its SQL is run by the tables' owner, on those of an older version."""
    page = (ROOT / "docs" / "reference/servers.md").read_text()
    manual = re.search(r"```sql\n(CREATE ROLE .*?)```", page, re.DOTALL)
    at, role = urlsplit(url), f"worker_{urlsplit(url).path[-12:]}"
    load("postgresql", url)
    edit(url, *manual[1].replace("worker", role).replace("'...'", "'few-rights'").split(";\n")[:-1])
    try:
        migrate_all(url, None, print)
        few = urlunsplit(at._replace(netloc=f"{role}:few-rights@{at.hostname}:{at.port}"))
        with closing(opened(few)) as store, closing(PostgresqlCluster(few)) as cluster:
            assert store.push([job("a", unique="k")]).new == 1
            assert cluster.campaign("A", 9.0) is not None
    finally:
        edit(url, f"DROP OWNED BY {role}", f"DROP ROLE {role}")


def waiting(url: str) -> int:
    """Count the database's lock waiters."""
    return edit(
        url,
        "SELECT count(*) FROM pg_locks WHERE NOT granted AND database = "
        "(SELECT oid FROM pg_database WHERE datname = current_database())",
    )[0][0]


@pytest.mark.ci
def test_a_migration_and_a_programs_transaction_never_wait_for_each_other(url: str):
    """The program's has read a table that the migration changes late, and then wants one that is changed early."""
    load("postgresql", url)
    with ThreadPoolExecutor(1) as aside, psycopg.connect(url) as of_node:
        of_node.execute("SELECT * FROM callboard_store")
        of_node.execute("SELECT * FROM callboard_sessions")
        migrated = aside.submit(migrate_all, url, None, print)
        eventually(lambda: waiting(url) == 1, WAIT_S, "a lock that is waited for")
        assert of_node.execute("SELECT * FROM callboard_queues").fetchall()
        of_node.commit()
        migrated.result(WAIT_S)
    assert tables_of(url) == "current"
