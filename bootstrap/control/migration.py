"""What `callboard migrate` does, by addresses. Nothing else loads the readers of older formats."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress
from typing import TYPE_CHECKING, NamedTuple

from callboard.backends.store.migration.links import SqliteLink
from callboard.backends.store.migration.run import Stage, carry_over
from callboard.backends.store.migration.sql import OldSql
from callboard.config.addresses import SQL_SERVICES, mask_url, service_of, split_prefix
from callboard.config.addressfiles import remember_file_of
from callboard.core.errors import SchemaTooOld
from callboard.stores import kind_and_place, migrate_store, migration_sql, tables_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.store.migration.run import Bar, OldStore, Report


class Migrated(NamedTuple):
    """What became of one address.

    Attributes:
        shown: without its password.
        has_tables: it is on SQL.
        changed: it was old, or got its tables.
        report: where this run has carried it over.
    """

    shown: str
    has_tables: bool
    changed: bool
    report: Report | None


def migrate_all(store: str, cluster: str | None, tell: Callable[[str], None], bar: Bar | None = None) -> list[Migrated]:
    """Carry the store over, and its cluster's database if that is another one; or make their tables.

    Args:
        store: its address.
        cluster: its address. etcd, Consul and ZooKeeper have nothing to carry over.
        tell: gets lines that say how far it is.
        bar: shows that instead, while jobs are copied.

    Raises:
        Conflict: Raised when a node is at work; nothing was changed.
        StoreError: Raised when a right is missing; the message says what to do.
    """
    urls = [store]
    if cluster and cluster != store and service_of(cluster, "cluster") in {*SQL_SERVICES, "redis"}:
        urls.append(cluster)
    with ExitStack() as stack:
        opened = {url: stack.enter_context(closing(old)) for url in urls if (old := _open(url)) is not None}
        stages = {url: old.stage() for url, old in opened.items()}
        reports = dict(zip(opened, carry_over(list(opened.values()), tell, bar), strict=True))
    done: list[Migrated] = []
    for url in urls:
        on_sql, stage = service_of(url, "store") != "redis", stages.get(url)
        if on_sql:
            migrate_store(url)  # also where it has its tables: on PostgreSQL that sees to the sequences
        done.append(Migrated(mask_url(url), on_sql, stage not in {Stage.EMPTY, Stage.CURRENT}, reports.get(url)))
    return done


def administrators_sql(url: str) -> str:
    """What is to be done to a SQL store's tables themselves; "" where that is nothing."""
    if first := migration_sql(url):
        return first
    with closing(_open_sql(url)) as old:
        return old.administrators_sql()


def _open(url: str) -> OldStore | None:
    """None: it has no tables."""
    remember_file_of(url)
    kind = service_of(url, "store")
    if kind == "redis":
        from callboard.backends.store.migration.redis import OldRedis  # noqa: PLC0415 - needs its driver

        return OldRedis(url)
    with suppress(SchemaTooOld):
        if kind not in SQL_SERVICES or tables_of(url) == "none":
            return None
    return _open_sql(url)


def _open_sql(url: str) -> OldSql:
    (kind, place), prefix = kind_and_place(url), split_prefix(url)[1]
    if kind == "postgresql":
        from callboard.backends.store.migration.postgresql import PostgresqlLink  # noqa: PLC0415 - as above

        return OldSql(PostgresqlLink(place, prefix))
    if kind == "mariadb":
        from callboard.backends.store.migration.mariadb import MariadbLink  # noqa: PLC0415 - as above

        return OldSql(MariadbLink(place, prefix))
    return OldSql(SqliteLink(place, prefix))
