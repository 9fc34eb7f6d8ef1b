"""A program whose Worker's node ends without being asked: it learns why, at once, and can start another."""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import servers
from kit import ROOT, eventually

import callboard
from callboard.core.errors import InvalidArgument, Unavailable

WORK = """
import callboard

@callboard.job
def work():
    pass
"""
PROGRAM = (
    WORK
    + """
import time
from pathlib import Path
from awake import AwakeClock
from callboard.core.errors import Unavailable

if __name__ == "__main__":
    awake = AwakeClock()
    queue = callboard.connect("sqlite:///jobs.db")
    config = callboard.WorkerConfig(log_style="off", lease_ttl=0.5, session_ttl=0.5)
    worker = callboard.Worker(queue, config)
    worker.start()
    print(worker.pool.stats().status)
    for file in list(Path().glob("jobs.db*")):
        file.rename("gone-" + file.name)
    deadline_s = time.monotonic() + 20
    while time.monotonic() < deadline_s:
        asked_s = awake.boot_s()
        try:
            worker.pool.stats()
        except Unavailable as error:
            print(error, awake.boot_s() - asked_s < 2)
            break
    worker.stop()
    for file in list(Path().glob("gone-*")):
        file.rename(file.name.removeprefix("gone-"))
    queue.push(work.bind())
    with callboard.Worker(queue, config):
        while queue.stats().completed_jobs < 1 and time.monotonic() < deadline_s + 20:
            time.sleep(0.05)
    print(queue.stats().completed_jobs)
"""
)


def run(folder, program):
    (folder / "program.py").write_text(program)
    shutil.copy(ROOT / "tests/support/awake.py", folder)
    return subprocess.run(
        [sys.executable, "program.py"], capture_output=True, text=True, timeout=100, check=False, cwd=folder
    )


@pytest.mark.slow
def test_a_worker_whose_node_gave_up_says_why(tmp_path):
    done = run(tmp_path, PROGRAM)
    assert done.returncode == 0, done.stderr
    running, why, completed = done.stdout.splitlines()
    assert running == "running"
    assert why.startswith("the node ended: job store ")
    assert why.endswith("the file was moved, deleted or replaced; start the node again True")
    assert completed == "1"


KILLED = (
    WORK
    + """
import os
import signal
from callboard.core.errors import Unavailable

def start_and_kill(by=signal.SIGKILL, **settings):
    queue = callboard.connect("sqlite:///jobs.db")
    config = callboard.WorkerConfig(log_style="off", lease_ttl=0.5, session_ttl=0.5, **settings)
    worker = callboard.Worker(queue, config)
    worker.start()
    worker.set_concurrency(3)
    os.kill(worker.pool.handle._process.pid, by)
    return queue, worker
"""
)
RETURNS = (
    KILLED
    + """
if __name__ == "__main__":
    queue, worker = start_and_kill()
    print(queue.result(queue.push(work.bind()), timeout=30), worker.pool.stats().total_workers)
    worker.stop()
"""
)
STAYS_AWAY = (
    KILLED
    + """
if __name__ == "__main__":
    queue, worker = start_and_kill(BY, restarts=0 if BY == signal.SIGKILL else 5)
    while True:
        try:
            worker.pool.stats()
        except Unavailable as error:
            print(error)
            break
    worker.stop()
    worker.start()
    print(queue.result(queue.push(work.bind()), timeout=30))
    worker.stop()
"""
)


@pytest.mark.slow
def test_a_node_that_was_killed_is_started_again_as_it_was(tmp_path):
    done = run(tmp_path, RETURNS)
    assert done.stdout == "None 3\n", done.stderr
    assert done.stderr.startswith("callboard: the node ")
    assert done.stderr.endswith(" ended with exit code -9; it is started again\n")


@pytest.mark.slow
@pytest.mark.parametrize(("by", "code"), [(signal.SIGKILL, -9), (signal.SIGTERM, 0)])
def test_one_that_was_killed_too_often_or_asked_to_stop_is_gone_until_its_worker_is_started_again(tmp_path, by, code):
    done = run(tmp_path, f"BY = {int(by)}\n{STAYS_AWAY}")
    assert done.returncode == 0, done.stderr
    asked, result = done.stdout.splitlines()
    assert asked.startswith("the node ")
    assert asked.endswith(f" ended with exit code {code}")
    assert result == "None"
    assert f"callboard: {asked}; this program's worker runs no jobs until you stop() it and" in done.stderr


LOSES_WRITES = (
    WORK
    + """
import contextlib
import os
import redis

if __name__ == "__main__":
    queue, admin = callboard.connect(os.environ["ADDRESS"]), redis.Redis.from_url(os.environ["ADDRESS"], protocol=2)
    with callboard.Worker(queue, callboard.WorkerConfig(log_style="off", session_ttl=600)) as worker:
        first = worker.pool.handle._process
        [key] = admin.keys("*:store")
        for _ in range(50):
            queue.result(queue.push(work.bind()), timeout=30)
        admin.hset(key, "writes", 1)  # as a replica that was behind has it
        admin.client_kill_filter(_type="pubsub")  # a failover also ends the connections
        first.wait(30)  # long before its session would end
        with contextlib.suppress(callboard.core.errors.StoreReset):  # a program gets it once
            queue.stats()
        print(queue.result(queue.push(work.bind()), timeout=30))
"""
)


@pytest.mark.slow
def test_a_node_whose_redis_has_lost_writes_exits_at_once_and_is_started_again(tmp_path, monkeypatch):
    with servers.redis() as server:
        monkeypatch.setenv("ADDRESS", server.url)
        done = run(tmp_path, LOSES_WRITES)
    assert done.stdout == "None\n", done.stderr
    assert re.search(r"it has lost writes .*; it is started again\n", done.stderr)


FORKS = (
    WORK
    + """
import os
import signal
import sys

if __name__ == "__main__":
    queue = callboard.connect("sqlite:///jobs.db")
    with callboard.Worker(queue, callboard.WorkerConfig(log_style="off")) as worker:
        fork = os.fork()
        if not fork:
            sys.exit(0)
        print(os.waitpid(fork, 0)[1], worker.pool.stats().status)
        fork = os.fork()
        if not fork:
            signal.pause()
        print(fork, worker.pool.handle._process.pid, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
"""
)


@pytest.mark.slow
def test_a_fork_of_the_program_neither_stops_its_node_nor_keeps_it(tmp_path):
    (tmp_path / "program.py").write_text(FORKS)
    with subprocess.Popen([sys.executable, "program.py"], stdout=subprocess.PIPE, text=True, cwd=tmp_path) as program:
        ended = program.stdout.readline().split()
        fork, node = map(int, program.stdout.readline().split())
        try:
            assert ended == ["0", "running"]
            eventually(lambda: not Path(f"/proc/{node}").exists(), 30.0, "the node has ended with its program")
        finally:
            os.kill(fork, signal.SIGKILL)


INTERRUPTED = """
import os
import callboard

if __name__ == "__main__":
    os.environ["PROGRAM"] = str(os.getpid())
    worker = callboard.Worker(callboard.connect("sqlite:///jobs.db"), callboard.WorkerConfig(app=("slow",)))
    try:
        worker.start()
    except KeyboardInterrupt:
        try:
            os.waitpid(-1, os.WNOHANG)
        except ChildProcessError:
            print("no node is left")
"""


@pytest.mark.slow
def test_ctrl_c_while_a_worker_starts_leaves_no_node(tmp_path):
    (tmp_path / "slow.py").write_text("import os, signal\nos.kill(int(os.environ['PROGRAM']), 2)\nsignal.pause()\n")
    done = run(tmp_path, INTERRUPTED)
    assert done.stdout == "no node is left\n", done.stderr


@pytest.mark.slow
def test_node_exit_during_startup_is_reported_at_once(tmp_path, monkeypatch):
    (tmp_path / "hasty.py").write_text("import os\nos.kill(os.getppid(), 9)\n")
    monkeypatch.syspath_prepend(tmp_path)
    jobs = callboard.connect(f"sqlite:///{tmp_path}/jobs.db")
    worker = callboard.Worker(jobs, callboard.WorkerConfig(app=("hasty",)))
    with pytest.raises(Unavailable, match="ended with exit code -9 while it started"):
        worker.start()


@pytest.mark.parametrize(("config", "given"), [({}, {"queues": "emails"}), ({"app": "myjobs"}, {})])
def test_one_string_is_no_list_of_names(config, given):
    with pytest.raises(InvalidArgument, match="must be a list of strings, not"):
        callboard.Worker(callboard.connect("memory://"), callboard.WorkerConfig(**config), **given)
