"""A MariaDB of the test's own."""

from __future__ import annotations

import signal
import time
from contextlib import closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote, urlsplit

from servers.packages import Recipe, find, of_release
from servers.process import HOST, Server, free_port
from servers.templates import begin

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

RECIPE = Recipe("mariadb", ("mariadbd", "mariadb-install-db"), ("mariadb-server-core", "mariadb-client-core"))
GALERA = Recipe(
    "galera",
    (),
    ("galera-4",),
    skip="mariadb.*|lib(c6|gcc.*|stdc.*|ssl.*|crypt.*)|gcc-.*",
    files=("usr/lib/galera/libgalera_smm.so",),
)
_SETTINGS = {
    "bind_address": HOST,
    "skip_name_resolve": "1",
    "max_connections": "200",
    "innodb_buffer_pool_size": "64M",
    "innodb_log_file_size": "48M",
    "character_set_server": "utf8mb4",
    "performance_schema": "0",
    "default_time_zone": "+00:00",
}
HASTY = {"innodb_flush_log_at_trx_commit": "2", "innodb_doublewrite": "0", "innodb_flush_method": "nosync"}
_LOCKS_STAND_S = 0.11
_LOCK_WAITS = """
SELECT count(*) FROM information_schema.innodb_trx JOIN information_schema.processlist ON id = trx_mysql_thread_id
WHERE trx_state = 'LOCK WAIT' AND db = database()
"""
USERS = """\
CREATE DATABASE IF NOT EXISTS `{database}`;
CREATE USER IF NOT EXISTS '{user}'@'%' IDENTIFIED BY '{password}';
GRANT ALL ON *.* TO '{user}'@'%' WITH GRANT OPTION;
"""


def connect(url: str, **options: Any) -> Any:
    """A plain connection of the driver's, each statement a transaction; `options` are the driver's, too.

    Without TLS unless told: the driver makes ready for it at each connection, which takes 40 ms of CPU.
    """
    import pymysql  # noqa: PLC0415 - only who uses this server needs its driver

    at = urlsplit(url)
    where = {
        "host": at.hostname,
        "port": at.port or 3306,
        "user": unquote(at.username or ""),
        "password": unquote(at.password or ""),
        "database": unquote(at.path[1:]),
    }
    return pymysql.connect(**{**where, "autocommit": True, "ssl_disabled": True, **options})


def end_sessions(cursor: Any, database: str, spared: Collection[int] = ()) -> None:
    """End the sessions in a database but the cursor's own and these; one that ends by itself meanwhile is as good."""
    import pymysql  # noqa: PLC0415 - as above

    cursor.execute("SELECT id FROM information_schema.processlist WHERE db = %s AND id <> connection_id()", [database])
    for (session,) in cursor.fetchall():
        if session in spared:
            continue
        try:
            cursor.execute(f"KILL {session}")
        except pymysql.err.OperationalError as error:
            if error.args[0] != pymysql.constants.ER.NO_SUCH_THREAD:
                raise


def cut(url: str) -> None:
    """End everybody's sessions in a database, as a restart of the server does."""
    with closing(connect(url)) as connection, connection.cursor() as cursor:
        end_sessions(cursor, unquote(urlsplit(url).path[1:]))


def waits_for_lock(url: str) -> bool:
    """Return whether a transaction waits for a row of this database.

    InnoDB refreshes this only when nobody has asked for 0.1 s: faster polls get the first answer for ever.
    """
    time.sleep(_LOCKS_STAND_S)
    with closing(connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute(_LOCK_WAITS)
        return bool(cursor.fetchone()[0])


@dataclass(frozen=True)
class MariadbOptions:
    """Server options.

    Attributes:
        durable: whether commits are on disk when they return; else they survive kill -9 of the server alone.
        galera: whether it is a Galera cluster, of one member.
        release: of Debian's that it comes from; "" for this machine's own server, or its release's.
        settings: more of its `[mariadbd]` settings.
    """

    durable: bool = False
    galera: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    release: str = ""


class MariadbServer(Server):
    """A MariaDB with one user, `callboard`, who may do everything, and a database of that name."""

    name = "mariadb"
    stop_signal = signal.SIGTERM
    user = "callboard"
    database = "callboard"

    def __init__(self, options: MariadbOptions | None = None) -> None:
        self.options = options or MariadbOptions()
        self._peers = free_port()
        super().__init__(find(of_release(RECIPE, self.options.release)))

    @property
    def url(self) -> str:
        """The database `callboard`."""
        return self.url_of(self.database)

    def url_of(self, database: str) -> str:
        """Another database."""
        return f"mariadb://{self.user}:{self.password}@{HOST}:{self.port}/{quote(database)}"

    def prepare(self) -> None:
        """Make the data, with its one user."""
        program, size = self.programs["mariadb-install-db"], _SETTINGS["innodb_log_file_size"]
        begin(
            self.folder / "data",
            program,
            lambda: self.run(
                [
                    program,
                    "--no-defaults",
                    *self._places(),
                    f"--datadir={self.folder / 'data'}",
                    "--auth-root-authentication-method=socket",
                    "--skip-test-db",
                    "--skip-name-resolve",
                    f"--innodb_log_file_size={size}",
                    *(f"--{name}={value}" for name, value in HASTY.items()),
                ]
            ),
            size,
        )
        self.write("users", USERS.format(database=self.database, user=self.user, password=self.password))

    def _places(self) -> list[str]:
        root = self.programs.root
        return [f"--basedir={root / 'usr'}", f"--lc-messages-dir={root / 'usr/share/mysql'}"] if root else []

    def command(self) -> list[str]:
        """Its user is recreated at each start, if need be: the password is in a file."""
        settings = {
            **_SETTINGS,
            **({} if self.options.durable else HASTY),
            **(self._galera() if self.options.galera else {}),
            **self.options.settings,
            "port": str(self.port),
            "socket": str(self.folder / "s"),
            "datadir": str(self.folder / "data"),
            "pid_file": str(self.folder / "pid"),
            "tmpdir": str(self.folder),
            "init_file": str(self.folder / "users"),
        }
        named = [f"--{name}={value}" for name, value in settings.items()]
        return [self.programs["mariadbd"], "--no-defaults", *self._places(), *named]

    def _galera(self) -> dict[str, str]:
        return {
            "wsrep_on": "ON",
            "wsrep_provider": find(GALERA)["libgalera_smm.so"],
            "wsrep_cluster_address": "gcomm://",
            "wsrep_provider_options": f"gmcast.listen_addr=tcp://{HOST}:{self._peers}",
            "wsrep_node_address": HOST,
            "binlog_format": "ROW",
            "innodb_autoinc_lock_mode": "2",
        }

    def answers(self) -> bool:
        """Return whether it takes connections."""
        encrypts = "ssl_cert" in self.options.settings
        connect(self.url, connect_timeout=2, read_timeout=2, ssl_disabled=not encrypts).close()
        return True
