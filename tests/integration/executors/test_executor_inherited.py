"""Connections that an app opened at import: no two worker processes share one, on any executor."""

from __future__ import annotations

import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg
import pytest
from executor_kit import Hosts, running
from servers import shared

from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

APP = str(Path(__file__).with_name("inherited_app.py"))
KINDS = ["process", "thread", "asyncio"]
LIBRARIES = [
    "SQLAlchemy's engine",
    "SQLAlchemy's session",
    "SQLAlchemy's connection",
    "psycopg",
    "psycopg, autocommit",
    "PyMySQL",
    "redis-py",
    "redis-py, one connection",
    "requests",
    "Django",
]


def prepare_nothing(_url):
    """An empty database."""


class Echo(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # connections are kept
    wbufsize = -1  # head and body go out together: apart they wait for each other

    def do_GET(self):
        body = self.path[1:].encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def web():
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def postgresql():
    with shared.database("postgresql", prepare_nothing) as url:
        yield url


@pytest.fixture(scope="module")
def hosts(web, postgresql):
    with shared.database("mariadb", prepare_nothing) as mariadb, shared.redis_database() as redis:
        variables = {
            "SHOP_POSTGRESQL": postgresql,
            "SHOP_MARIADB": mariadb,
            "SHOP_REDIS": redis,
            "SHOP_WEB": f"http://{web}",
            "PYTHONPATH": str(Path(APP).parents[2]),
        }
        made = Hosts(app=(APP,), variables=variables)
        yield made
        made.close()


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_each_job_gets_its_own_answer(hosts, kind):
    with hosts.running(kind, 4) as rig:
        asked = [(library, number) for number in range(40) for library in LIBRARIES]
        tokens = rig.submit(*(rig.job("own_number", library=library, number=number) for library, number in asked))
        ends = [rig.end(token) for token in tokens]
        got = [(library, end.error or decode_result(end.result)) for (library, _), end in zip(asked, ends, strict=True)]
        assert {one for one, right in zip(got, asked, strict=True) if one != right} == set()


@pytest.mark.parametrize("job", ["backend", "backend_async"])
@pytest.mark.parametrize("kind", KINDS)
def test_django_replaces_a_connection_that_was_cut(hosts, postgresql, kind, job):
    with hosts.running(kind, 1) as rig, psycopg.connect(postgresql, autocommit=True) as admin:
        seen = set()
        for _ in range(3):
            end = rig.run(job)
            assert end.error is None
            seen.add(decode_result(end.result))
            admin.execute("select pg_terminate_backend(%s)", [decode_result(end.result)])
        assert len(seen) == 3


OPENS = """
import logging, mmap, fcntl, pathlib, socket, sqlite3, subprocess
import callboard
folder = pathlib.Path(__file__).parent
(folder / "codes").write_text("a b c")
{}
@callboard.job
def nothing(): pass
@callboard.job
def first_code(): return codes.read(1)
"""
HARMLESS = """
logging.basicConfig(filename=folder / "app.log")
report = open(folder / "report", "w")
metrics = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
metrics.connect(ADDRESS)
with open(folder / "codes", "rb") as file:
    table = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
lock = open(folder / "lock", "w+")
fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
garbage = [open(folder / "codes")]
garbage.append(garbage)
del garbage
"""
SQLALCHEMY = """
import sqlalchemy.orm
engine = sqlalchemy.create_engine(f"sqlite:///{folder}/shop.db")
session = sqlalchemy.orm.scoped_session(sqlalchemy.orm.sessionmaker(engine))
session.execute(sqlalchemy.text("pragma journal_mode=wal"))
session.execute(sqlalchemy.text("create table parcels (id)"))
"""
DJANGO = """
import django.conf, django.db
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": folder / "shop.db"}
django.conf.settings.configure(DATABASES={"default": database})
django.setup()
django.db.connection.cursor().execute("create table parcels (id)")
"""


def start_of(rig):
    named = [event.fields["names"] for event in rig.recorder.of("template.left_open")]
    return rig.recorder.of("template.started")[0].fields["start_method"], "".join(named)


def app_that_opens(folder, code, web):
    host, _, port = web.partition(":")
    (folder / "app.py").write_text(OPENS.format(code.replace("ADDRESS", repr((host, int(port))))))
    return (str(folder / "app.py"),)


@pytest.mark.slow
@pytest.mark.templates
def test_an_app_with_all_known_libraries_is_forked(hosts):
    with hosts.running("process", 1) as rig:
        parent = decode_result(rig.run("importer").result)
        assert parent == rig.host.fork_server_pid


@pytest.mark.templates
@pytest.mark.parametrize(
    "code",
    [
        pytest.param(HARMLESS, id="harmless"),
        pytest.param(SQLALCHEMY, id="SQLAlchemy", marks=pytest.mark.slow),
        pytest.param(DJANGO, id="Django", marks=pytest.mark.slow),
    ],
)
def test_an_ordinary_app_is_forked(tmp_path, web, code):
    with running("process", 1, app=app_that_opens(tmp_path, code, web)) as rig:
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert start_of(rig) == ("fork", "")


@pytest.mark.slow
@pytest.mark.templates
@pytest.mark.parametrize(
    ("code", "method", "used", "named"),
    [
        ("line = socket.create_connection(ADDRESS)", "auto", "spawn", "127.0.0.1:"),
        ("line = socket.create_connection(ADDRESS)", "fork", "fork", "127.0.0.1:"),
        (
            "db = sqlite3.connect(folder / 'shop.db'); db.execute('create table if not exists a (b)')",
            "auto",
            "spawn",
            "shop.db",
        ),
        ("cat = subprocess.Popen('cat', stdin=subprocess.PIPE, stdout=subprocess.PIPE)", "auto", "spawn", "the pipes"),
    ],
)
def test_an_unknown_connection_is_named_and_not_shared_by_default(tmp_path, web, code, method, used, named):
    with running("process", 1, app=app_that_opens(tmp_path, code, web), start_method=method) as rig:
        assert rig.run("nothing").kind == EndKind.COMPLETED
        start_method, names = start_of(rig)
    assert (start_method, named in names) == (used, True)


@pytest.mark.templates
def test_each_process_has_its_own_position_in_a_file(tmp_path, web):
    app = app_that_opens(tmp_path, "codes = open(folder / 'codes')", web)
    with running("process", 1, app=app, recycle_jobs=1) as rig:
        first = rig.run("first_code")
        rig.recorder.wait(lambda seen: seen.of("child.recycled"), "another process")
        assert [decode_result(end.result) for end in (first, rig.run("first_code"))] == ["a", "a"]
        assert start_of(rig) == ("spawn", str(tmp_path / "codes"))


@pytest.mark.slow
@pytest.mark.templates
@pytest.mark.parametrize("store", ["sqlite", "postgresql", "mariadb", "redis"])
def test_an_app_that_uses_its_store_at_import_is_forked(tmp_path, web, store):
    with ExitStack() as stack:
        if store == "sqlite":
            url = f"sqlite:///{tmp_path}/jobs.db"
        else:
            url = stack.enter_context(
                shared.redis_database() if store == "redis" else shared.database(store, prepare_nothing)
            )
        code = f"@callboard.job\ndef early(): pass\ncallboard.connect({url!r}).push(early.bind())"
        rig = stack.enter_context(running("process", 1, app=app_that_opens(tmp_path, code, web)))
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert start_of(rig) == ("fork", "")
