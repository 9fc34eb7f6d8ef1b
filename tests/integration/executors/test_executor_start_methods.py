"""Forked and spawned worker processes find the same app."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest
from executor_kit import lines, running

from callboard.core.execution.runs import EndKind

THREAD = "threading.Thread(target=threading.Event().wait, daemon=True, name='poller').start()\n"
APP = """
import os, threading, callboard
IMPORTED_BY, NAMES = os.getpid(), []
{more}
callboard.on_node_start(lambda: NAMES.append("Acme"))
@callboard.job
def check(forked):
    assert (NAMES, IMPORTED_BY != os.getpid()) == (["Acme"], forked)
"""


def app_with(folder, more=""):
    (folder / "app.py").write_text(APP.format(more=more))
    return (str(folder / "app.py"),)


def completes(rig, name, **arguments):
    end = rig.run(name, **arguments)
    assert end.kind == EndKind.COMPLETED, end.error


@pytest.mark.templates
@pytest.mark.parametrize(
    ("method", "more", "used", "warned"),
    [
        pytest.param("auto", THREAD, "spawn", ["poller"], id="auto-thread"),
        pytest.param("auto", "", "fork", [], id="auto", marks=pytest.mark.slow),
        pytest.param("fork", THREAD, "fork", ["poller"], id="fork", marks=pytest.mark.slow),
        pytest.param("spawn", "", "spawn", [], id="spawn", marks=pytest.mark.slow),
    ],
)
def test_jobs_find_what_on_node_start_has_loaded(tmp_path, method, more, used, warned):
    with running("process", 1, app=app_with(tmp_path, more), start_method=method) as rig:
        completes(rig, "check", forked=used == "fork")
        assert rig.recorder.of("template.started")[0].fields == {"start_method": used}
        assert [event.fields["names"] for event in rig.recorder.of("template.threads")] == warned


@pytest.mark.slow
def test_spawned_processes_do_not_repeat_a_hook_that_runs_once(tmp_path):
    more = f"@callboard.on_node_start(once=True)\ndef record(): print('ran', file=open({str(tmp_path / 'ran')!r}, 'a'))"
    with running("process", 2, app=app_with(tmp_path, more), start_method="spawn") as rig:
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 2, "both")
        completes(rig, "check", forked=False)
    assert lines(tmp_path / "ran") == ["ran"]


FEED = """
@callboard.on_node_start{options}
def follow_feed():
    print("ran", file=open({record!r}, "a"))
    threading.Thread(target=threading.Event().wait, daemon=True, name={thread!r}).start()
"""


@pytest.mark.slow
@pytest.mark.templates
@pytest.mark.parametrize(
    ("options", "thread", "runs", "warning"),
    [
        ("", "feed", 1, "has left threads running (feed), so it runs only once"),
        ("(once=True)", "feed", 1, None),
        ("(once=False)", "feed", 3, None),
        ("", "asyncio_0", 3, "runs again in each worker process"),
    ],
)
def test_a_hook_that_leaves_a_thread_is_repeated_only_if_it_says_so(tmp_path, options, thread, runs, warning):
    app = app_with(tmp_path, FEED.format(options=options, thread=thread, record=str(tmp_path / "ran")))
    with running("process", 2, app=app) as rig:
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 2, "both")
        completes(rig, "check", forked=False)
        *of_feed, of_loader = [event.fields["text"] for event in rig.recorder.of("template.warning")]
    assert lines(tmp_path / "ran") == ["ran"] * runs
    assert "<lambda> runs again in each worker process" in of_loader
    assert [f"follow_feed {warning}" in text and "once=True" in text for text in of_feed] == [True] * bool(warning)


LOADER = """
PRICES = {{}}
@callboard.on_node_start
def load():
    global client
    PRICES["basic"] = 5
    {start}
    assert threading.active_count() > 1
@callboard.job
def price(): PRICES["basic"]
"""
HELPERS = {
    "logging": "import logging.handlers, queue; logging.handlers.QueueListener(queue.Queue()).start()",
    "psycopg": "import psycopg_pool; client = psycopg_pool.ConnectionPool(min_size=0, max_size=1, open=True)",
    "prometheus": "import prometheus_client; prometheus_client.start_http_server(0, '127.0.0.1')",
    "opentelemetry": "from opentelemetry.sdk.trace import export; export.BatchSpanProcessor(export.SpanExporter())",
}


@pytest.mark.slow
@pytest.mark.templates
@pytest.mark.parametrize("library", HELPERS)
def test_jobs_find_the_data_of_a_hook_that_leaves_only_a_librarys_helper_thread(tmp_path, library):
    with running("process", 1, app=app_with(tmp_path, LOADER.format(start=HELPERS[library]))) as rig:
        completes(rig, "price")


@pytest.mark.slow
@pytest.mark.templates
def test_the_error_of_a_job_names_the_hook_that_its_process_has_skipped(tmp_path):
    with running("process", 1, app=app_with(tmp_path, LOADER.format(start=THREAD))) as rig:
        note = rig.run("price").error.traceback.splitlines()[-1]
    assert "load did not run in this process" in note
    assert "once=False" in note


@pytest.mark.slow
def test_a_hook_that_starts_a_server_keeps_it_and_is_warned_of(tmp_path):
    port = tmp_path / "port"
    port.write_text("0")
    more = f"""
import pathlib, socketserver
@callboard.on_node_start
def serve():
    port = pathlib.Path({str(port)!r})
    server = socketserver.TCPServer(("127.0.0.1", int(port.read_text())), lambda sock, *_: sock.send(b"!"))
    port.write_text(str(server.server_address[1]))
    threading.Thread(target=server.serve_forever, daemon=True).start()
"""
    with running("process", 2, app=app_with(tmp_path, more), start_method="spawn") as rig:
        rig.recorder.wait(lambda recorder: len(recorder.of("child.started")) == 2, "both")
        completes(rig, "check", forked=False)
        assert "once=True" in rig.recorder.of("template.warning")[0].fields["text"]
        with socket.create_connection(("127.0.0.1", int(port.read_text())), timeout=30) as sock:
            assert sock.recv(1) == b"!"


@pytest.mark.slow
@pytest.mark.templates
def test_a_fork_server_that_spawns_frees_the_app_and_returns_to_its_folder(tmp_path, monkeypatch):
    app_with(tmp_path, "MODEL = b'w' * (100 << 20)\nos.chdir('/')")
    monkeypatch.chdir(tmp_path)
    with running("process", 1, app=("app.py",), start_method="spawn") as rig:
        completes(rig, "check", forked=False)
        status = Path(f"/proc/{rig.host.fork_server_pid}/status").read_text()
        assert int(status.partition("VmRSS:")[2].split()[0]) < 100 << 10


@pytest.mark.slow
def test_a_spawned_process_reports_why_it_cannot_import_the_app(tmp_path):
    with running("process", 0, app=app_with(tmp_path), start_method="spawn") as rig:
        app_with(tmp_path, "raise OSError('the model is gone')")
        rig.pool.resize(2)
        rig.recorder.wait(lambda recorder: recorder.of("child.import_failed"), "the failure")
        assert rig.recorder.of("child.import_failed")[0].fields["reason"].startswith("OSError: the model is gone")


def django_project(folder, views):
    (folder / "urls.py").write_text("from django.urls import path\nurlpatterns = [path('', ('views', None, None))]\n")
    (folder / "views.py").write_text(views)
    return app_with(
        folder,
        "import django, django.conf\ndjango.conf.settings.configure(ROOT_URLCONF='urls')\n"
        "callboard.on_node_start(django.setup)\n@callboard.job\ndef mail(): pass",
    )


@pytest.mark.slow
@pytest.mark.parametrize("method", ["auto", "spawn"])
def test_a_job_that_only_djangos_urls_import_runs(tmp_path, method):
    app = django_project(tmp_path, "import callboard\n@callboard.job\ndef vouchers(): pass\nurlpatterns = []\n")
    with running("process", 1, app=app, start_method=method) as rig:
        completes(rig, "vouchers")


@pytest.mark.slow
def test_urls_that_cannot_be_imported_are_a_warning(tmp_path):
    with running("process", 1, app=django_project(tmp_path, "import only_on_web_servers\n")) as rig:
        completes(rig, "mail")
        (warning,) = rig.recorder.of("template.warning")
        assert "No module named 'only_on_web_servers'" in warning.fields["text"]
