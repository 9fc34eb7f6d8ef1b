"""The implementation of `callboard migrate`. No other module loads the readers of older formats."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress
from typing import TYPE_CHECKING, NamedTuple

from callboard.backends.store.migration.links import SqliteLink
from callboard.backends.store.migration.run import Stage, carry_over
from callboard.backends.store.migration.sql import OldSql
from callboard.config.address_files import remember_file_of
from callboard.config.addresses import SQL_SERVICES, mask_url, service_of, split_prefix
from callboard.config.password_function import find_password_function
from callboard.config.stores import kind_and_place, migrate_store, migration_sql, tables_of
from callboard.core.errors import SchemaTooOld

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.store.migration.links import Link
    from callboard.backends.store.migration.run import Bar, OldStore, Report


class Migrated(NamedTuple):
    """The outcome of migrating one address.

    Attributes:
        shown: The address without its password.
        has_tables: True on SQL.
        changed: True if it had an old format, or its tables were created.
        report: The report, if this run migrated its data.
    """

    shown: str
    has_tables: bool
    changed: bool
    report: Report | None


def migrate_all(
    store: str, cluster: str | None, on_progress: Callable[[str], None], bar: Bar | None = None
) -> list[Migrated]:
    """Migrate the store and any separate cluster database, or create their tables.

    Args:
        store: The store's address.
        cluster: The cluster backend's address. etcd, Consul and ZooKeeper have nothing to migrate.
        on_progress: Receives progress lines.
        bar: A progress bar to use instead while jobs are copied.

    Raises:
        Conflict: A node is running. Nothing was changed.
        StoreError: A privilege is missing. The message gives the remedy.
    """
    urls = [store]
    if cluster and cluster != store and service_of(cluster, "cluster") in {*SQL_SERVICES, "redis"}:
        urls.append(cluster)
    with ExitStack() as stack:
        opened = {url: stack.enter_context(closing(old)) for url in urls if (old := _open(url)) is not None}
        stages = {url: old.stage() for url, old in opened.items()}
        reports = dict(zip(opened, carry_over(list(opened.values()), on_progress, bar), strict=True))
    done: list[Migrated] = []
    for url in urls:
        on_sql, stage = service_of(url, "store") != "redis", stages.get(url)
        if on_sql:
            migrate_store(url)  # even if the tables exist: on PostgreSQL this also updates sequences and grants
        done.append(Migrated(mask_url(url), on_sql, stage not in {Stage.EMPTY, Stage.CURRENT}, reports.get(url)))
    return done


def administrators_sql(url: str) -> str:
    """Return the SQL that the owner of a store's tables must run, or "" if there is none."""
    if first := migration_sql(url):
        return first
    with closing(OldSql(open_link(url))) as old:
        return old.administrators_sql()


def _open(url: str) -> OldStore | None:
    """Open a store for migration, or return None if it has no tables."""
    remember_file_of(url)
    find_password_function(url)
    kind = service_of(url, "store")
    if kind == "redis":
        from callboard.backends.store.migration.redis import OldRedis  # noqa: PLC0415 - needs its driver

        return OldRedis(url)
    with suppress(SchemaTooOld):
        if kind not in SQL_SERVICES or tables_of(url) == "none":
            return None
    return OldSql(open_link(url))


def open_link(url: str) -> Link:
    """Connect to a SQL store, whatever its format."""
    (kind, place), prefix = kind_and_place(url), split_prefix(url)[1]
    if kind == "postgresql":
        from callboard.backends.store.migration.postgresql import PostgresqlLink  # noqa: PLC0415 - as above

        return PostgresqlLink(place, prefix)
    if kind == "mariadb":
        from callboard.backends.store.migration.mariadb import MariadbLink  # noqa: PLC0415 - as above

        return MariadbLink(place, prefix)
    return SqliteLink(place, prefix)
