"""`callboard migrate`: as a command, and as SQL for an administrator."""

from __future__ import annotations

import sqlite3
import subprocess
import sys

import pytest
from clikit import Place
from migrationkit import as_it_is, asked
from servers import shared
from stored_data import load


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def test_tables_are_made_once_and_a_node_finds_them(place):
    assert place.ok("migrate") == "sqlite:///callboard.db: its tables are current now\n"
    assert place.run("migrate", "--json").json == {"store": "sqlite:///callboard.db", "migrated": False}
    place.push("send_email", "--arg", "to=x")


def test_the_sql_alone_makes_the_same_tables(place):
    sql = place.ok("migrate", "--sql", "--store", "sqlite:///other.db")
    place.ok("migrate")
    with sqlite3.connect(place.folder / "other.db") as db:
        db.executescript(sql)
    assert place.ok("migrate", "--store", "sqlite:///other.db").endswith("its tables were current\n")
    names = [tables(place.folder / name) for name in ("callboard.db", "other.db")]
    assert names[0] == names[1]
    done = place.run("migrate", "--sql", "--store", "sqlite:///other.db")
    assert (done.code, done.out) == (0, "")
    assert "nothing to do" in done.err


def tables(path):
    with sqlite3.connect(path) as db:
        return sorted(db.execute("SELECT type, name FROM sqlite_master").fetchall())


def test_a_store_without_tables_is_refused_in_one_line(place):
    for args in (("--sql", "--store", "redis://localhost:1/0"), ("--store", "memory://")):
        done = place.run("migrate", *args)
        assert (done.code, len(done.err.splitlines())) == (2, 1)


@pytest.mark.ci
def test_another_applications_file_is_shared_when_it_is_migrated(place):
    """A job and a row in one transaction need one file."""
    store = ("--store", "sqlite:///shop.db")
    with sqlite3.connect(place.folder / "shop.db") as db:
        db.execute("CREATE TABLE auth_user (name TEXT)")
        db.execute("INSERT INTO auth_user VALUES ('ada')")
    refused = place.run("push", "send_email", "--arg", "to=x", "--app", "shop", *store)
    assert refused.code != 0
    assert "'auth_user'" in refused.err
    assert "`callboard migrate`" in refused.err
    assert tables(place.folder / "shop.db") == [("table", "auth_user")], "nothing is made by the way"
    assert "CREATE TABLE callboard_packs" in place.ok("migrate", "--sql", *store)
    assert place.ok("migrate", *store) == "sqlite:///shop.db: its tables are current now\n"
    place.push("send_email", "--arg", "to=x", *store)
    with sqlite3.connect(place.folder / "shop.db") as db:
        assert db.execute("SELECT name, (SELECT count(*) FROM callboard_packs) FROM auth_user").fetchone() == ("ada", 1)


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "mysql"])
def store(request, place):
    """The address of an empty database, which the commands take from their environment."""
    if request.param == "sqlite":
        (place.folder / "jobs.db").touch()
        place.env["CALLBOARD_STORE"] = f"sqlite:///{place.folder}/jobs.db"
        yield place.env["CALLBOARD_STORE"]
        return
    with shared.database(request.param, as_it_is) as address:
        place.env["CALLBOARD_STORE"] = address
        yield address


READ_COMMANDS = [("status",), ("failed", "list"), ("pause", "emails")]


@pytest.mark.ci
@pytest.mark.usefixtures("store")
def test_read_commands_create_no_tables(place):
    assert "has no tables yet" in place.ok("doctor")
    for command in READ_COMMANDS:
        done = place.run(*command)
        assert (done.code, "there is no store yet" in done.err) == (3, True), done
    assert place.run("migrate", "--json").json["migrated"], "the commands above made tables"


@pytest.mark.usefixtures("store")
def test_drain_off_succeeds_before_the_first_node(place):
    """As the init container of examples/deployment/kubernetes.yaml does before the first node."""
    done = place.run("drain", "n1", "--off")
    assert (done.code, done.out) == (0, "n1: gets jobs again\n")
    assert "there is no store yet" in done.err
    assert place.run("drain", "n1").code == 3, "that order would be lost"


@pytest.mark.ci
@pytest.mark.parametrize("store", ["sqlite", "postgresql", "mariadb"], indirect=True)  # no older version ran on MySQL
def test_only_migrate_changes_the_tables_of_an_older_version(place, store):
    load(store.partition(":")[0], store)
    done = place.run("doctor")
    assert (done.code, "it has the format of an older version" in done.out) == (1, True), done
    for command in (*READ_COMMANDS, ("push", "send_email", "--arg", "to=x")):
        done = place.run(*command)
        assert (done.code, "run `callboard migrate`" in done.err, len(done.err.splitlines())) == (1, True, 1), done
    assert asked(store, "SELECT version_num FROM callboard_schema") == [("0005",)]
    output = place.ok("migrate")
    assert "it is current now" in output
    assert "jobs that nodes held are released, as when a node is lost: failed: 1, ready: 2" in output
    assert "not carried over" in output
    place.push("send_email", "--arg", "to=x")


def test_skipped_data_is_reported_as_text_and_json(place):
    for name in ("words", "json"):
        load("sqlite", f"sqlite:///{place.folder}/{name}.db")
        asked(f"sqlite:///{place.folder}/{name}.db", "INSERT INTO callboard_desired VALUES ('q', 'far', -1, 99)")
        asked(f"sqlite:///{place.folder}/{name}.db", "UPDATE callboard_jobs SET unique_until = 9 WHERE id = 'ready'")
    output = place.ok("migrate", "--store=sqlite:///words.db")
    assert "unreadable, and left out: slot overrides: 'q on far'" in output
    assert "damaged, and it will not run: job 'ready' (its options can't be read)" in output
    printed = place.run("migrate", "--json", "--store=sqlite:///json.db").json
    assert (
        printed["from_version"],
        printed["carried"]["cron entries"],
        printed["not_carried"]["members"],
        printed["unreadable_count"],
        printed["damaged_count"],
        printed["jobs"]["failed"],
    ) == (5, 2, 2, 1, 1, 4)


@pytest.mark.slow
def test_djangos_migrate_names_the_command_that_carries_an_old_store_over(place):
    load("sqlite", f"sqlite:///{place.folder}/shop.db")
    (place.folder / "site_settings.py").write_text(
        "SECRET_KEY = 'x'\nINSTALLED_APPS = ['callboard.django']\n"
        f"DATABASES = {{'default': {{'ENGINE': 'django.db.backends.sqlite3', 'NAME': '{place.folder}/shop.db'}}}}\n"
    )

    def manage(*args):
        return subprocess.run(
            [sys.executable, "-m", "django", *args],
            cwd=place.folder,
            text=True,
            capture_output=True,
            env=place.env | {"DJANGO_SETTINGS_MODULE": "site_settings"},
            timeout=100,
            check=False,
        )

    for args in (("migrate",), ("callboard", "node")):
        done = manage(*args)
        assert (done.returncode, "Traceback" in done.stderr) == (1, False), done
        assert done.stderr.endswith("run `manage.py callboard migrate`\n")
    assert "it is current now" in manage("callboard", "migrate").stdout
    assert manage("migrate").returncode == 0
