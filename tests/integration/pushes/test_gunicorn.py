"""A site under gunicorn with gevent pushes jobs and waits for results, also if it connected before gevent's patch."""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import mariadbkit
import pinned
import postgresqlkit
import pytest
from clikit import Place
from servers import shared

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.linux]

REQUESTS = 60
SITE = """
import json, callboard

queue = callboard.connect()
queue.jobs()  # a connection, too, is there before the fork

@callboard.job
def double(n: int) -> int:
    return 2 * n

def application(environ, start):
    n = int(environ["QUERY_STRING"])
    job_id = queue.push(double.bind(n), tags=["tagged"] * (n % 2))
    result = queue.result(job_id, timeout=40)
    start("200 OK", [])
    return [json.dumps(result).encode()]
"""


@pytest.fixture(params=["sqlite", "postgresql", "mariadb", "redis"])
def url(request, tmp_path):
    if request.param == "sqlite":
        yield f"sqlite:///{tmp_path}/jobs.db"
        return
    prepare = postgresqlkit.prepare if request.param == "postgresql" else mariadbkit.prepare
    with shared.redis_database() if request.param == "redis" else shared.database(request.param, prepare) as found:
        yield found


@contextmanager
def gunicorn(place, url, *flags):
    """Yield the site's address. Its socket listens from the start, so requests wait for the worker."""
    with socket.create_server(("127.0.0.1", 0), backlog=REQUESTS) as listener:
        command = [
            sys.executable,
            "-m",
            "gunicorn",
            "-k",
            "gevent",
            "-b",
            f"fd://{listener.fileno()}",
            *flags,
            "--graceful-timeout",
            "5",
            "site_app",
        ]
        env = place.env | {"CALLBOARD_STORE": url, "PYTHONPATH": pinned.packages("gunicorn"), "HOME": str(place.folder)}
        with subprocess.Popen(command, cwd=place.folder, env=env, pass_fds=[listener.fileno()]) as server:
            try:
                yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            finally:
                server.terminate()


def get(address):
    with urllib.request.urlopen(address, timeout=60) as reply:  # noqa: S310 - the test's own site
        return json.load(reply)


@pytest.mark.parametrize("flags", [["--preload"], []], ids=["preload", "plain"])
def test_concurrent_requests_get_their_results(url, flags, tmp_path, capfd):
    place = Place(tmp_path)
    (tmp_path / "site_app.py").write_text(SITE)
    with (
        place.node("--executor", "thread", app="site_app", CALLBOARD_STORE=url),
        gunicorn(place, url, *flags) as site,
        ThreadPoolExecutor(30) as threads,
    ):
        results = list(threads.map(get, [f"{site}/?{n}" for n in range(REQUESTS)]))
    assert results == [2 * n for n in range(REQUESTS)]
    assert "Traceback" not in capfd.readouterr().err
    with closing(callboard.connect(url)) as queue:
        assert len(list(queue.jobs())) == REQUESTS
