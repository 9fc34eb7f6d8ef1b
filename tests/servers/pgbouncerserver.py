"""A PgBouncer of the test's own, before a PostgreSQL."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlsplit, urlunsplit

from servers.packages import Recipe, find, of_release
from servers.process import HOST, Server

if TYPE_CHECKING:
    from servers.postgresqlserver import PostgresqlServer

RECIPE = Recipe("pgbouncer", ("pgbouncer",), ("pgbouncer",), skip="postgresql.*")
_CONFIG = """\
[databases]
* = host={host} port={behind}
[pgbouncer]
listen_addr = {host}
listen_port = {port}
unix_socket_dir =
auth_type = scram-sha-256
auth_file = {folder}/users
pool_mode = {mode}
default_pool_size = {size}
max_client_conn = 500
ignore_startup_parameters = {ignored}
"""


@dataclass(frozen=True)
class PgbouncerOptions:
    """Pooler options.

    Attributes:
        behind: the server that it leads to.
        mode: when a server's session is given to another client: session, transaction.
        size: how many sessions it has with the server, at most.
        release: of Debian's that it comes from; "" for this machine's own, or its release's.
        ignored: the clients' startup parameters that it drops.
    """

    behind: PostgresqlServer
    mode: str = "transaction"
    size: int = 20
    release: str = ""
    ignored: str = ""


class Pgbouncer(Server):
    """A pooler that accepts the same logins as its server."""

    name = "pgbouncer"

    def __init__(self, options: PgbouncerOptions) -> None:
        self.options = options
        super().__init__(find(of_release(RECIPE, self.options.release)))

    @property
    def url(self) -> str:
        """The database of the server behind it."""
        return self.url_of(self.options.behind.url)

    def url_of(self, behind: str) -> str:
        """The same database as an address of the server behind it, by way of this one."""
        at = urlsplit(behind)
        return urlunsplit(at._replace(netloc=f"{at.username}:{at.password}@{HOST}:{self.port}"))

    def command(self) -> list[str]:
        """Settings and password in files."""
        behind = self.options.behind
        self.write("users", f'"{behind.user}" "{behind.password}"\n')
        return [
            self.programs["pgbouncer"],
            str(
                self.write(
                    "pgbouncer.ini",
                    _CONFIG.format(
                        host=HOST,
                        port=self.port,
                        behind=behind.port,
                        folder=self.folder,
                        mode=self.options.mode,
                        size=self.options.size,
                        ignored=self.options.ignored,
                    ),
                )
            ),
        ]

    def answers(self) -> bool:
        """Return whether it takes connections."""
        import psycopg  # noqa: PLC0415 - only who uses this server needs its driver

        psycopg.connect(self.url, connect_timeout=2).close()
        return True
