"""A MySQL of the test's own, from conda-forge: no release of Debian has one."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from servers.condaforge import conda
from servers.mariadbserver import HASTY, USERS, connect
from servers.process import HOST, Server
from servers.templates import begin

if TYPE_CHECKING:
    from collections.abc import Mapping

RELEASE = os.environ.get("CALLBOARD_TEST_MYSQL_RELEASE", "8.4.2")
MANAGED = {
    "gtid_mode": "ON",
    "enforce_gtid_consistency": "ON",
    "sql_require_primary_key": "ON",
    "disabled_storage_engines": "MyISAM,MEMORY,BLACKHOLE,ARCHIVE",
}
"""Restrictions of managed services. All tests run under them, with the row-based binary log that is the default."""
_SETTINGS = {
    "bind_address": HOST,
    "skip_name_resolve": "1",
    "mysqlx": "OFF",
    "max_connections": "200",
    "innodb_buffer_pool_size": "64M",
    "performance_schema": "0",
    "secure_file_priv": "NULL",
}


@dataclass(frozen=True)
class MysqlOptions:
    """Its set-up.

    Attributes:
        durable: whether commits are on disk when they return; else they survive kill -9 of the server alone.
        settings: more of its `[mysqld]` settings.
        release: its version on conda-forge.
    """

    durable: bool = False
    settings: Mapping[str, str] = field(default_factory=dict)
    release: str = RELEASE


class MysqlServer(Server):
    """A MySQL with its default authentication and TLS, a user `callboard` with all rights, and a database so named."""

    name = "mysql"
    user = "callboard"
    database = "callboard"

    def __init__(self, options: MysqlOptions | None = None) -> None:
        self.options = options or MysqlOptions()
        super().__init__(conda("mysql-server", self.options.release, "mysqld"))

    @property
    def url(self) -> str:
        """The database `callboard`."""
        return self.url_of(self.database)

    def url_of(self, database: str) -> str:
        """Return the address of another database."""
        return f"mysql://{self.user}:{self.password}@{HOST}:{self.port}/{database}"

    def prepare(self) -> None:
        """Make the data, with its one user."""
        data, program = self.folder / "data", self.programs["mysqld"]
        begin(
            data,
            program,
            lambda: self.run(
                [
                    program,
                    "--no-defaults",
                    f"--datadir={data}",
                    "--initialize-insecure",
                    *(f"--{name}={value}" for name, value in HASTY.items()),
                ]
            ),
        )
        (data / "auto.cnf").unlink()  # the template's UUID: a replica needs its own
        users = USERS.format(database=self.database, user=self.user, password=self.password)
        self.write("users", f"SET sql_log_bin = 0;\n{users}DROP USER IF EXISTS root@localhost;\n")

    def command(self) -> list[str]:
        """Return its command line; the password is in a file."""
        settings = {
            **_SETTINGS,
            **MANAGED,
            **({} if self.options.durable else {**HASTY, "sync_binlog": "0"}),
            **self.options.settings,
            "port": self.port,
            "server_id": self.port,
            "socket": self.folder / "s",
            "datadir": self.folder / "data",
            "pid_file": self.folder / "pid",
            "tmpdir": self.folder,
            "init_file": self.folder / "users",
        }
        return [self.programs["mysqld"], "--no-defaults", *(f"--{name}={value}" for name, value in settings.items())]

    def answers(self) -> bool:
        """Return True if it takes connections."""
        encrypts = "require_secure_transport" in self.options.settings
        connect(self.url, connect_timeout=2, read_timeout=2, ssl_disabled=not encrypts).close()
        return True
