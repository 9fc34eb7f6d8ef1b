"""A node without flags behaves as Celery's worker does."""

from __future__ import annotations

import os
import signal
from contextlib import closing, contextmanager

import pytest
from brokerkit import WAIT_S, Project
from clikit import NodeProcess
from kit import eventually, family

pytestmark = [pytest.mark.slow, pytest.mark.linux]
TASKS = """
import logging, threading
from celery.utils.log import current_process_index

@app.task
def evaluate(expression):
    return eval(expression)

@app.task
def clean_up():
    try:
        hold("working")
    except SoftTimeLimitExceeded:
        hold("cleaning")
        record("cleaned")

signals.worker_shutting_down.connect(lambda **_: record("shutting down"), weak=False)
signals.worker_shutdown.connect(lambda **_: record("shut down"), weak=False)
"""


@pytest.fixture
def shop(tmp_path):
    with Project(tmp_path) as project:
        project.append(TASKS)
        yield project


@contextmanager
def started(shop, *flags):
    flags = ("--celery", "broker_app", "--log-format", "auto", "--queue", "celery:1", *flags)
    with closing(NodeProcess(shop.folder, flags, shop.env, ("-m", "callboard"))) as node:
        node.wait_event("node.celery", WAIT_S)
        yield node
        assert node.stop() == 0


def in_a_task(shop, expression):
    return shop(f"outcome(evaluate.delay({expression!r}))")


@pytest.mark.parametrize("to_all", [False, True])
def test_sigterm_waits_for_tasks_and_sends_celerys_signals(shop, to_all):
    with started(shop) as node:
        task_id = shop("early.delay('early')")
        shop.wait_line("early")
        for pid in family(node.process.pid) if to_all else [node.process.pid]:
            os.kill(pid, signal.SIGTERM)
        assert node.wait_event("supervisor.stopping")["grace_s"] > 365 * 86_400
        shop.wait_line("shutting down")
        assert "shut down" not in shop.ledger
        shop.release("early")
        node.wait()
    assert shop.outcome(task_id) == "early"
    assert shop.ledger[1:] == ["early", "shutting down", "shut down"]


@pytest.mark.parametrize(("name", "remap"), [("SIGQUIT", ""), ("SIGTERM", "SIGQUIT")])
def test_a_cold_shutdown_hands_an_acks_late_task_back(shop, name, remap):
    shop.env["REMAP_SIGTERM"] = remap
    shop.configure(worker_soft_shutdown_timeout=0.2)
    inherited = signal.signal(signal.SIGQUIT, signal.SIG_DFL)  # a shell's background job ignores it
    shop.callback(signal.signal, signal.SIGQUIT, inherited)
    with started(shop) as node:
        task_id = shop("late.delay('late')")
        shop.wait_line("late")
        node.signal(signal.Signals[name])
        node.wait()
    shop.wait_state(task_id, "ready")


def test_processes_are_forked_and_keep_their_environment(shop):
    shop.append("importer = os.getpid(); threading.Thread(target=threading.Event().wait, daemon=True).start()")
    shop.env["CALLBOARD_PAYLOAD_KEY"] = "k" * 20 + "0123456789abcdefghijklmn"
    shop.env.pop("OMP_NUM_THREADS", None)
    with started(shop):
        assert in_a_task(shop, "[importer == os.getppid(), current_process_index()]") == [True, 1]
        in_a_task(shop, "os.environ.update(REGION='eu')")
        assert in_a_task(shop, "[os.getenv('REGION'), os.getenv('OMP_NUM_THREADS')]") == ["eu", None]
        assert in_a_task(shop, "os.getenv('CALLBOARD_PAYLOAD_KEY')") == shop.env["CALLBOARD_PAYLOAD_KEY"]
    with started(shop, "--job-secret", "none", "--disable-patch", "none", "--start-method", "auto"):
        assert in_a_task(shop, "[importer == os.getpid(), os.environ.update(REGION='eu')]") == [True, None]
        assert in_a_task(shop, "[os.getenv('REGION'), os.getenv('CALLBOARD_PAYLOAD_KEY')]") == [None, None]


def test_the_apps_log_is_passed_on_whole_and_also_stored(shop):
    shop.configure(worker_log_format="%(processName)s %(message)s")
    with started(shop) as node:
        in_a_task(shop, "[logging.warning('row %s', n) for n in range(2000)]")
        in_a_task(shop, "os.system('seq -f program%g 2000 >&2')")
        task_id = shop("""evaluate.delay("print('x' * 20_000)")""")
        eventually(lambda: "x" * 50 in shop.ok("job", task_id), WAIT_S, "the output is stored")
    assert [line for line in node.other if " row " in line] == [f"ForkPoolWorker-1 row {n}\n" for n in range(2000)]
    assert sum(line.startswith("program") for line in node.other) == 2000
    assert f"ForkPoolWorker-1 {'x' * 20_000}\n" in node.other
    assert not [event for event in node.events if event["event"].startswith("job.output")]


def test_sigusr1_lets_a_revoked_task_clean_up(shop):
    with started(shop):
        task_id = shop("clean_up.delay()")
        shop.wait_line("working")
        shop(f"app.control.revoke({task_id!r}, terminate=True, signal='SIGUSR1')")
        shop.wait_line("cleaning")
        assert shop(f"app.AsyncResult({task_id!r}).state") == "REVOKED"
        shop.release("cleaning")
        shop.wait_line("cleaned")
        shop.wait_line(f"revoked {task_id} True False")


def test_a_refused_task_is_named(shop):
    shop.append("app.task(name='clicks', Strategy='celery.worker.strategy.default')(hold)")
    assert "Strategy of task 'clicks'" in shop.python("-m", "callboard", "node", "--celery", "broker_app").stderr


def test_a_burst_runs_the_tasks_that_wait_and_exits(shop):
    task_id = shop("evaluate.delay('6 * 7')")
    with started(shop, "--burst") as node:
        assert node.wait(WAIT_S) == 0
    assert shop.outcome(task_id) == 42
    assert shop.ledger[-1] == "shut down"
