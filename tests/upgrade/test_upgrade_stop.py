"""The one stop: `callboard migrate` waits for nobody, may be killed, and no version works on the other's store."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing

import pytest
from clikit import NodeProcess
from old_version import FIRST, HERE, RELEASES, SECOND
from stored_data import STORES, dumped
from upgrade_app import add
from upgradekit import WAIT_S, leading, run_command

import callboard
from callboard.core.monitoring.minutes import read_minutes

pytestmark = [pytest.mark.parametrize("kind", STORES), pytest.mark.slow]

CALLBOARD = ("-m", "callboard")
NODE = (*CALLBOARD, "node", "--app", "upgrade_app", "--queue", "default:1", "--log-level", "error")
PROGRAM = (
    "-c",
    """
import sys, callboard, upgrade_app
try:
    queue = callboard.driver()
    for job_id in sys.stdin:
        print(queue.push(upgrade_app.add.bind(1, 2), id=job_id.strip()), flush=True)
except callboard.QueueError as error:
    sys.exit(str(error))
""",
)
"""Opens the store, and pushes a job for each line that it reads."""
TOO_NEW, TOO_OLD = "upgrade callboard", "callboard migrate"


def python(args, env, given=""):
    """Run it to its end, in the test's folder."""
    return subprocess.run(
        [sys.executable, *args],
        env=os.environ | env,
        input=given,
        capture_output=True,
        text=True,
        check=False,
        timeout=500,
    )


def succeeds(args, env, given=""):
    done = python(args, env, given)
    assert done.returncode == 0, done.stderr


def output_lines(text):
    """Its lines, without the warning that the tests' Redis does not sync each write."""
    return [line for line in text.splitlines() if "appendfsync" not in line]


def is_refused(env, remedy):
    """A node, a program and a command each end with one line."""
    for args in (NODE, PROGRAM, (*CALLBOARD, "status")):
        done = python(args, env, "refused\n")
        assert (done.returncode, done.stdout, [remedy in line for line in output_lines(done.stderr)]) == (
            1,
            "",
            [True],
        ), done


# Who is refused -------------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("empty_url")
def test_nothing_is_migrated_while_a_node_is_at_work(release, env_of):
    env = env_of(release)
    flags = ("--app", "upgrade_app", "--queue", "default:1", "--node-id", "busy-7")
    with closing(NodeProcess(".", flags, os.environ | env, CALLBOARD)) as node:
        node.wait_event("heartbeat.session_opened")
        done = python((*CALLBOARD, "migrate"), {})
        assert (done.returncode, "busy-7" in output_lines(done.stderr)[-1]) == (1, True), done
        succeeds(PROGRAM, env, "then\n")
        succeeds(("-c", "import callboard; callboard.driver().result('then', 60)"), env)
        assert node.stop() == 0
    assert run_command("migrate")["migrated"]
    assert run_command("job then")["state"] == "completed"
    assert not run_command("migrate")["migrated"]


def test_today_refuses_an_old_store_and_leaves_it_as_it_is(kind, old_url):
    before = dumped(kind, old_url)
    is_refused({}, TOO_OLD)
    assert dumped(kind, old_url) == before


def test_a_release_refuses_a_migrated_store_and_makes_no_second_one(kind, url, release, env_of):
    before = dumped(kind, url)
    is_refused(env_of(release), TOO_NEW)
    assert dumped(kind, url) == before


def test_a_release_refuses_a_new_store_and_makes_no_second_one(kind, empty_url, release, env_of):
    succeeds(PROGRAM, {}, "first\n")
    before = dumped(kind, empty_url)
    is_refused(env_of(release), TOO_NEW)
    assert dumped(kind, empty_url) == before


def test_a_program_that_was_open_before_ends_at_its_next_push(kind, empty_url, release, env_of):
    with subprocess.Popen(
        [sys.executable, *PROGRAM],
        env=os.environ | env_of(release),
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as program:
        print("before", file=program.stdin, flush=True)
        assert program.stdout.readline() == "before\n"
        run_command("migrate")
        migrated = dumped(kind, empty_url)
        out, err = program.communicate("after\n", WAIT_S)
    assert (program.returncode, out, len(output_lines(err))) == (1, "", 1), err
    assert dumped(kind, empty_url) == migrated
    assert [job["id"] for job in run_command("jobs")] == ["before"]


# What does not keep, and so can't be in stored/ -----------------------------------------------------------------------

FRESH = (
    "-c",
    """
import os, callboard, upgrade_app
client = callboard.Client(os.environ["CALLBOARD_STORE"])
worker = callboard.Worker(client.queue, callboard.WorkerConfig(app=("upgrade_app",), executor="thread"), node_id="w")
worker.start()
client.queue.results(client.queue.push_many([upgrade_app.add.bind(1, 2)] * 3, ids=["a", "b", "c"]), 60)
worker.stop()
client.order(callboard.messages.PruneFinished())
now = client.store.store_now_ms() // 60_000
print([tuple(note) for note in client.store.minutes(now - 60, now + 1)])
""",
)


def test_the_last_minutes_and_the_ids_of_pruned_jobs_are_kept(empty_url, env_of):
    done = python(FRESH, env_of(SECOND))
    assert (done.returncode, "default" in done.stdout) == (0, True), done
    run_command("migrate")
    queue = callboard.connect(empty_url)
    now = queue.store.store_now_ms() // 60_000
    assert str([tuple(entry) for entry in read_minutes(queue.store, now - 60, now + 1)]) == done.stdout.strip()
    queue.push_many([add.bind(1, 2)] * 2, ids=["a", "new"])
    assert [job.id for job in queue.jobs()] == ["new"]


# Much, and a migration that is killed ---------------------------------------------------------------------------------

FAILED, LINED = 100_000, 4_000
KILLED = (
    "-c",
    """
import os, signal, sys, threading, time
from callboard.cli.main import run

class Watched:
    def __getattr__(self, name):
        return getattr(sys.__stderr__, name)

    def write(self, text):
        if "so far" in str(text):
            threading.Timer(0.003, os.kill, (os.getpid(), signal.SIGKILL)).start()
        elif text:
            signal.setitimer(signal.ITIMER_PROF, 0.001, 0.001)
        return sys.__stderr__.write(text)

signal.signal(signal.SIGPROF, lambda *_: time.sleep(0.25))
sys.stderr = Watched()
run(["migrate"])
signal.setitimer(signal.ITIMER_PROF, 0)
""",
)
"""`callboard migrate`, killed just after it has first said how far it is. It says so once a second: from its first
line on it is slowed down, so that no machine is done by then."""


@pytest.mark.timeout(600)
def test_much_is_carried_over_though_the_migration_is_killed(empty_url, release, env_of):
    shutil.copy(HERE / "fill_much.py", ".")
    succeeds(("fill_much.py", str(FAILED), str(0 if release == FIRST else LINED)), env_of(release))
    if release == SECOND:
        done = python(KILLED, {})
        assert done.returncode == -signal.SIGKILL, done
        is_refused({}, TOO_OLD)
        for old in RELEASES:
            is_refused(env_of(old), TOO_NEW)
    assert run_command("migrate")["migrated"]
    with callboard.Client(empty_url) as client:
        all_have_failed(client)
        if release == SECOND:
            all_go_on(client.queue)


def all_have_failed(client):
    left, before = FAILED, None
    while page := client.failed.list(1_000, before):
        assert [(job.id, job.arguments, job.error_kind, job.attempts) for job in page] == [
            (f"failed-{number}", {"text": f"job {number}"}, "ValueError", 1)
            for number in range(left - 1, left - 1 - len(page), -1)
        ]
        left, before = left - len(page), page[-1].id
    assert (left, client.queue.stats().failed_jobs) == (0, FAILED)


def all_go_on(queue):
    """Each that waited runs once, those of the key in wait list order; each result that was kept is passed on."""
    numbers = list(range(LINED, 0, -1))
    assert {one["queue"]: one["in_line"] for one in run_command("status")["queues"] if one["in_line"]} == {
        "keyed": LINED,
        "shared": LINED,
    }
    with leading("today", "keyed=1,shared=1,ends=1:50", flags=("--executor", "thread")):
        assert queue.result("wide", WAIT_S) == numbers[::-1]
        queue.result("keyed-1", WAIT_S)
        first = [queue.job(f"keyed-{number}").finished_at for number in range(20, 0, -1)]
        assert first == sorted(first)
        run_command("limit --key one --running 500")
        for name in ("keyed", "shared"):
            assert queue.results([f"{name}-{number}" for number in numbers], 300) == numbers
    assert {one["queue"]: one["completed"] for one in run_command("status")["queues"]} == {
        "default": LINED + 2,
        "ends": 1,
        "keyed": LINED,
        "shared": LINED,
    }
