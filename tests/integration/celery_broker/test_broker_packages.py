"""django-celery-results, django-celery-beat and Sentry's integration, each set up as its own manual says."""

from __future__ import annotations

import gzip
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from brokerkit import WAIT_S, Project
from kit import eventually
from sentry_sdk.envelope import Envelope

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(300)]

SETTINGS = """
SECRET_KEY = "only for tests"
INSTALLED_APPS = ["django_celery_results", "django_celery_beat"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db",
                         "OPTIONS": {"timeout": 60, "transaction_mode": "IMMEDIATE"}}}
TIME_ZONE = CELERY_TIMEZONE = "Asia/Tokyo"
CELERY_RESULT_BACKEND = "django-db"
CELERY_RESULT_EXTENDED = CELERY_TASK_TRACK_STARTED = True
CELERY_BEAT_SCHEDULER = "django_celery_beat.schedulers:DatabaseScheduler"
CELERY_BEAT_MAX_LOOP_INTERVAL = 0.5
"""
DJANGO = """
import django.apps

app.config_from_object("django.conf:settings", namespace="CELERY")

def rows(name):
    django.setup()
    return next(model.objects for model in django.apps.apps.get_models() if model.__name__ == name)
"""
SENTRY = """
import django.db  # as sentry-sdk 2 does wherever Django is installed, also without settings
import time
import sentry_sdk
from sentry_sdk.integrations.celery import CeleryIntegration
from sentry_sdk.transport import HttpTransport

def send_slowly(*args, send=HttpTransport._send_request, **options):
    time.sleep(0.3)  # a process that did not wait for Sentry would have ended by now
    send(*args, **options)

HttpTransport._send_request = send_slowly

def init_sentry(**_):
    sentry_sdk.init(dsn=os.environ["SINK_DSN"], release="1", traces_sample_rate=1.0, auto_enabling_integrations=False,
                    integrations=[CeleryIntegration(monitor_beat_tasks=True)])

def traced(call):
    init_sentry()
    with sentry_sdk.start_span(name="request") as span:
        return call.delay().id, span.trace_id
"""


@pytest.fixture
def site(tmp_path):
    with Project(tmp_path, lock="broker-django") as project:
        (tmp_path / "settings.py").write_text(SETTINGS)
        project.append(DJANGO)
        project.env["DJANGO_SETTINGS_MODULE"] = "settings"
        del project.env["CELERY_RESULT_BACKEND"]
        done = project.python("-m", "django", "migrate")
        assert done.returncode == 0, done.stderr
        project("django.setup()")
        yield project


def row(site, task_id: str, *columns: str) -> list:
    return site(f"rows('TaskResult').values_list(*{columns}).get(task_id={task_id!r})")


def test_django_celery_results_gets_results_errors_chords_and_lost_tasks(site):
    with site.worker() as node:
        good, bad, whole = site("[add.delay(1, 2), add.delay(1, 'x'), chord([add.s(1, 1), add.s(2, 2)], note.s())()]")
        assert [site.outcome(one) for one in (good, bad, whole)] == [3, "TypeError", [2, 4]]
        assert row(site, good, "status", "task_name", "task_args", "result", "worker") == [
            "SUCCESS",
            "add",
            '"(1, 2)"',
            "3",
            node.wait_event("node.celery")["hostname"],
        ]
        assert "return x + y" in row(site, bad, "traceback")[0]
        lost = site("early.delay('never')")
        site.wait_line("never")
        assert row(site, lost, "status") == ["STARTED"]
        node.close()
    with site.worker():
        assert site.outcome(lost) == "WorkerLostError"
    assert site.ledger.count("never") == site.ledger.count("[2, 4]") == 1


def test_django_celery_beat_follows_its_rows_and_moves_without_repeating_one(site):
    def add_one_off(name: str) -> None:
        site(
            f"rows('PeriodicTask').create(name={name!r}, task='note', args=json.dumps([{name!r}]), one_off=True, "
            "clocked=rows('ClockedSchedule').create(clocked_time=datetime.now(UTC)))"
        )
        site.wait_line(name)

    site(
        "rows('PeriodicTask').create(name='hourly', task='note', args='[\"hourly\"]', "
        "interval=rows('IntervalSchedule').create(every=1, period='hours'), "
        "last_run_at=datetime.now(UTC) - timedelta(hours=5))"
    )
    with site.worker("--beat") as first:
        site.wait_line("hourly")
        with site.worker("--beat"):
            add_one_off("before")
            eventually(lambda: len(site.queue.jobs(name="note", state="completed")) == 2, WAIT_S, "both have ended")
            first.close()
            add_one_off("after")
    assert len(site.queue.jobs(name="note")) == 3
    assert site("sorted(rows('TaskResult').filter(task_name='note').values_list('periodic_task_name', flat=True))") == [
        "after",
        "before",
        "hourly",
    ]
    assert site("rows('PeriodicTask').get(name='hourly').total_run_count") == 1


class Sink(BaseHTTPRequestHandler):
    """Sentry's endpoint for envelopes."""

    def do_POST(self):
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.items.extend(Envelope.deserialize(body).items)
        self.send_response(200)
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def sink():
    with ThreadingHTTPServer(("127.0.0.1", 0), Sink) as server:
        server.items = []
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize(
    "start",
    [
        "init_sentry()",
        "signals.celeryd_init.connect(init_sentry); signals.beat_init.connect(init_sentry)",
    ],
    ids=["at_import", "by_signals"],
)
def test_sentry_gets_each_error_once_with_traces_and_check_ins(start, sink, tmp_path):
    def received(kind: str) -> list[dict]:
        return [json.loads(item.get_bytes()) for item in list(sink.items) if item.type == kind]

    with Project(tmp_path) as project:
        project.env["SINK_DSN"] = f"http://key@127.0.0.1:{sink.server_port}/1"
        project.configure(worker_max_tasks_per_child=1)  # a process must send its events before it ends
        project.append(SENTRY + start)
        # Sentry monitors no interval below a minute.
        project.append(
            "from datetime import UTC, datetime\napp.conf.beat_schedule = {'daily': {'task': 'note', "
            "'args': ['tick'], 'schedule': 86400, 'last_run_at': datetime(2020, 1, 1, tzinfo=UTC)}}"
        )
        with project.worker("--beat"):
            eventually(lambda: len(received("check_in")) >= 2, WAIT_S, "both check-ins")
            task_id, trace_id = project("traced(add.s(1, 'x'))")
            project.wait_state(task_id, "failed")
    (error,) = received("event")
    (raised,) = error["exception"]["values"]
    assert (raised["type"], raised["mechanism"]["type"]) == ("TypeError", "celery")
    assert (error["tags"]["celery_task_id"], error["contexts"]["trace"]["trace_id"]) == (task_id, trace_id)
    assert [
        span["trace_id"]
        for batch in received("span")
        for span in batch["items"]
        if span["name"] == "add" and span["is_segment"]
    ] == [trace_id]
    assert sorted((one["monitor_slug"], one["status"]) for one in received("check_in")) == [
        ("daily", "in_progress"),
        ("daily", "ok"),
    ]
