"""A node that is still starting ends at once when it is stopped, however long the import of its app takes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from contextlib import suppress

import pytest
from awake import awake_at_most
from clikit import NodeProcess
from kit import eventually

from callboard.config.settings import NodeSettings
from callboard.core.config import PoolConfig
from callboard.core.errors import Unavailable
from callboard.core.records import QueueShare
from callboard.runtime import serve as serving
from callboard.runtime.handle import ProcessNode
from callboard.runtime.node import Node, StopDuringStartError

IMPORT_S = 60
BOUND_S = 12.0


@pytest.fixture
def settings(tmp_path):
    app = tmp_path / "slow_app.py"
    here = str(tmp_path / "importing")
    app.write_text(f"import pathlib, time\npathlib.Path({here!r}).touch()\ntime.sleep({IMPORT_S})\n")
    pools = (PoolConfig((QueueShare("default"),), 1),)
    return NodeSettings(app=(str(app),), store=f"sqlite:///{tmp_path / 'jobs.db'}", pools=pools, log_style="off")


@pytest.mark.slow
def test_a_program_can_stop_its_node_while_that_imports_the_app(settings, tmp_path):
    node, errors = ProcessNode(settings, None), []

    def start():
        try:
            node.start()
        except Unavailable as error:
            errors.append(error)

    starting = threading.Thread(target=start)
    starting.start()
    eventually((tmp_path / "importing").exists, 30.0, "the import runs")
    with awake_at_most(BOUND_S):
        assert node.stop(20.0) == 0
        starting.join(BOUND_S)
    assert errors


@pytest.mark.slow
def test_a_node_whose_program_has_gone_does_not_end_its_import(settings, tmp_path):
    node, errors = ProcessNode(settings, None), []

    def start():
        try:
            node.start()
        except Unavailable as error:
            errors.append(error)

    starting = threading.Thread(target=start)
    starting.start()
    eventually((tmp_path / "importing").exists, 30.0, "the import runs")
    process = node._process
    process.stdin.close()
    assert process.wait(BOUND_S) == 0
    starting.join(BOUND_S)
    assert errors


@pytest.mark.ci
def test_stop_during_startup_is_not_logged_as_a_failure(settings, tmp_path):
    node = NodeProcess(tmp_path, ("--app", settings.app[0]), dict(os.environ))
    try:
        eventually((tmp_path / "importing").exists, 30.0, "the import runs")
        assert node.stop() == 0
    finally:
        node.close()
    last = node.events[-1]
    assert (last["event"], last["level"], last["code"], last["reason"]) == ("node.stopped", "info", 0, "stopped")


def test_a_signal_before_there_is_a_node_ends_the_start(settings):
    def make_node(*_args, **_options):
        os.kill(os.getpid(), signal.SIGTERM)
        pytest.fail("the start goes on")

    assert serving.serve(settings, make_node=make_node) == 0


def test_a_signal_before_the_start_was_begun_is_not_lost(settings, monkeypatch):
    """It comes between the handlers and the try: nothing is there yet that could be interrupted."""
    begin = serving._Signals.__enter__

    def enter(self):
        begin(self)
        os.kill(os.getpid(), signal.SIGTERM)
        return self

    monkeypatch.setattr(serving._Signals, "__enter__", enter)
    assert serving.serve(settings, make_node=Node) == 0


@pytest.mark.ci
@pytest.mark.parametrize("step", ["_wait_started", "_report_unserved"])
def test_a_signal_after_the_actors_started_is_a_graceful_shutdown(step, tmp_path):
    """Jobs may run by then, and an exception from the handler could leave a lock held that the actors need."""
    script = f"""
import signal, sys
from callboard.config.settings import NodeSettings
from callboard.runtime.node import Node
from callboard.runtime.serve import serve

class Signalled(Node):
    def {step}(self, argument):
        signal.raise_signal(signal.SIGTERM)
        super().{step}(argument)

sys.exit(serve(NodeSettings(app=(), store="sqlite:///jobs.db", log_style="json"), make_node=Signalled))
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, capture_output=True, text=True, check=True)
    events = [json.loads(line)["event"] for line in done.stderr.splitlines()]
    assert {"node.signal", "supervisor.stopping", "supervisor.stopped"} <= set(events)


@pytest.mark.parametrize(("event", "function"), [("c_return", "__enter__"), ("call", "__exit__")])
def test_a_signal_during_the_start_leaves_no_lock_held(event, function):
    """A store's `close` would wait for it for ever."""
    lock, came = threading.Lock(), []
    condition = threading.Condition(lock)

    def deliver(frame, what, _argument):
        if (what, frame.f_code.co_name) == (event, function):
            came.append(what)
            signal.getsignal(signal.SIGTERM)(signal.SIGTERM, frame)

    with serving._Signals() as signals, suppress(StopDuringStartError):
        signals.starting()
        sys.setprofile(deliver)
        try:
            with condition:
                pass
        finally:
            sys.setprofile(None)
    assert came
    assert not lock.locked()


@pytest.mark.slow
def test_garbage_collector_runs_rarely_in_a_working_node(tmp_path):
    script = """
import gc
from callboard.runtime.node import Node
from callboard.runtime.serve import serve
from callboard.config.settings import NodeSettings

class Brief(Node):
    def start(self):
        super().start()
        self.stop(0.0)

code = serve(NodeSettings(app=("jobs",), store="memory://", log_style="off"), make_node=Brief)
print(code, gc.get_freeze_count() > 10_000, gc.get_threshold()[0] > 10_000)
"""
    (tmp_path / "jobs.py").write_text("import callboard\n@callboard.job\ndef nothing(): pass\n")
    done = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("0 True True\n", "")


@pytest.mark.slow
def test_a_start_puts_off_collections_and_restores_the_collector_if_it_fails(tmp_path):
    script = """
import gc
from callboard.runtime.node import Node
from callboard.runtime.serve import serve
from callboard.config.settings import NodeSettings

class Failing(Node):
    def start(self):
        before = gc.get_stats()
        kept = [[] for _ in range(50_000)]
        print(gc.get_stats() == before)
        raise OSError

gc.set_threshold(500, 7, 9)
try:
    serve(NodeSettings(app=(), store="memory://", log_style="off"), make_node=Failing)
except OSError:
    print(gc.get_threshold()[:2], gc.isenabled(), gc.get_freeze_count() < 10_000)
"""
    done = subprocess.run([sys.executable, "-c", script], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.stdout, done.stderr) == ("True\n(500, 7) True True\n", "")
