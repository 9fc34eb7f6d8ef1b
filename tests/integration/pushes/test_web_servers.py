"""A site pushes jobs and waits for results under servers that fork, also if it connected before the fork."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pinned
import pytest
from clikit import Place
from forkkit import STORES, store_url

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
    assert queue.job(job_id).id == job_id
    result = queue.result(job_id, timeout=40)
    start("200 OK", [])
    return [json.dumps(result).encode()]
"""


GUNICORN = (sys.executable, "-m", "gunicorn", "-b", "fd://{socket}", "--graceful-timeout", "5", "site_app")
UWSGI = (
    *("uwsgi", "--http-socket", "fd://{socket}", "--home", sys.prefix, "--module", "site_app", "--need-app"),
    *("--master", "--die-on-term", "--disable-logging"),
)
SERVERS = {
    "gevent": (*GUNICORN, "-k", "gevent"),
    "gevent-preload": (*GUNICORN, "-k", "gevent", "--preload"),
    "gunicorn-preload": (*GUNICORN, "--workers", "3", "--threads", "4", "--preload"),
    "uwsgi": (*UWSGI, "--processes", "3", "--threads", "4"),  # it forks in C, after loading the app
}


@contextmanager
def served(place, url, command):
    """Yield the site's address. Its socket listens from the start, so requests wait for the workers."""
    lock = "uwsgi" if "uwsgi" in command else "gunicorn"
    with socket.create_server(("127.0.0.1", 0), backlog=REQUESTS) as listener:
        env = place.env | {
            "CALLBOARD_STORE": url,
            "HOME": str(place.folder),
            "PATH": os.pathsep.join([str(Path(pinned.environment(lock)).parent), os.environ["PATH"]]),
            "PYTHONPATH": pinned.packages(lock),
        }
        words = [word.format(socket=listener.fileno()) for word in command]
        with subprocess.Popen(words, cwd=place.folder, env=env, pass_fds=[listener.fileno()]) as server:
            try:
                yield f"http://127.0.0.1:{listener.getsockname()[1]}"
            finally:
                server.terminate()


def get(address):
    with urllib.request.urlopen(address, timeout=60) as reply:  # noqa: S310 - the test's own site
        return json.load(reply)


@pytest.mark.timeout(600)  # the first one may build uWSGI
@pytest.mark.parametrize("server", SERVERS)
@pytest.mark.parametrize("kind", STORES)
def test_concurrent_requests_get_their_results(kind, server, tmp_path, capfd):
    place = Place(tmp_path)
    (tmp_path / "site_app.py").write_text(SITE)
    with store_url(kind, tmp_path) as url:
        with (
            place.node("--executor", "thread", app="site_app", CALLBOARD_STORE=url),
            served(place, url, SERVERS[server]) as site,
            ThreadPoolExecutor(30) as threads,
        ):
            results = list(threads.map(get, [f"{site}/?{n}" for n in range(REQUESTS)]))
        with closing(callboard.connect(url)) as queue:
            assert len(list(queue.jobs())) == REQUESTS
    assert results == [2 * n for n in range(REQUESTS)]
    assert "Traceback" not in capfd.readouterr().err
