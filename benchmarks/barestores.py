"""The four bare stores: a table or a list, without a queue's promises; as durable as callboard's."""

from __future__ import annotations

import sqlite3
from typing import TYPE_CHECKING

from bare import body

if TYPE_CHECKING:
    from collections.abc import Sequence

_SQLITE = """\
PRAGMA journal_mode=WAL;
PRAGMA synchronous=FULL;
CREATE TABLE jobs (n INTEGER PRIMARY KEY, state INTEGER NOT NULL, body BLOB NOT NULL);
CREATE INDEX ready ON jobs (n) WHERE state = 0;
"""
_REDIS_PUSH = """\
for i = 1, #ARGV, 2 do
    redis.call('HSET', KEYS[1], ARGV[i], ARGV[i + 1])
    redis.call('RPUSH', KEYS[2], ARGV[i])
end
"""
_REDIS_CLAIM = """\
local ids = redis.call('LPOP', KEYS[2], ARGV[1])
if not ids then return {} end
redis.call('SADD', KEYS[3], unpack(ids))
return {ids, redis.call('HMGET', KEYS[1], unpack(ids))}
"""
_REDIS_ACKNOWLEDGE = """\
redis.call('SREM', KEYS[2], unpack(ARGV))
redis.call('HDEL', KEYS[1], unpack(ARGV))
"""
_POSTGRESQL = """\
CREATE TABLE jobs (n bigint PRIMARY KEY, state smallint NOT NULL, body bytea NOT NULL);
CREATE INDEX ready ON jobs (n) WHERE state = 0;
SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;
"""
_POSTGRESQL_CLAIM = """\
UPDATE jobs SET state = 1 FROM (SELECT n FROM jobs WHERE state = 0 ORDER BY n LIMIT %s FOR UPDATE SKIP LOCKED) AS ready
WHERE jobs.n = ready.n RETURNING jobs.n, jobs.body
"""
_MARIADB = """\
CREATE TABLE jobs (
    n BIGINT PRIMARY KEY, state TINYINT NOT NULL DEFAULT 0, body BLOB NOT NULL, INDEX ready (state, n)
)
"""


class Sqlite:
    """A file."""

    def __init__(self, url: str) -> None:
        self._database = sqlite3.connect(url.removeprefix("sqlite:///"), isolation_level=None)
        self._database.executescript(_SQLITE)

    def push_batch(self, numbers: Sequence[int]) -> None:
        """One transaction."""
        self._database.execute("BEGIN IMMEDIATE")
        self._database.executemany("INSERT INTO jobs VALUES (?, 0, ?)", [(n, body(n)) for n in numbers])
        self._database.execute("COMMIT")

    def claim(self, count: int) -> list[tuple[int, bytes]]:
        """One statement."""
        return self._database.execute(
            "UPDATE jobs SET state = 1 WHERE n IN (SELECT n FROM jobs WHERE state = 0 ORDER BY n LIMIT ?) "
            "RETURNING n, body",
            (count,),
        ).fetchall()

    def acknowledge(self, ids: Sequence[int]) -> None:
        """One transaction."""
        self._database.execute("BEGIN IMMEDIATE")
        self._database.executemany("UPDATE jobs SET state = 2 WHERE n = ? AND state = 1", [(n,) for n in ids])
        self._database.execute("COMMIT")

    def close(self) -> None:
        """Disconnect."""
        self._database.close()


class Redis:
    """A hash of bodies, a list of what is ready, a set of what runs."""

    def __init__(self, url: str) -> None:
        import redis  # noqa: PLC0415 - only who uses this server needs its driver

        self._client = redis.Redis.from_url(url, protocol=2)
        self._push, self._claim, self._acknowledge = map(
            self._client.register_script, (_REDIS_PUSH, _REDIS_CLAIM, _REDIS_ACKNOWLEDGE)
        )

    def push_batch(self, numbers: Sequence[int]) -> None:
        """One script."""
        self._push(keys=["jobs", "ready"], args=[part for n in numbers for part in (n, body(n))])

    def claim(self, count: int) -> list[tuple[int, bytes]]:
        """One script."""
        found = self._claim(keys=["jobs", "ready", "running"], args=[count])
        return list(zip(map(int, found[0]), found[1], strict=True)) if found else []

    def acknowledge(self, ids: Sequence[int]) -> None:
        """One script."""
        self._acknowledge(keys=["jobs", "running"], args=ids)

    def close(self) -> None:
        """Disconnect."""
        self._client.close()


class Postgresql:
    """A table."""

    def __init__(self, url: str) -> None:
        import psycopg  # noqa: PLC0415 - as above

        self._connection = psycopg.connect(url, autocommit=True)
        self._connection.execute(_POSTGRESQL)

    def push_batch(self, numbers: Sequence[int]) -> None:
        """One statement."""
        self._connection.execute(
            "INSERT INTO jobs SELECT n, 0, body FROM unnest(%s::bigint[], %s::bytea[]) AS new (n, body)",
            [list(numbers), [body(n) for n in numbers]],
            binary=True,
        )

    def claim(self, count: int) -> list[tuple[int, bytes]]:
        """One statement."""
        return self._connection.execute(_POSTGRESQL_CLAIM, [count], binary=True, prepare=True).fetchall()

    def acknowledge(self, ids: Sequence[int]) -> None:
        """One statement."""
        self._connection.execute(
            "UPDATE jobs SET state = 2 FROM unnest(%s::bigint[]) AS done (n) WHERE jobs.n = done.n AND state = 1",
            [list(ids)],
            prepare=True,
        )

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()


class Mariadb:
    """A table."""

    def __init__(self, url: str) -> None:
        from urllib.parse import urlsplit  # noqa: PLC0415 - as the driver

        import pymysql  # noqa: PLC0415 - as above

        at = urlsplit(url)
        self._connection = pymysql.connect(
            host=at.hostname,
            port=at.port,
            user=at.username,
            password=at.password or "",
            database=at.path[1:],
            autocommit=True,
        )
        self._cursor = self._connection.cursor()
        self._cursor.execute(_MARIADB)

    def push_batch(self, numbers: Sequence[int]) -> None:
        """One statement."""
        self._cursor.executemany("INSERT INTO jobs (n, body) VALUES (%s, %s)", [(n, body(n)) for n in numbers])

    def claim(self, count: int) -> list[tuple[int, bytes]]:
        """One transaction of two statements."""
        self._connection.begin()
        self._cursor.execute(
            "SELECT n, body FROM jobs WHERE state = 0 ORDER BY n LIMIT %s FOR UPDATE SKIP LOCKED", (count,)
        )
        rows = list(self._cursor.fetchall())
        if rows:
            self._cursor.execute("UPDATE jobs SET state = 1 WHERE n IN %s", ([n for n, _ in rows],))
        self._connection.commit()
        return rows

    def acknowledge(self, ids: Sequence[int]) -> None:
        """One statement."""
        if ids:
            self._cursor.execute("UPDATE jobs SET state = 2 WHERE n IN %s AND state = 1", (list(ids),))

    def close(self) -> None:
        """Disconnect."""
        self._connection.close()
