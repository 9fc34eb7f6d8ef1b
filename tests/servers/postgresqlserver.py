"""A PostgreSQL of the test's own."""

from __future__ import annotations

import hashlib
import hmac
import secrets
import shutil
import signal
import subprocess
from base64 import b64encode
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING
from urllib.parse import quote

from servers.packages import Recipe, find, of_release
from servers.process import HOST, Server
from servers.templates import begin

if TYPE_CHECKING:
    from collections.abc import Mapping

RECIPE = Recipe(
    "postgresql",
    ("initdb", "postgres"),
    ("postgresql",),
    places=("/usr/lib/postgresql/*/bin", "/usr/local/pgsql/bin", "/opt/homebrew/opt/postgresql*/bin"),
    skip="postgresql|postgresql-common|postgresql-client.*|postgresql-contrib",
)
_SETTINGS = {
    "listen_addresses": HOST,
    "max_connections": "200",
    "shared_buffers": "64MB",
    "max_wal_size": "4GB",
    "dynamic_shared_memory_type": "mmap",  # in the data folder: a killed server leaves nothing elsewhere
    "logging_collector": "off",
    "log_line_prefix": "%m [%p] %a ",
    "timezone": "UTC",
    "log_timezone": "UTC",
}
_HASTY = {"fsync": "off", "full_page_writes": "off"}


def _verifier(password: str) -> str:
    """The password as the server keeps it (RFC 5802), but made by one round instead of 4,096.

    Clients do as many at each connection: 4 ms of CPU, where thousands of tests connect a few times each.
    """
    salt = secrets.token_bytes(16)
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, 1)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    salt64, stored64, server64 = (
        b64encode(part).decode() for part in (salt, stored, hmac.digest(salted, b"Server Key", "sha256"))
    )
    return f"SCRAM-SHA-256$1:{salt64}${stored64}:{server64}"


def _recipe(release: str) -> Recipe:
    """Of an older release the version has to be named: apt offers nothing below what is installed."""
    recipe = of_release(RECIPE, release)
    return replace(recipe, packages=("postgresql-13",)) if release == "bullseye" else recipe


@dataclass(frozen=True)
class PostgresqlOptions:
    """Server options.

    Attributes:
        durable: whether commits are on disk when they return; else they survive kill -9 of the server alone.
        settings: more of postgresql.conf.
        release: of Debian's that it comes from; "" for this machine's own server, or its release's.
    """

    durable: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    release: str = ""


class PostgresqlServer(Server):
    """A cluster with one superuser, `callboard`, and a database of that name."""

    name = "postgresql"
    stop_signal = signal.SIGINT  # fast: sessions are ended
    death_signal = signal.SIGQUIT  # immediate, and its shared memory goes with it
    user = "callboard"
    database = "callboard"

    def __init__(self, options: PostgresqlOptions | None = None) -> None:
        self.options = options or PostgresqlOptions()
        super().__init__(find(_recipe(self.options.release)))

    @property
    def url(self) -> str:
        """The database `callboard`."""
        return self.url_of(self.database)

    def url_of(self, database: str) -> str:
        """Another database."""
        return f"postgresql://{self.user}:{self.password}@{HOST}:{self.port}/{quote(database)}"

    def prepare(self) -> None:
        """Make a cluster with its user and database."""
        begin(self.folder / "data", self.programs["initdb"], self._begin)
        self._order(f"ALTER ROLE {self.user} PASSWORD '{_verifier(self.password)}'")

    def _begin(self) -> None:
        self.run([
            self.programs["initdb"], "-D", str(self.folder / "data"), "--no-sync", "--locale=C",
            "--encoding=UTF8", "--username", self.user, "--auth=scram-sha-256",
            "--pwfile", str(self.write("password", secrets.token_hex(16))),
        ])  # fmt: skip
        self._order(f"CREATE DATABASE {self.database}")

    def _order(self, text: str) -> None:
        """To a cluster that does not run."""
        data = str(self.folder / "data")
        self.run([self.programs["postgres"], "--single", "-D", data, "-c", "fsync=off", "postgres"], text)

    def command(self) -> list[str]:
        """Settings on the command line; none is a secret."""
        settings = {
            **_SETTINGS,
            **({} if self.options.durable else _HASTY),
            **self.options.settings,
            "port": str(self.port),
            "unix_socket_directories": str(self.folder),
        }
        named = [part for name, value in settings.items() for part in ("-c", f"{name}={value}")]
        return [self.programs["postgres"], "-D", str(self.folder / "data"), *named]

    def answers(self) -> bool:
        """Return whether it takes connections."""
        import psycopg  # noqa: PLC0415 - only who uses this server needs its driver

        psycopg.connect(self.url, connect_timeout=2).close()
        return True

    def tidy(self) -> None:
        """Remove the segment of shared memory that a killed server leaves; its id is the last in the seventh line."""
        pid_file = self.folder / "data" / "postmaster.pid"
        lines = pid_file.read_text().splitlines() if pid_file.exists() else []
        if len(lines) > 6 and lines[6].split() and shutil.which("ipcrm"):
            subprocess.run(["ipcrm", "-m", lines[6].split()[-1]], capture_output=True, check=False)


class PostgresqlStandby(PostgresqlServer):
    """A copy of another one that follows it, and can only be read until it is promoted."""

    def __init__(self, primary: PostgresqlServer) -> None:
        """Copy this one, which runs: it is started again for it."""
        self.primary = primary
        super().__init__(primary.options)
        self.password = primary.password

    def prepare(self) -> None:
        """Copy the primary's data, and note whom to follow."""
        data, primary = self.folder / "data", self.primary
        primary.stop()
        subprocess.run(["cp", "-a", str(primary.folder / "data"), str(data)], check=True)
        primary.start()
        self.write("data/standby.signal", "")
        follows = f"host={HOST} port={primary.port} user={primary.user} password={primary.password}"
        self.write("data/postgresql.auto.conf", f"primary_conninfo = '{follows}'\n")

    def promote(self) -> None:
        """Make it take writes, as whoever fails over does."""
        import psycopg  # noqa: PLC0415 - as above

        with psycopg.connect(self.url, autocommit=True) as connection:
            connection.execute("SELECT pg_promote()")
