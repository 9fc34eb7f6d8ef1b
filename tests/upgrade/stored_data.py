"""Dumps a store as reviewable text, and restores that into an empty store."""

from __future__ import annotations

import sqlite3
import subprocess
from ast import literal_eval
from contextlib import closing
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

from old_version import FIRST
from servers.mariadbserver import connect
from servers.packages import Recipe, find

if TYPE_CHECKING:
    from collections.abc import Iterator

FOLDER = Path(__file__).with_name("stored")
STORES = ("sqlite", "postgresql", "mariadb", "redis")
KINDS = (*STORES, "sealed")
"""The last one is a SQLite file whose jobs' data are encrypted with PAYLOAD_KEY."""
PAYLOAD_KEY = "the payload key of a shop of 2026"
FILES = ("sqlite", "sealed")
APPS = ("upgrade_app.py", "upgrade_more.py", "fill_store.py", "fill_more.py")
"""The programs that filled them, and their jobs."""


def text_file(kind: str, release: str = FIRST) -> Path:
    """Statements of SQL, or a command to Redis in each line, written as Python writes a tuple of bytes."""
    return FOLDER / release / f"{kind}.{'txt' if kind == 'redis' else 'sql'}"


def output_file(kind: str, release: str) -> Path:
    """Commands, and what the release answered."""
    return FOLDER / release / f"{kind}.json"


# Out of a store -------------------------------------------------------------------------------------------------------


def dumped(kind: str, url: str) -> str:
    """All that a store's database holds."""
    if kind in FILES:
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as connection:
            return "\n".join(connection.iterdump()) + "\n"
    if kind == "redis":
        return "".join(f"{command}\n" for command in _redis_commands(url))
    if kind == "mysql":
        return "".join(f"{statement};\n" for statement in _mysql_statements(url))
    return _postgresql(url) if kind == "postgresql" else _mariadb(url)


def _postgresql(url: str) -> str:
    text = _run("pg_dump", "--inserts", "--no-owner", "--no-privileges", url)
    lines = [line for line in text.splitlines() if line and not line.startswith(("--", "\\"))]  # \ is for psql alone
    return "\n".join(lines) + "\n"


def _mariadb(url: str) -> str:
    at = urlsplit(url)
    programs = find(Recipe("mariadb-dump", ("mariadb-dump",), ("mariadb-client",)))
    text = _run(
        programs["mariadb-dump"],
        "--no-defaults",
        "--compact",
        "--hex-blob",
        "--skip-extended-insert",
        f"--host={at.hostname}",
        f"--port={at.port}",
        f"--user={at.username}",
        at.path[1:],
        **programs.variables,
        MYSQL_PWD=unquote(at.password or ""),
    )
    lines = [line for line in text.splitlines() if not line.startswith("/*")]
    return "\n".join([_MARIADB_MODE, *lines]) + "\n"


_MARIADB_MODE = "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO';"
"""As a dump begins that is not compact: else values of generated columns are refused."""


def _mysql_statements(url: str) -> Iterator[str]:
    """MariaDB's program can't sign in to MySQL, and MySQL's package has none."""
    yield _MARIADB_MODE.removesuffix(";")
    with closing(connect(url)) as connection, connection.cursor() as cursor:

        def rows(query: str) -> tuple:
            cursor.execute(query)
            return cursor.fetchall()

        for (table,) in rows("SHOW TABLES"):
            yield rows(f"SHOW CREATE TABLE `{table}`")[0][1]
            own = [one[0] for one in rows(f"SHOW COLUMNS FROM `{table}`") if not one[5].endswith(" GENERATED")]
            columns = ", ".join(f"`{name}`" for name in own)
            for row in rows(f"SELECT {columns} FROM `{table}`"):  # noqa: S608 - the test's own tables
                values = (f"x'{one.hex()}'" if isinstance(one, bytes) else connection.escape(one) for one in row)
                yield f"INSERT INTO `{table}` ({columns}) VALUES ({', '.join(values)})"  # noqa: S608 - as above


def _run(*command: str, **variables: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, env=variables or None).stdout


def _redis_commands(url: str) -> Iterator[tuple[bytes, ...]]:
    """Without times to live: what has one is the leader's lease, which is over when this is read."""
    import redis  # noqa: PLC0415 - only who uses this server needs its driver

    with redis.Redis.from_url(url) as server:
        for key in sorted(server.scan_iter()):
            kind = server.type(key)
            if server.ttl(key) >= 0:
                continue
            if kind == b"string":
                yield b"SET", key, server.get(key)
            elif kind == b"hash":
                yield from ((b"HSET", key, *item) for item in sorted(server.hgetall(key).items()))
            elif kind == b"zset":
                yield from (
                    (b"ZADD", key, repr(score).encode(), member)
                    for member, score in server.zrange(key, 0, -1, withscores=True)
                )
            elif kind == b"list":
                yield b"RPUSH", key, *server.lrange(key, 0, -1)
            elif kind == b"set":
                yield b"SADD", key, *sorted(server.smembers(key))
            elif kind == b"stream":
                yield from ((b"XADD", key, number, *chain(*fields.items())) for number, fields in server.xrange(key))
            else:
                raise TypeError(f"{key!r} is a {kind!r}")


# Into an empty one ----------------------------------------------------------------------------------------------------


def load(kind: str, url: str, release: str = FIRST) -> None:
    """Fill an empty database with what is stored here."""
    text = text_file(kind, release).read_text()
    if kind in FILES:
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as connection:
            connection.executescript(text)
    elif kind == "postgresql":
        import psycopg  # noqa: PLC0415 - as above

        with closing(psycopg.connect(url, autocommit=True)) as connection:
            connection.execute(text)
    elif kind in ("mariadb", "mysql"):
        from pymysql.constants import CLIENT  # noqa: PLC0415 - as above

        with closing(connect(url, client_flag=CLIENT.MULTI_STATEMENTS)) as connection, connection.cursor() as cursor:
            cursor.execute(text)
            while cursor.nextset():
                pass
    else:
        import redis  # noqa: PLC0415 - as above

        with redis.Redis.from_url(url) as server, server.pipeline(transaction=False) as pipe:
            for line in text.splitlines():
                pipe.execute_command(*literal_eval(line))
            pipe.execute()
