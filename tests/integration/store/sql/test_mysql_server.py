"""Behaviour specific to MySQL. The tests `test_mariadb_*` run on it, too."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pymysql
import pytest
import servers
from clikit import Place
from kit import eventually
from mariadbkit import asked, connect, database, job, line, prepare
from storesteps import claim, node_of, plan

from callboard.backends.store.sql import open_mariadb
from callboard.backends.store.sql.mariadb.connection import IDLE_TRANSACTION_S
from callboard.core.errors import StoreUnavailable
from callboard.core.records import JobState

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]  # the first one may fetch the server
WAIT_S = 60.0


@pytest.fixture
def url():
    with database(kind="mysql") as found:
        yield found


@pytest.fixture(scope="module")
def server():
    with servers.mysql(durable=True) as started:
        yield started


def user_with(server, name: str, rights: str) -> str:
    """Return the address for a new user with these rights on the database."""
    asked(server.url, f"CREATE USER {name} IDENTIFIED BY '{server.password}'")
    asked(server.url, f"GRANT {rights} ON callboard.* TO {name}")
    return server.url.replace("//callboard:", f"//{name}:")


@pytest.mark.parametrize(("kind", "scheme"), [("mysql", "mariadb"), ("mariadb", "mysql")])
def test_either_scheme_reaches_either_server(kind: str, scheme: str):
    with database(kind=kind) as url, closing(open_mariadb(url.replace(kind, scheme, 1))) as store:
        assert store.push([job("a")]).new == 1
        assert store.characteristics.name == kind


def test_the_idle_timeout_is_short_only_within_a_transaction(url: str):
    with closing(open_mariadb(url)) as store:
        for transaction in (store._database.write, store._database.read):
            with transaction() as (connection, _):
                assert connection.run("SELECT @@wait_timeout").fetchone() == (IDLE_TRANSACTION_S,)
            assert connection.run("SELECT @@wait_timeout = @@global.wait_timeout").fetchone() == (1,)


def test_pushes_that_overlap_each_find_the_rows_that_they_wrote(url: str):
    steps, rounds, together = (1, 2, 3, 5), 20, threading.Barrier(4)

    def push(step: int) -> int:
        new = 0
        for turn in range(rounds):
            together.wait(WAIT_S)
            new += store.push([job(f"{turn}-{number:02}") for number in range(step - 1, 30, step)]).new
        return new

    with closing(open_mariadb(url)) as store, ThreadPoolExecutor(len(steps)) as pool:
        epoch, session = store.begin_term(claim()), node_of(store, capacity=1_000)
        assert sum(pool.map(push, steps)) == 30 * rounds
        store.assign(epoch, plan(session, 1_000))
        assert len({one.id for one in store.take(session, ["q"])}) == 30 * rounds


def test_a_push_leaves_no_warning_in_the_callers_session(url: str):
    with closing(open_mariadb(url)) as store, closing(connect(url, autocommit=False)) as caller:
        store.push([job("a")], connection=caller)
        assert not caller.show_warnings()


def test_the_default_login_works_with_and_without_tls(server, monkeypatch):
    url = user_with(server, "login", "CREATE, SELECT, INSERT, UPDATE, DELETE")
    assert asked(server.url, "SELECT plugin FROM mysql.user WHERE user = 'login'") == [("caching_sha2_password",)]
    prepare(f"{url}?ssl_mode=disabled")
    asked(server.url, "FLUSH PRIVILEGES")  # empties the cache of logins, as a restart does
    monkeypatch.setattr(pymysql._auth, "_have_cryptography", False)
    with pytest.raises(StoreUnavailable, match=r"cryptography.*install"):
        prepare(f"{url}?ssl_mode=disabled")
    prepare(url)
    monkeypatch.undo()
    asked(server.url, "ALTER USER login PASSWORD EXPIRE")
    with pytest.raises(StoreUnavailable, match="password has expired"):
        prepare(url)


def test_the_doctor_names_the_setting_that_costs_durability(server, tmp_path):
    place = Place(tmp_path)
    place.env["CALLBOARD_STORE"] = server.url
    prepare(server.url)
    assert "committed and synced" in " ".join(place.run("doctor").out.split())
    asked(server.url, "SET GLOBAL sync_binlog = 0")
    assert "sync_binlog is not 1" in " ".join(place.run("doctor").out.split())


def test_a_node_with_few_rights_follows_a_switchover_to_a_replica(tmp_path):
    """Old connections stay with the old primary, which is read-only then; the address leads to the new one."""
    place = Place(tmp_path)
    with servers.mysql() as old, servers.mysql(settings={"read_only": "ON"}) as new:
        asked(
            new.url,
            f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {old.port}, "
            "SOURCE_AUTO_POSITION = 1, SOURCE_SSL = 1",
        )
        asked(new.url, f"START REPLICA USER = 'callboard' PASSWORD = '{old.password}'")
        prepare(old.url)
        with line(user_with(old, "worker", "SELECT, INSERT, UPDATE, DELETE")) as way:
            place.env["CALLBOARD_STORE"] = way.url
            with place.node() as node, closing(open_mariadb(way.url)) as store:
                node.wait_event("dispatcher.term_begun")
                place.push("send_email", "--arg", "to=before", "--queue", "default")
                asked(old.url, "SET GLOBAL super_read_only = 1")
                with pytest.raises(StoreUnavailable, match="read-only"):
                    store.push([job("refused")])
                ((written,),) = asked(old.url, "SELECT @@global.gtid_executed")
                assert asked(new.url, f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{written}', {WAIT_S})") == [(0,)]
                asked(new.url, "SET GLOBAL read_only = 0")
                way.lead_to(new.port)
                place.push("send_email", "--arg", "to=after", "--queue", "default")
                eventually(lambda: len(store.jobs(JobState.COMPLETED, "default", 9)) == 2, WAIT_S, "both have run")
                assert node.stop() == 0
