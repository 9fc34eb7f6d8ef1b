"""A job that pushes another one pushes it to its own node's store, however that was named."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing

import canaries
import pytest
from clikit import Place
from servers import shared

import callboard

APP = """
import callboard

@callboard.job
def last(n: int) -> int:
    return n + 1

@callboard.job(max_attempts=1)
def first(n: int) -> str:
    return last.push(n)
"""


@pytest.fixture
def place(tmp_path, monkeypatch):
    (tmp_path / "chain.py").write_text(APP)
    monkeypatch.chdir(tmp_path)
    return Place(tmp_path)


@pytest.mark.ci
def test_a_node_s_store_by_a_flag(place):
    url = f"sqlite:///{place.folder}/elsewhere.db"
    queue = callboard.connect(url)
    with place.node("--store", url, app="chain"):
        first = place.ok("push", "first", "--arg-json", "n=1", "--store", url).strip()
        assert queue.result(queue.result(first, timeout=20), timeout=20) == 2
    queue.close()


PROGRAM = """
import callboard, chain

queue = callboard.connect("memory://")
with callboard.Worker(queue):
    try:
        queue.result(queue.push(chain.first.bind(1)), timeout=20)
    except callboard.JobFailed as error:
        print(error)
"""


@pytest.mark.slow
def test_in_a_node_on_memory_it_says_why_it_can_not(place):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=place.folder,
        env=place.env,
        capture_output=True,
        text=True,
        timeout=60,
        check=True,
    )
    assert "keeps its jobs in the memory of its own process, where no job can push" in done.stdout


SECRETIVE = """
import os, subprocess, sys, threading
import callboard

{at_import}

@callboard.job
def surroundings_seen() -> str:
    started = subprocess.run([sys.executable, "-c", "import os; print(dict(os.environ))"], stdout=subprocess.PIPE)
    return f"{{dict(os.environ)}} {{started.stdout}} {{open('/proc/self/environ').read()}}"

@callboard.job
def pushed_on(n: int) -> int:
    return n

@callboard.job(max_attempts=1)
def push_in_each_way() -> list:
    named = os.environ["CALLBOARD_STORE"]
    queues = [callboard.connect(named), callboard.connect(named + "?name=callboard"), callboard.driver(),
              callboard.driver("database")]
    ids = [pushed_on.push(0), *[queue.push(pushed_on.bind(1)) for queue in queues]]
    with callboard.Client(named) as client, callboard.Client() as unnamed:
        return [*ids, client.push(pushed_on.bind(2)), unnamed.push(pushed_on.bind(3))]
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("executor", "at_import"),
    [
        ("process", ""),
        ("thread", ""),
        ("asyncio", ""),
        ("process", "threading.Thread(target=threading.Event().wait, daemon=True).start()"),
        ("process", 'callboard.configure(os.environ["CALLBOARD_STORE"])'),
    ],
)
def test_jobs_push_in_each_way_and_have_no_secret_in_their_environment(executor, at_import, tmp_path, monkeypatch):
    (tmp_path / "secretive.py").write_text(SECRETIVE.format(at_import=at_import))
    place, key = Place(tmp_path), canaries.made()
    monkeypatch.setenv("CALLBOARD_PAYLOAD_KEY", key)
    with shared.redis_database() as url, closing(callboard.connect(url)) as queue:
        assert canaries.keep(canaries.secret_of(url)) in canaries.SECRETS
        place.env |= {
            "CALLBOARD_STORE": url,
            "CALLBOARD_CLUSTER": url,
            "CALLBOARD_CLUSTER_KEY": canaries.made(),
            "CALLBOARD_PAYLOAD_KEY": key,
            "QUEUE_DATABASE_CONNECTION": url,
            "QUEUE_REDIS_PASSWORD": canaries.made(),
        }
        with place.node("--executor", executor, app="secretive"):
            canaries.none_in(_result(queue, "surroundings_seen"), "a job's environment")
            assert [queue.result(one, 20) for one in _result(queue, "push_in_each_way")] == [0, 1, 1, 1, 1, 2, 3]
        with place.node("--job-secret", "CALLBOARD_STORE", app="secretive"):
            assert url in _result(queue, "surroundings_seen"), "it asked"


def _result(queue, name):
    return queue.result(callboard.Client(queue.url).push_named(name, {}), 20)
