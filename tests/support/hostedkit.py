"""Local servers set up as a provider's are: a plain user, a limit, passwords that expire."""

from __future__ import annotations

from contextlib import closing, contextmanager, suppress

import canaries
import psycopg
import pymysql
import redis
import servers
from servers import mariadbserver
from servers.process import HOST


class Hosted:
    """A server with the user `shop`, who has `password`."""

    def __init__(self, server, admin):
        self.server = server
        self.admin = admin
        self.password = canaries.made()

    def address(self, login="shop"):
        return f"{self.server.name}://{login}@{HOST}:{self.server.port}/{self.database}"

    @property
    def url(self):
        return self.address(f"shop:{self.password}")

    def run(self, *statements):
        with self.admin.cursor() as cursor:
            for statement in statements:
                cursor.execute(statement)
            return [row[0] for row in cursor.fetchall()] if cursor.description else []

    def expire(self, token_file):
        """Issue another password, and drop the user's connections."""
        self.password = canaries.made()
        token_file.with_suffix(".next").write_text(self.password)
        token_file.with_suffix(".next").replace(token_file)
        self.set_password()
        for connection in self.connections():
            self.drop(connection)


class Postgresql(Hosted):
    database = "shop"

    @staticmethod
    def connect(url):
        return psycopg.connect(url, autocommit=True)

    def create(self, limit):
        self.run(f"CREATE USER shop CONNECTION LIMIT {limit}", "CREATE DATABASE shop OWNER shop")

    def set_password(self):
        self.run(f"ALTER USER shop PASSWORD '{self.password}'")

    def connections(self):
        return self.run("SELECT pid FROM pg_stat_activity WHERE usename = 'shop'")

    def drop(self, connection):
        self.run(f"SELECT pg_terminate_backend({connection})")

    def add_user(self, name, *, has_rights):
        self.run(f"CREATE ROLE {name}")
        if has_rights:
            with self.connect(self.url) as owner:
                owner.execute(f"GRANT INSERT ON callboard_packs TO {name}")


class Mysql(Hosted):
    database = "my_shop"
    connect = staticmethod(mariadbserver.connect)

    def create(self, limit):
        self.run(
            f"CREATE USER shop WITH MAX_USER_CONNECTIONS {limit}",
            "CREATE DATABASE my_shop",
            "GRANT ALL ON my_shop.* TO shop",
        )

    def set_password(self):
        self.run(f"ALTER USER shop IDENTIFIED BY '{self.password}'")

    def connections(self):
        return self.run("SELECT id FROM information_schema.processlist WHERE user = 'shop'")

    def drop(self, connection):
        with suppress(pymysql.OperationalError):  # it has ended meanwhile
            self.run(f"KILL {connection}")

    def add_user(self, name, *, has_rights):
        pattern = r"my\_s%" if has_rights else "other"
        self.run(f"CREATE USER {name}", f"GRANT INSERT ON `{pattern}`.* TO {name}")


class Redis(Hosted):
    database = "0"

    @staticmethod
    def connect(url):
        return redis.Redis.from_url(url, single_connection_client=True, protocol=2)

    def set_user(self, rules):
        self.admin.execute_command("ACL", "SETUSER", *rules.split())

    def create(self, limit):
        self.set_user("shop on ~* &* +@all -@admin")
        self.admin.config_set("maxclients", limit + 1)  # one is the administrator's

    def set_password(self):
        self.set_user(f"shop resetpass >{self.password}")

    def connections(self):
        return [one["id"] for one in self.admin.client_list() if one["user"] == "shop"]

    def drop(self, connection):
        self.admin.client_kill_filter(_id=connection)

    def add_user(self, name, *, has_rights):
        self.set_user(f"{name} on nopass +@write {'~*board*' if has_rights else '~cache:*'}")


KINDS = {"postgresql": Postgresql, "mariadb": Mysql, "mysql": Mysql, "redis": Redis}


@contextmanager
def hosted(kind, limit=100):
    with getattr(servers, kind)() as server, closing(KINDS[kind].connect(server.url)) as admin:
        found = KINDS[kind](server, admin)
        found.create(limit)
        found.set_password()
        yield found
