"""The findings of `callboard celery check`, which only reads the code."""

from __future__ import annotations

import pytest

from callboard.celery.check.findings import with_problems
from callboard.celery.check.project import check_path

APP = "from celery import Celery\napp = Celery('proj')\n"


@pytest.fixture
def findings(tmp_path):
    """Of these files: the tasks' names, and what is said of the code."""

    def scan(files):
        for name, text in files.items():
            path = tmp_path / f"{name}.py"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        tasks, found, unread = check_path(tmp_path)
        assert not unread
        return [task.name for task in tasks], [(one.treatment, one.what) for one in found if one.treatment != "works"]

    return scan


def test_tasks_are_found_by_what_makes_them(findings):
    tasks, _ = findings(
        {
            "proj/celery": APP,
            "proj/__init__": "from .celery import app as celery_app\n",
            "proj/tasks": "from proj import celery_app\nfrom celery import shared_task, current_app as now\n"
            "@celery_app.task\ndef one(): ...\n@shared_task(bind=True)\nasync def two(self): ...\n"
            "@now.task(name='x')\ndef three(): ...\n@other.task\ndef no(): ...\n",
            "flask_app": "import celery\ndef make(app):\n    made = celery.Celery()\n    return made\n"
            "celery_app = make(1)\n@celery_app.task()\ndef four(): ...\n",
        }
    )
    assert sorted(tasks) == ["four", "one", "three", "two"]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("from celery.utils.log import get_task_logger", []),
        ("from celery.bin import worker", [("refused", "celery.bin.worker")]),
        ("from celery.signals import task_sent, task_prerun", [("differs", "celery.signals.task_sent")]),
        ("from celery import signals\nsignals.task_sent.connect(f)", [("differs", "celery.signals.task_sent")]),
        ("from celery.signals import task_prerun\ntask_prerun.connect(f)", []),
        ("from celery.schedules import solar", [("refused", "celery.schedules.solar")]),
        ("app.control.purge()", [("refused", "app.control.purge")]),
        ("app.control.revoke('1', terminate=True)", []),
        ("app.connection()", [("refused", "app.connection")]),
        ("app.tasks['x'].delay()", []),
        ("app.conf.task_serializer = 'pickle'", [("refused", "task_serializer")]),
        ("app.conf['CELERY_TASK_SERIALIZER'] = 'json'", []),
        ("app.conf.update({'task_time_limit': 5, 'broker_url': ENV}, timezone='UTC')", [("moot", "broker_url")]),
        ("app.conf.update(broker_transport_options={'visibility_timeout': LONG})", []),
        (
            "app.conf.update(broker_transport_options={'priority_steps': STEPS})",
            [("refused", "broker_transport_options")],
        ),
        ("CELERY_BEAT_SCHEDULER = 'mine.schedulers:Scheduler'", [("refused", "CELERY_BEAT_SCHEDULER")]),
        ("CELERY_EMAIL_BACKEND = 'x'", []),
        ("task_serializer = 'pickle'", []),
        ("@app.task(acks_late=True, max_retries=2, backend=None)\ndef f(): ...", [("moot", "@task(acks_late=...)")]),
        ("@app.task(acks_late=False)\ndef f(): ...", [("differs", "@task(acks_late=...)")]),
        ("app.conf.task_acks_late = False", [("differs", "task_acks_late")]),
        ("f.apply_async(priority=0)", [("differs", "apply_async(priority=...)")]),
        ("@app.task(serializer='pickle')\ndef f(): ...", [("refused", "@task(serializer=...)")]),
        (
            "@app.task(bind=True)\ndef f(self):\n    self.backend.get(x)\n    self.retry(queue='q')",
            [("refused", "self.backend"), ("differs", "retry(queue=...)")],
        ),
        ("f.apply_async(countdown=3, exchange='x')", [("refused", "apply_async(exchange=...)")]),
    ],
)
def test_a_line_is_treated_as_its_run_would_be(findings, line, expected):
    assert findings({"proj": f"{APP}{line}\n"})[1] == expected


def test_settings_are_found_where_the_app_reads_them(findings):
    _, found = findings(
        {
            "proj": f"{APP}app.config_from_object('django.conf:settings', namespace='JOBS')\n"
            "app.config_from_object('mine')\n",
            "settings": "class Base:\n    JOBS_TASK_SERIALIZER = 'pickle'\n",
            "mine": "result_serializer = 'pickle'\n",
        }
    )
    assert found == [("refused", "result_serializer"), ("refused", "JOBS_TASK_SERIALIZER")]


def test_task_with_an_unsupported_option_is_reported(tmp_path):
    (tmp_path / "proj.py").write_text(
        f"{APP}@app.task(bind=True)\ndef bad(self):\n    self.backend.get(1)\n\n@app.task\ndef good(): ...\n"
    )
    (tmp_path / "old.py").write_text("import celery\nprint 'Python 2'\n")
    tasks, found, unread = check_path(tmp_path)
    assert [task.name for task in with_problems(tasks, found)] == ["bad"]
    assert [path.rpartition("/")[2] for path in unread] == ["old.py"]
