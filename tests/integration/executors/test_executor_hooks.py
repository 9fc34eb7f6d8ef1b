"""Hooks: at the start and the end of processes, and around each job, on every executor."""

from __future__ import annotations

import gzip
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from executor_kit import Hosts, lines, running
from kit import ROOT

import callboard
from callboard.core.errors import AppImportFailed
from callboard.core.execution.result import decode_result
from callboard.core.execution.runs import EndKind

APP = str(Path(__file__).with_name("hooks_app.py"))
KINDS = ["process", "thread", "asyncio"]


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    return tmp_path_factory.mktemp("hooks") / "calls"


@pytest.fixture(scope="module")
def hosts(path):
    made = Hosts(app=(APP,), variables={"HOOKS": str(path)})
    yield made
    made.close()


@pytest.fixture(params=KINDS)
def rig(request, hosts, path):
    with hosts.running(request.param, 1) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "a worker process")
        path.write_text("")
        yield rig


@pytest.mark.ci
@pytest.mark.parametrize("kind", KINDS)
def test_processes_start_and_end_with_their_hooks_in_order(tmp_path, kind):
    path = tmp_path / "calls"
    with running(kind, 1, app=(APP,), variables={"HOOKS": str(path)}) as rig:
        rig.recorder.wait(lambda recorder: recorder.of("child.started"), "a worker process")
        (worker_pid,) = {event.pid for event in rig.recorder.of("child.started")}
        assert lines(path) == ["node", f"child {worker_pid}", f"child async {worker_pid}"]
        path.write_text("")
        rig.pool.resize(0)
        rig.recorder.wait(lambda recorder: recorder.of("child.ended"), "its end")
        assert lines(path) == [f"stop async {worker_pid}", f"stop {worker_pid}"]


@pytest.mark.parametrize("job", ["seen", "seen_async"])
def test_jobs_run_within_their_hooks_and_see_what_these_set(rig, path, job):
    for _ in range(2):
        assert decode_result(rig.run(job).result) == "first, second"
    assert lines(path) == ["first in", "second in", "second out", "first out"] * 2


@pytest.mark.parametrize("job", ["seen_failing", "seen_failing_async"])
def test_hooks_see_what_a_job_raises(rig, path, job):
    end = rig.run(job)
    assert (end.kind, end.error.kind) == (EndKind.RAISED, "ZeroDivisionError")
    assert lines(path)[2:] == ["second saw ZeroDivisionError", "first saw ZeroDivisionError"]
    assert not rig.recorder.of("job.hook_failed")


def test_hook_error_ends_the_job_and_an_event_names_the_hook(rig, path):
    for job, kind in (("refused", "OSError"), ("spoilt", "RuntimeError")):
        end = rig.run(job)
        assert (end.kind, end.error.kind, end.result) == (EndKind.RAISED, kind, None)
        assert end.error.traceback.endswith("raised by the around_job hook __callboard_main__.third\n")
        (recorder,) = [event for event in rig.recorder.of("job.hook_failed") if event.token == end.token]
        assert recorder.fields["hook"] == "__callboard_main__.third"
        assert recorder.fields["error"].startswith(kind)
    assert "never" not in lines(path)


def test_a_hook_may_put_a_job_off(rig):
    assert rig.run("snoozed").snooze_s == 5
    assert not rig.recorder.of("job.hook_failed")


def test_a_process_that_a_job_forks_leaves_no_hook(rig, path):
    assert rig.run("seen_forking").kind == EndKind.COMPLETED
    assert lines(path) == ["first in", "second in", "second out", "first out"]


def app_of(tmp_path, text):
    app = tmp_path / "app.py"
    app.write_text(f"import callboard\n@callboard.job\ndef nothing(): pass\n{text}")
    return (str(app),)


@pytest.mark.ci
def test_a_node_whose_hook_fails_does_not_start_and_says_why(tmp_path):
    app = app_of(tmp_path, "@callboard.on_node_start\ndef load(): raise OSError('no model')\n")
    with (
        pytest.raises(AppImportFailed, match=r"the on_node_start hook .*load raised OSError: no model"),
        running("process", 1, app=app),
    ):
        pass


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_whose_hook_fails_is_tried_again(tmp_path, kind):
    there = tmp_path / "there"
    app = app_of(
        tmp_path,
        f"""
import os
@callboard.on_child_start
def connect():
    if not os.path.exists({str(there)!r}):
        raise ConnectionError("no server")
""",
    )
    with running(kind, 1, app=app) as rig:
        token = rig.start("nothing")
        rig.recorder.wait(lambda recorder: recorder.of("child.hook_failed"), "why there is no worker process")
        error = rig.recorder.of("child.hook_failed")[0].fields["error"]
        assert error.endswith("the on_child_start hook __callboard_main__.connect raised ConnectionError: no server")
        there.touch()
        assert rig.end(token).kind == EndKind.COMPLETED


@pytest.mark.ci
def test_one_end_that_fails_holds_up_no_other(tmp_path):
    path = tmp_path / "ended"
    app = app_of(
        tmp_path,
        f"""
import atexit, logging, logging.handlers
file = logging.handlers.MemoryHandler(100, target=logging.FileHandler({str(path)!r}))
logging.getLogger("shop").addHandler(file)
logging.getLogger("shop").warning("imported")
atexit.register(lambda: logging.getLogger("shop").warning("registered at import"))
@callboard.on_child_stop
def fails(): raise OSError("gone")
@callboard.job
def leaves():
    atexit.register(lambda: logging.getLogger("shop").warning("registered by a job"))
    logging.getLogger("shop").warning("ran")
""",
    )
    with running("process", 1, app=app) as rig:
        assert rig.run("leaves").kind == EndKind.COMPLETED
        rig.pool.resize(0)
        rig.recorder.wait(lambda recorder: recorder.of("child.ended"), "its end")
        assert [event.fields["error"] for event in rig.recorder.of("child.hook_failed")] == [
            "HookFailed: the on_child_stop hook __callboard_main__.fails raised OSError: gone",
        ]
    own = [] if sys.platform == "linux" else ["registered at import"]  # a spawned process imports the app itself
    assert lines(path) == ["imported", "ran", "registered by a job", *own]


@pytest.mark.ci
def test_a_hook_is_a_function():
    for decorator in (callboard.on_node_start, callboard.on_child_start, callboard.on_child_stop, callboard.around_job):
        with pytest.raises(callboard.InvalidArgument, match=f"@{decorator.__name__} takes a function"):
            decorator(timeout := 5)
        assert timeout == 5


@pytest.mark.slow
def test_the_manuals_hook_reports_an_error_to_sentry_before_the_process_ends(tmp_path):
    page = (ROOT / "docs" / "integrations/frameworks.md").read_text()
    app = tmp_path / "errors.py"
    app.write_text(page.partition("<!-- file: errors.py -->\n```python\n")[2].partition("```")[0])
    received = []

    class Sentry(BaseHTTPRequestHandler):
        def do_POST(self):
            received.append(gzip.decompress(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Sentry) as server:
        threading.Thread(target=server.serve_forever).start()
        with running(
            "process", 1, app=(str(app),), variables={"SENTRY_DSN": f"http://key@127.0.0.1:{server.server_port}/1"}
        ) as rig:
            assert rig.run("divide", a=1, b=0).error.kind == "ZeroDivisionError"
            rig.pool.resize(0)
            rig.recorder.wait(lambda recorder: recorder.of("child.ended"), "its end")
        server.shutdown()
    (report,) = [report for report in received if b"ZeroDivisionError" in report]
    assert b'"job":"divide"' in report


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.templates
def test_processes_that_are_spawned_for_the_apps_threads_have_their_hooks_too(tmp_path, kind):
    path = tmp_path / "calls"
    app = app_of(
        tmp_path,
        f"""
import threading
threading.Thread(target=threading.Event().wait, daemon=True).start()
def record(text):
    with open({str(path)!r}, "a") as file:
        file.write(text + "\\n")
callboard.on_node_start(lambda: record("node"))
callboard.on_child_start(lambda: record("start"))
callboard.on_child_stop(lambda: record("stop"))
@callboard.around_job
def around(job):
    record("in")
    yield
    record("out")
""",
    )
    with running(kind, 1, app=app) as rig:
        assert rig.run("nothing").kind == EndKind.COMPLETED
        assert rig.recorder.of("template.threads")
        rig.pool.resize(0)
        rig.recorder.wait(lambda recorder: recorder.of("child.ended"), "its end")
    assert lines(path) == ["node", "node", "start", "in", "out", "stop"]
