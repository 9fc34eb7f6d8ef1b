"""Copies of stores, made and restored as docs/production/stores.md says."""

from __future__ import annotations

import sqlite3
import subprocess
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote, urlsplit

import redis
import servers
from kit import eventually
from postgresqlkit import edit
from servers import shared
from servers.packages import Recipe, find

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

WAIT_S = 30.0


def left_empty(_url: str) -> None:
    """A database to restore into."""


def tool(*command: Any, programs: Any = None, given: Path | None = None, **variables: str) -> None:
    """Run a program to its good end, in the environment of its kind."""
    env = {**(programs.environment() if programs else {}), **variables} or None
    with ExitStack() as ending:
        text = ending.enter_context(given.open()) if given else None
        done = subprocess.run(
            list(map(str, command)), stdin=text, capture_output=True, text=True, env=env, timeout=WAIT_S, check=False
        )
    assert done.returncode == 0, done.stderr


class Sqlite:
    """A file."""

    def __init__(self, folder: Path, _ending: ExitStack) -> None:
        self.url, self.copy = f"sqlite:///{folder}/jobs.db", folder / "copy.db"

    def save(self) -> None:
        with closing(sqlite3.connect(self.url.removeprefix("sqlite:///"))) as connection:
            connection.execute(f"VACUUM INTO '{self.copy}'")

    @contextmanager
    def restored(self) -> Iterator[str]:
        yield f"sqlite:///{self.copy}"


class Postgresql:
    """A database, and an empty one beside it."""

    def __init__(self, folder: Path, ending: ExitStack) -> None:
        self.url, self.copy = ending.enter_context(shared.database("postgresql", left_empty)), folder / "copy.sql"
        self._programs = find(Recipe("postgresql-client", ("pg_dump", "psql"), ("postgresql-client",)))

    def save(self) -> None:
        tool(self._programs["pg_dump"], f"--file={self.copy}", self.url, programs=self._programs)

    @contextmanager
    def restored(self) -> Iterator[str]:
        with shared.database("postgresql", left_empty) as url:
            edit(url, "DROP SCHEMA public CASCADE", "CREATE SCHEMA public")
            tool(
                self._programs["psql"],
                "--quiet",
                "--set=ON_ERROR_STOP=1",
                f"--file={self.copy}",
                url,
                programs=self._programs,
            )
            yield url


class Mariadb:
    """The same."""

    def __init__(self, folder: Path, ending: ExitStack) -> None:
        self.url, self.copy = ending.enter_context(shared.database("mariadb", left_empty)), folder / "copy.sql"
        self._programs = find(Recipe("mariadb-client", ("mariadb-dump", "mariadb"), ("mariadb-client",)))

    def _tool(self, name: str, url: str, *options: str, given: Path | None = None) -> None:
        at = urlsplit(url)
        to = f"--host={at.hostname}", f"--port={at.port}", f"--user={at.username}", at.path[1:]
        tool(
            self._programs[name],
            "--no-defaults",
            *options,
            *to,
            programs=self._programs,
            given=given,
            MYSQL_PWD=unquote(at.password or ""),
        )

    def save(self) -> None:
        self._tool("mariadb-dump", self.url, "--single-transaction", f"--result-file={self.copy}")

    @contextmanager
    def restored(self) -> Iterator[str]:
        with shared.database("mariadb", left_empty) as url:
            self._tool("mariadb", url, given=self.copy)
            yield url


class Redis:
    """A server, and a new one that finds the copy."""

    def __init__(self, folder: Path, ending: ExitStack) -> None:
        self.copy = folder / "copy.rdb"
        self.url = ending.enter_context(servers.redis(settings="repl-diskless-sync-delay 0\n")).url
        self._programs = find(Recipe("redis-cli", ("redis-cli",), ("redis-tools",)))

    def save(self) -> None:
        at = urlsplit(self.url)
        tool(
            self._programs["redis-cli"],
            "-h",
            at.hostname,
            "-p",
            at.port,
            "--user",
            at.username,
            "--rdb",
            self.copy,
            programs=self._programs,
            REDISCLI_AUTH=unquote(at.password or ""),
        )

    @contextmanager
    def restored(self) -> Iterator[str]:
        server = servers.redis(appendonly=False)
        server.write("dump.rdb", "")
        (server.folder / "dump.rdb").write_bytes(self.copy.read_bytes())
        with server:
            with closing(redis.Redis.from_url(server.url)) as admin:
                admin.config_set("appendonly", "yes")
                eventually(lambda: not admin.info("persistence")["aof_rewrite_in_progress"], WAIT_S, "a whole file")
            server.kill()
            server.options = replace(server.options, appendonly=True)
            server.start()
            yield server.url


KINDS = Sqlite, Postgresql, Mariadb, Redis
"""Each has where the jobs are, a copy, and where that is restored."""
