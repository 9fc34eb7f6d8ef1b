"""Factories that open stores and cluster backends by address. No other module names their classes."""

from __future__ import annotations

from contextlib import suppress
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Final, Literal, cast

from callboard.backends.extras import not_installed
from callboard.backends.forks import ProcessLock
from callboard.backends.job_secrets import variable
from callboard.config.address_files import remember_file_of
from callboard.config.addresses import (
    NODE_SOCKET,
    NODE_STORE,
    SERVICES,
    SQL_SERVICES,
    location_of,
    service_of,
    split_prefix,
    sqlite_path,
)
from callboard.config.environment_keys import PAYLOAD, RESULTS, secret_of_environment, text_of_environment
from callboard.config.password_function import find_password_function
from callboard.config.version import VERSION
from callboard.core.storage.payload_keys import PayloadKeys
from callboard.core.storage.retention import ARGUMENTS_MAX_MB

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.cluster.kv import KvCluster
    from callboard.backends.cluster.server.node import ServerStore
    from callboard.backends.store.memory import MemoryStore
    from callboard.backends.store.sql import Tables
    from callboard.config.addresses import Service
    from callboard.core.execution.file_owners import ResultFiles
    from callboard.core.ports import Clock, ClusterBackend, JobStore

_DRIVERS: Final = {
    "postgresql": ("PostgreSQL", "psycopg"),
    "mariadb": ("MariaDB", "pymysql"),
    "mysql": ("MySQL", "pymysql"),
    "zookeeper": ("ZooKeeper", "kazoo"),
}
"""A service's name and driver module, by the extra that installs it. Other backends check for their own drivers."""
MEMORY_MAX_JOBS: Final = 1_000
"""Default bound of the memory store, as QUEUE_MEMORY_MAX_JOBS."""
RELAY_GREETING: Final = f"store relay {VERSION}".encode()
"""The first frame by which a worker process turns a connection to its node's socket into one for store calls."""

_memory: dict[str, tuple[MemoryStore, ClusterBackend]] = {}
_memory_lock = ProcessLock()


def _service(url: str, what: Literal["store", "cluster"]) -> Service:
    """Return the address's service. Raises UsageError if its driver is not installed."""
    scheme = url.partition(":")[0]
    known = _DRIVERS.get(extra := scheme if scheme in _DRIVERS else SERVICES.get(scheme, ""))
    if known is not None and find_spec(known[1]) is None:
        raise not_installed(f"the {known[0]} address needs", known[1], extra)
    return service_of(url, what)


def open_store(
    url: str,
    clock: Clock,
    *,
    max_jobs: int = MEMORY_MAX_JOBS,
    goes_on: bool = False,
    spare_max_bytes: int = ARGUMENTS_MAX_MB << 20,
) -> JobStore:
    """Open a store by its address. Within a process, the same `memory://NAME` gives the same store.

    Payloads are encrypted if CALLBOARD_PAYLOAD_KEY is set. Large results go to files if CALLBOARD_RESULTS is set.
    In a worker process, calls to its node's store pass through that node.

    Args:
        url: The address.
        clock: The clock for stores that have none of their own.
        max_jobs: The capacity of a memory store that this call creates.
        goes_on: Report once that Redis lost writes, and then keep using it; open one that would lose jobs, and refuse
            its pushes. For programs, not for nodes.
        spare_max_bytes: On SQL, the size of finished jobs' arguments that the leader retains.

    Raises:
        UnknownOption: The address is not that of a supported store.
        InvalidArgument: The payload key or the location for results is invalid.
        StoreUnavailable: The store can't be reached.
    """
    keys = PayloadKeys.of(secret_of_environment(PAYLOAD))
    files = _result_files(url)
    store = _through_node(
        url, partial(_open_plain, url, clock, max_jobs, goes_on=goes_on, spare_max_bytes=spare_max_bytes)
    )
    if files is not None:
        vars(store)["result_files"] = files  # no store uses them: see `core.results.large_results.files_of`
    if not keys:
        return store
    from callboard.backends.store.encrypted import sealed  # noqa: PLC0415 - loaded when used

    return sealed(store, keys)


def import_store(url: str) -> None:
    """Import what `open_store` needs for this address. Raises UsageError and ImportError."""
    if secret_of_environment(PAYLOAD):
        import_module("callboard.backends.store.encrypted")
    if variable(NODE_SOCKET) and url == variable(NODE_STORE):
        import_module("callboard.backends.relay.store")
    elif (service := _service(url, "store")) in SQL_SERVICES:
        import_module(f"callboard.backends.store.sql.{service}.store")
    else:
        import_module(f"callboard.backends.store.{service}")


def without_encryption(store: JobStore) -> JobStore:
    """Return the store beneath the encryption of `open_store`."""
    return cast("JobStore", vars(store)["_inner"]) if hasattr(store, "sealing") else store


def _through_node(url: str, open_direct: Callable[[], JobStore]) -> JobStore:
    if (path := variable(NODE_SOCKET)) and url == variable(NODE_STORE):
        from callboard.backends.relay.store import RelayStore  # noqa: PLC0415 - loaded when used

        with suppress(OSError):  # it has logged why
            return cast("JobStore", RelayStore(path, RELAY_GREETING, open_direct))
    return open_direct()


def _result_files(url: str) -> ResultFiles | None:
    if not (place := text_of_environment(RESULTS)):
        return None
    from callboard.backends.result_files import result_files  # noqa: PLC0415 - loaded when used

    return result_files(place, location_of(url))


def _open_plain(url: str, clock: Clock, max_jobs: int, *, goes_on: bool, spare_max_bytes: int) -> JobStore:
    remember_file_of(url)
    service = _service(url, "store")
    find_password_function(url)
    if service == "memory":
        return _memory_parts(url, clock, max_jobs)[0]
    if service == "redis":
        from callboard.backends.store.redis import RedisStoreOptions, open_redis  # noqa: PLC0415 - loaded when used

        if not goes_on:
            return open_redis(url)
        is_of_job = url == variable(NODE_STORE)
        return open_redis(url, RedisStoreOptions(goes_on=True, on_loss="nothing" if is_of_job else "pushes"))
    from callboard.backends.store import sql  # noqa: PLC0415 - loaded when used

    address, prefix = split_prefix(url)
    options = sql.SqlStoreOptions(table_prefix=prefix, spare_max_bytes=spare_max_bytes)
    if service == "postgresql":
        return sql.open_postgresql(address, options=options)
    if service == "mariadb":
        return sql.open_mariadb(address, options=options)
    return sql.open_sqlite(sqlite_path(url), clock=clock, options=options)


def migrate_store(url: str) -> None:
    """Create a SQL store's tables if it has none. Raises as `administration.migrate_tables`."""
    from callboard.backends.store.sql import migrate_tables  # noqa: PLC0415 - loaded when used

    migrate_tables(*kind_and_place(url), prefix=split_prefix(url)[1])


def migration_sql(url: str) -> str:
    """Return what `migrate_store` would do, as SQL; "" where there is nothing to do."""
    from callboard.backends.store.sql import migration_sql  # noqa: PLC0415 - loaded when used

    return migration_sql(*kind_and_place(url), prefix=split_prefix(url)[1])


def tables_of(url: str) -> Tables:
    """Return the state of a SQL store's or cluster backend's tables. Other services are always "current".

    This does not open the store, which would create them. Raises as `migrate_store`.
    """
    if service_of(url, "cluster") not in SQL_SERVICES:
        return "current"
    from callboard.backends.store.sql import tables_of  # noqa: PLC0415 - loaded when used

    return tables_of(*kind_and_place(url), prefix=split_prefix(url)[1])


def kind_and_place(url: str) -> tuple[str, str]:
    """Return a store's service, and its file path or its address without the table prefix."""
    service = _service(url, "store")
    find_password_function(url)
    return service, sqlite_path(url) if service == "sqlite" else split_prefix(url)[0]


def open_cluster(url: str, clock: Clock, *, holds_leases: bool = True) -> ClusterBackend:
    """Open the cluster backend at the address of a coordination service or a store.

    Without `holds_leases`, as for commands to nodes, a Redis that evicts keys is accepted.

    Raises:
        UnknownOption: The address is not that of a supported backend.
        ClusterUnavailable: The backend can't be reached.
    """
    service = _service(url, "cluster")
    remember_file_of(url)
    find_password_function(url, is_store=False)
    if service == "memory":
        return _memory_parts(url, clock, MEMORY_MAX_JOBS)[1]
    if service in SQL_SERVICES:
        return _open_in_database(url, service, clock)
    if service == "redis":
        from callboard.backends.cluster.redis import open_redis_cluster  # noqa: PLC0415 - loaded when used

        return open_redis_cluster(url, holds_leases=holds_leases)
    if service == "consul":
        from callboard.backends.cluster.consul import open_consul_cluster  # noqa: PLC0415 - loaded when used

        return open_consul_cluster(url)
    if service == "zookeeper":
        from callboard.backends.cluster.zookeeper import open_zookeeper_cluster  # noqa: PLC0415 - loaded when used

        return open_zookeeper_cluster(url)
    from callboard.backends.cluster.etcd import open_etcd_cluster  # noqa: PLC0415 - loaded when used

    return open_etcd_cluster(url)


def open_node_cluster(url: str, store: JobStore, clock: Clock) -> ClusterBackend:
    """Open a node's cluster backend in its own store, which is open and on a server. Raises ClusterUnavailable."""
    plain = cast("ServerStore", without_encryption(store))
    if service_of(url, "store") != "redis" or plain.pool.is_small:  # on MySQL, a second listener would poll too
        from callboard.backends.cluster.server.node import NodeCluster  # noqa: PLC0415 - loaded when used

        return NodeCluster(plain)
    cluster = open_cluster(url, clock)
    cast("KvCluster", cluster).in_node_store = True
    return cluster


def _open_in_database(url: str, service: Service, clock: Clock) -> ClusterBackend:
    address, prefix = split_prefix(url)
    if service == "postgresql":
        from callboard.backends.cluster.server.postgresql import PostgresqlCluster  # noqa: PLC0415 - loaded when used

        return PostgresqlCluster(address, prefix=prefix)
    if service == "mariadb":
        from callboard.backends.cluster.server.mariadb import MariadbCluster  # noqa: PLC0415 - loaded when used

        return MariadbCluster(address, prefix=prefix)
    from callboard.backends.cluster.sql import SqliteCluster  # noqa: PLC0415 - loaded when used

    return SqliteCluster(sqlite_path(url), clock=clock, prefix=prefix)


def _memory_parts(url: str, clock: Clock, max_jobs: int) -> tuple[JobStore, ClusterBackend]:
    from callboard.backends.cluster.memory import MemoryCluster  # noqa: PLC0415 - loaded when used
    from callboard.backends.store.memory import MemoryStore  # noqa: PLC0415 - loaded when used

    with _memory_lock():
        if url not in _memory or _memory[url][0].closed:
            _memory[url] = (MemoryStore(max_jobs=max_jobs, clock=clock), MemoryCluster(clock=clock))
        return _memory[url]
