"""Connections that an app opened at import: no two worker processes share one, on any executor."""

from __future__ import annotations

import threading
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
        assert not rig.recorder.of("template.connections_shared")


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


@pytest.mark.slow
@pytest.mark.templates
def test_unknown_inherited_connection_is_named(tmp_path, web):
    host, _, port = web.partition(":")
    app = tmp_path / "app.py"
    app.write_text(f"""
import socket, sqlite3
import callboard
line = socket.create_connection(({host!r}, {port}))
datagrams = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
datagrams.connect(({host!r}, 9))
file = sqlite3.connect({str(tmp_path / "shop.db")!r})
file.execute("create table parcels (id)")
@callboard.job
def nothing(): pass
""")
    with running("process", 1, app=(str(app),)) as rig:
        assert rig.run("nothing").kind == EndKind.COMPLETED
        (event,) = rig.recorder.of("template.connections_shared")
    assert event.fields["connections"] == f"{tmp_path}/shop.db, {web}"
