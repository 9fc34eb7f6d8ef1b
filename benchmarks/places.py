"""Empty places for contenders, on servers that the benchmark starts itself, durable as documented."""

from __future__ import annotations

import re
import sqlite3
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

if TYPE_CHECKING:
    from types import TracebackType

sys.path.append(str(Path(__file__).parent.parent / "tests"))
import servers
from answers import Answers
from servers.folders import DISK, on_disk
from servers.process import free_port

__all__ = ["DATABASE", "DISK", "KINDS", "Places", "free_port"]
KINDS = ("redis", "redis-everysec", "sqlite", "postgresql", "mariadb", "mysql")
"""redis syncs each write to the disk before it answers, as the manual advises; redis-everysec each second."""
DATABASE = "bench"
_OPTIONS = {
    "postgresql": {
        "settings": {
            "shared_preload_libraries": "pg_stat_statements",
            "pg_stat_statements.track": "none",
            "compute_query_id": "off",
        }
    }
}
"""Counting statements takes time, so it is off until `start_counters`."""


class Places:
    """Servers, started at first use and ended at the end; each contender gets an empty place on one."""

    def __init__(self) -> None:
        self._ending = ExitStack()
        self._servers: dict[str, Any] = {}
        self._versions: dict[str, str] = {}
        self._answers: Answers | None = None
        folder = tempfile.TemporaryDirectory(prefix="callboard-bench-", dir=DISK)
        self._folder = Path(self._ending.enter_context(folder))

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._ending.close()

    def folder(self) -> Path:
        """A new empty folder."""
        return Path(tempfile.mkdtemp(dir=self._folder))

    def pid(self, kind: str) -> int | None:
        """The server's process; SQLite has none."""
        return None if kind == "sqlite" else int(self._server(kind).pid)

    def http_port(self) -> int:
        """Of a small HTTP server."""
        if self._answers is None:
            self._answers = Answers()
            self._ending.callback(self._answers.close)
        return self._answers.port

    def fresh(self, kind: str) -> str:
        """The address of an empty place."""
        if kind == "sqlite":
            return f"sqlite:///{self.folder()}/jobs.db"
        server = self._server(kind)
        ways = {"postgresql": _fresh_postgresql, "mariadb": _fresh_mariadb, "mysql": _fresh_mariadb}
        ways.get(kind, _fresh_redis)(server)
        return str(server.url if kind.startswith("redis") else server.url_of(DATABASE))

    def behind_pgbouncer(self) -> str:
        """Start a pooler of transactions, and return the address of PostgreSQL's place through it."""
        server = self._server("postgresql")
        pooler = self._ending.enter_context(closing(servers.pgbouncer(server))).start()
        return str(server.url_of(DATABASE)).replace(f":{server.port}/", f":{pooler.port}/")

    def used_bytes(self, kind: str, url: str) -> int:
        """The room that the place at this address takes, with indexes: Redis's memory, the others' pages."""
        if kind == "sqlite":
            return _bytes_sqlite(url.removeprefix("sqlite:///"))
        ways = {"postgresql": _bytes_postgresql, "mariadb": _bytes_mariadb, "mysql": _bytes_mariadb}
        return ways.get(kind, _bytes_redis)(self._server(kind))

    def commits(self, kind: str) -> int:
        """Return the transactions that have written so far on a SQL server, or Redis's writes to its log."""
        ways = {"postgresql": _commits_postgresql, "mysql": _commits_mysql, "mariadb": _commits_mariadb}
        return ways.get(kind, _commits_redis)(self._server(kind))

    def start_counters(self, kind: str, *, nested: bool = False) -> None:
        """Prepare a fresh place for `counters`, before anybody connects. `nested` also counts within functions."""
        if kind == "postgresql":
            track = "all" if nested else "top"
            with _postgresql(self._server(kind)) as connection:
                connection.execute("CREATE EXTENSION IF NOT EXISTS pg_stat_statements")
                connection.execute("SELECT pg_stat_statements_reset()")
                for setting in ("compute_query_id = on", f"pg_stat_statements.track = '{track}'"):
                    connection.execute(f"ALTER DATABASE {DATABASE} SET {setting}")
        elif kind == "mariadb":
            with _mariadb(self._server(kind)) as connection:
                connection.query("SET GLOBAL innodb_monitor_enable = 'trx_rw_commits'")

    def counters(self, kind: str, url: str) -> dict[str, int]:
        """Return the commits so far and, except on SQLite, the statements. Redis's include its scripts' commands."""
        if kind == "sqlite":
            header = Path(f"{url.removeprefix('sqlite:///')}-shm").read_bytes()
            return {"commits": int.from_bytes(header[8:12], sys.byteorder)}  # iChange of the WAL's index
        ways = {"postgresql": _statements_postgresql, "mysql": _statements_mysql, "mariadb": _statements_mysql}
        return {"commits": self.commits(kind), "statements": ways.get(kind, _statements_redis)(self._server(kind))}

    def _server(self, kind: str) -> Any:
        if kind not in self._servers:
            name, _, easy = kind.partition("-")
            with on_disk():
                server = getattr(servers, name)(durable=not easy, **_OPTIONS.get(name, {}))
            self._ending.callback(server.close)
            self._servers[kind] = server.start()
            ask = {"postgresql": _version_postgresql, "mariadb": _version_mariadb, "mysql": _version_mariadb}
            self._versions[kind] = ask.get(kind, _version_redis)(server)
        return self._servers[kind]

    def versions(self) -> dict[str, str]:
        """Of the servers that were started."""
        return dict(self._versions)


def _bytes_sqlite(path: str) -> int:
    with closing(sqlite3.connect(path)) as database:
        return int(
            database.execute(
                "SELECT (page_count - freelist_count) * page_size "
                "FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
            ).fetchone()[0]
        )


def _bytes_redis(server: Any) -> int:
    import redis  # noqa: PLC0415 - only who uses this server needs its driver

    with redis.Redis.from_url(server.url) as client:
        info = client.info("memory")
    return int(info["used_memory"] - info["mem_clients_normal"] - info["mem_aof_buffer"])  # buffers are no jobs


def _bytes_postgresql(server: Any) -> int:
    import psycopg  # noqa: PLC0415 - as above

    with psycopg.connect(server.url_of(DATABASE)) as connection:
        found = connection.execute("SELECT sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables")
        return int(found.fetchone()[0])


def _bytes_mariadb(server: Any) -> int:
    ours = f"FROM information_schema.tables WHERE table_schema = '{DATABASE}'"
    with _mariadb(server) as connection, connection.cursor() as cursor:
        cursor.execute(f"SELECT table_name {ours}")
        cursor.execute(f"ANALYZE TABLE {', '.join(f'{DATABASE}.{name}' for (name,) in cursor.fetchall())}")
        cursor.execute(f"SELECT sum(data_length + index_length) {ours}")
        return int(cursor.fetchone()[0])


def _commits_redis(server: Any) -> int:
    import redis  # noqa: PLC0415 - as above

    with redis.Redis.from_url(server.url) as client:
        replies = client.info("stats")["total_writes_processed"]
    return int(re.findall(r"syscw: (\d+)", Path(f"/proc/{server.pid}/io").read_text())[0]) - replies


def _statements_redis(server: Any) -> int:
    import redis  # noqa: PLC0415 - as above

    with redis.Redis.from_url(server.url) as client:
        return int(client.info("stats")["total_commands_processed"])


def _postgresql(server: Any) -> Any:
    import psycopg  # noqa: PLC0415 - as above

    return psycopg.connect(server.url)


def _statements_postgresql(server: Any) -> int:
    with _postgresql(server) as connection:
        return int(connection.execute("SELECT sum(calls) FROM pg_stat_statements(false)").fetchone()[0] or 0)


def _statements_mysql(server: Any) -> int:
    with _mariadb(server) as connection, connection.cursor() as cursor:
        cursor.execute("SHOW GLOBAL STATUS LIKE 'Questions'")
        return int(cursor.fetchone()[1])


def _commits_mariadb(server: Any) -> int:
    with _mariadb(server) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT count FROM information_schema.innodb_metrics WHERE name = 'trx_rw_commits'")
        return int(cursor.fetchone()[0])


def _commits_postgresql(server: Any) -> int:
    with _postgresql(server) as connection:
        return int(connection.execute("SELECT pg_snapshot_xmax(pg_current_snapshot())::text").fetchone()[0])


def _commits_mysql(server: Any) -> int:
    with _mariadb(server) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT @@global.gtid_executed")  # such as UUID:1-17
        return int(re.findall(r"\d+", cursor.fetchone()[0])[-1])


def _fresh_redis(server: Any) -> None:
    import redis  # noqa: PLC0415 - as above

    with redis.Redis.from_url(server.url, socket_timeout=60.0) as client:
        client.flushall()


def _version_redis(server: Any) -> str:
    import redis  # noqa: PLC0415 - as above

    with redis.Redis.from_url(server.url) as client:
        return str(client.info("server")["redis_version"])


def _fresh_postgresql(server: Any) -> None:
    import psycopg  # noqa: PLC0415 - as above

    with psycopg.connect(server.url_of("postgres"), autocommit=True) as connection:
        connection.execute(f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE)")
        connection.execute(f"CREATE DATABASE {DATABASE}")


def _version_postgresql(server: Any) -> str:
    import psycopg  # noqa: PLC0415 - as above

    with psycopg.connect(server.url_of("postgres")) as connection:
        return str(connection.info.parameter_status("server_version")).split()[0]


def _mariadb(server: Any) -> Any:
    import pymysql  # noqa: PLC0415 - as above

    return pymysql.connect(
        host="127.0.0.1", port=server.port, user=server.user, password=server.password, autocommit=True
    )


def _fresh_mariadb(server: Any) -> None:
    with _mariadb(server) as connection, connection.cursor() as cursor:
        cursor.execute(f"DROP DATABASE IF EXISTS {DATABASE}")
        cursor.execute(f"CREATE DATABASE {DATABASE}")


def _version_mariadb(server: Any) -> str:
    with _mariadb(server) as connection:
        info = str(connection.get_server_info())  # of old clients' sake it may begin with 5.5.5
        return str(re.findall(r"\d+\.\d+\.\d+", info)[-1])
