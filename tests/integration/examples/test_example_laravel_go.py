"""examples/laravel_go: each program runs, and the distributed one as two nodes in two folders."""

from __future__ import annotations

import os
import signal
from contextlib import nullcontext
from urllib.parse import unquote, urlsplit

import pytest
import servers
from examplekit import EXAMPLES, running
from servers import shared

pytestmark = pytest.mark.slow

FOLDER = EXAMPLES / "laravel_go"
PRINTED = {
    "quick_start": ["now: completed, later: delayed"],
    "workers": ["basic: 3 attempts of 300.0 s, 60.0 s apart", "configured: 3 attempts of 300.0 s, 60.0 s apart"],
    "scheduling": [
        "SendEmailJob at 0 9 * * * in Asia/Shanghai",
        "ProcessDataJob at */5 * * * * in Asia/Shanghai",
        "ProcessFileJob at 0 2 * * * in Asia/Shanghai",
    ],
    "services": [
        "data: completed, with up to 5 attempts",
        *(f"{queue}: completed, with up to 3 attempts" for queue in ("emails", "exports", "files", "thumbnails")),
    ],
    "retries": [
        "RetryableJob: completed after 5 attempts",
        "RetryableJob: completed after 2 attempts",
        "ExponentialBackoffJob: failed after 2 attempts",
    ],
    "errors": ["user@down.example: 3 attempt(s)", "nobody: 1 attempt(s)", "Queue error for job"],
    "monitoring": [
        "total=1001, pending=1001",
        "alert: Queue reports needs attention (backlog): the backlog is 1,001 jobs",
    ],
    "practices": [
        "SendWelcomeEmailJob: completed in emails",
        "SendEmailJob: completed in emails",
        "ProcessDataJob: completed in data",
        "ProcessFileJob: completed in files",
    ],
}


def program(name, folder, *args, **variables):
    folder.mkdir(exist_ok=True)
    store = {} if name == "quick_start" else {"CALLBOARD_STORE": "sqlite:///callboard.db"}  # that one needs none
    return running("-u", FOLDER / f"{name}.py", *args, folder=folder, env=os.environ | store | variables)


def assert_prints(started, *lines):
    with started as one:
        output = one.wait()
    assert [line for line in lines if line not in output] == [], output
    assert "UserWarning" not in output


def read_until(one, *texts):
    output = ""
    while not all(text in output for text in texts):
        line = one.process.stdout.readline()
        assert line, output
        output += line
    return output


def server_of(url):
    """Return a server's HOST:PORT, and its login as the programs read it."""
    at = urlsplit(url)
    user, password = ("", at.username) if at.scheme == "consul" else (at.username, at.password)
    login = {"CLUSTER_USER": unquote(user or ""), "CLUSTER_PASSWORD": unquote(password or "")}
    return f"{at.hostname}:{at.port}", {**login, "CLUSTER_DB": at.path[1:]}


@pytest.mark.parametrize("name", PRINTED)
def test_a_program_without_a_server(name, tmp_path):
    assert_prints(program(name, tmp_path), *PRINTED[name])


def test_the_drivers_follow_their_variables(tmp_path):
    with servers.redis(default="on nopass ~* &* +@all") as server:  # the variables can't name a user
        at = urlsplit(server.url)
        started = program(
            "drivers",
            tmp_path,
            QUEUE_DATABASE_QUEUE="rows",
            QUEUE_REDIS_HOST=at.hostname,
            QUEUE_REDIS_PORT=str(at.port),
            QUEUE_REDIS_DB=at.path[1:],
            QUEUE_REDIS_QUEUE="keys",
        )
        assert_prints(started, "memory: a job waits in default", "database: a job waits in rows", "waits in keys")


@pytest.mark.parametrize("backend", ["redis", "etcd", "consul", "zookeeper"])
def test_the_cluster_interface(backend, tmp_path):
    with shared.redis_database() if backend == "redis" else nullcontext(shared.url(backend)) as url:
        address, login = server_of(url)
        started = program("clusters", tmp_path, backend, address, **login)
        assert_prints(started, "'node-1'", "locked: True", "leads: True", "heard: b'hello'")


def test_two_nodes_in_two_folders_both_run_jobs(tmp_path):
    with shared.redis_database() as url:
        address, login = server_of(url)
        with program("distributed", tmp_path / "one", "node-1", address, **login) as first:
            assert "Node: node-1, leader: True" in read_until(first, "Pool: running", "job completed", "job failed")
            with program("distributed", tmp_path / "two", "node-2", address, **login) as second:
                output = read_until(second, "Pool: running", "Distributed job completed")
                assert "Node: node-2, leader: False" in output
                assert "Nodes: ['node-1', 'node-2']" in output
                for one in (second, first):
                    one.process.send_signal(signal.SIGINT)
                    one.wait()
    assert not list(tmp_path.rglob("*.db"))
