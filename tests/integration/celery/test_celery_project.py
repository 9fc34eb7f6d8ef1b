"""A node goes by the settings of an app written for Celery; a Django project moves by one changed import."""

from __future__ import annotations

import subprocess
import sys

import pytest
from clikit import Place
from kit import eventually

import callboard
from callboard import testing
from callboard.celery import Celery
from callboard.cli.celery_apps import disagreement, speaks_of_celery, tell_if_overlooked
from callboard.config.sources import Config
from callboard.core.definitions.job_spec import JobSpec
from callboard.core.scheduling.stored_cron import read_schedules

WAIT_S = 60
PROJECT = {
    "site_of_shop/__init__.py": "from .celery import app as celery_app\n",
    "site_of_shop/celery.py": """
import os
from callboard.celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "site_of_shop.settings")
app = Celery("site_of_shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
app.autodiscover_tasks()
""",
    "site_of_shop/settings.py": """
from callboard.celery.schedules import crontab

SECRET_KEY = "of a test"
TIME_ZONE = "Asia/Tokyo"
INSTALLED_APPS = ["orders", *MORE]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3",
                         "OPTIONS": {"transaction_mode": "IMMEDIATE"}}}
CELERY_BROKER_URL = "redis://localhost"
CELERY_TASK_DEFAULT_QUEUE = "shop"
CELERY_WORKER_CONCURRENCY = 1
CELERY_OF_A_PACKAGE = 1
CELERY_BEAT_SCHEDULE = {"nightly": {"task": "orders.tasks.note", "schedule": crontab(0, 3), "args": ["night"]}}
""",
    "orders/__init__.py": "",
    "orders/tasks.py": """
from callboard.celery import shared_task

@shared_task
def note(word):
    with open("notes", "a") as file:
        file.write(word + " ")
    return word
""",
    "program.py": """
import contextlib, django, site_of_shop
django.setup()
from django.db import transaction
from orders.tasks import note

with contextlib.suppress(KeyError), transaction.atomic():
    note.delay_on_commit("undone")
    raise KeyError
with transaction.atomic():
    note.delay_on_commit("committed")
print(note.delay("asked").get(timeout=50))
""",
}
WAITING = """
import os, time
from callboard.celery import Celery

app = Celery("waiting", task_queues={"celery": {}, "media": {}}, worker_concurrency=1)

@app.task
def wait(path):
    while not os.path.exists(path):
        time.sleep(0.01)
"""


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    del made.env["CALLBOARD_QUEUES"]
    made.env.pop("DJANGO_SETTINGS_MODULE", None)
    return made


@pytest.mark.slow
@pytest.mark.parametrize(("more", "file"), [([], "callboard.db"), (["callboard.django"], "db.sqlite3")])
def test_a_django_project_moves_by_its_imports(place, more, file):
    for name, text in PROJECT.items():
        (place.folder / name).parent.mkdir(exist_ok=True)
        (place.folder / name).write_text(text.replace("MORE", repr(more)))
    log_file = place.folder / "notes"
    with place.node(app="site_of_shop.celery") as node, callboard.Client(f"sqlite:///{place.folder / file}") as client:
        done = subprocess.run(
            [sys.executable, "program.py"],
            cwd=place.folder,
            env=place.env,
            capture_output=True,
            text=True,
            timeout=WAIT_S,
            check=False,
        )
        assert done.stdout == "asked\n", done.stderr
        (row,) = read_schedules(client.store)
        assert (row.cron, row.timezone, row.missed) == ("0 3 * * *", "Asia/Tokyo", "once")
        client.run_entry(row.name)
        eventually(lambda: len(log_file.read_text().split()) == 3, WAIT_S, "the entry's task has run")
        client.queue.close()
    assert sorted(log_file.read_text().split()) == ["asked", "committed", "night"]
    assert (place.folder / "callboard.db").exists() == (file == "callboard.db")
    assert "not Celery settings: of_a_package" in str(node.events)


@pytest.mark.slow
def test_a_node_serves_the_declared_queues_and_can_be_inspected(place):
    (place.folder / "waiting.py").write_text(WAITING)
    app = Celery("asking", set_as_current=False)
    queue = callboard.connect(f"sqlite:///{place.folder}/callboard.db")
    inspect = app.control.inspect(timeout=2)
    with testing.as_default(queue):
        assert (app.control.ping(), inspect.active()) == ([], None)
        with place.node("--node-id", "n1", app="waiting"):
            running = app.send_task("waiting.wait", ["go"], queue="media")
            later = app.send_task("waiting.wait", ["go"], countdown=3_600)
            (active,) = eventually(lambda: inspect.active()["n1"], WAIT_S, "the task runs")
            assert (active["id"], active["name"], active["args"]) == (running.id, "waiting.wait", ["go"])
            assert [one["request"]["id"] for one in inspect.scheduled()["n1"]] == [later.id]
            assert [one["name"] for one in inspect.active_queues()["n1"]] == ["celery", "media"]
            assert (inspect.stats()["n1"]["pool"], inspect.reserved()) == ({"max-concurrency": 1}, {"n1": []})
            assert (app.control.ping(), app.control.ping(["n2"])) == ([{"n1": {"ok": "pong"}}], [])
            (place.folder / "go").touch()
    queue.close()


def test_app_whose_settings_cant_be_read_starts_no_node(place):
    (place.folder / "broken.py").write_text(WAITING + "app.conf.task_routes = 'nowhere.router'\n")
    done = place.run("node", "--app", "broken")
    assert (done.code, "task_routes names 'nowhere.router'" in done.err) == (2, True), done
    assert not (place.folder / "callboard.db").exists()


def test_two_stores_are_named(tmp_path):
    ours = "sqlite:////srv/db.sqlite3"
    assert not disagreement(Config({}, {}, tmp_path), ours)
    assert not disagreement(Config({"store": ours}, {}, tmp_path), ours)
    assert "does not run those tasks" in disagreement(Config({"store": "sqlite:////srv/a.db"}, {}, tmp_path), ours)
    (tmp_path / "callboard.toml").write_text('store = "sqlite:////srv/a.db"')
    message = disagreement(Config({}, {}, tmp_path), "postgresql://shop:s3cret@db/shop")
    assert ("works on the project's" in message, "callboard.toml" in message, "s3cret" in message) == (
        True,
        True,
        False,
    )


def test_only_apps_that_mention_celery_are_probed_and_a_missed_one_is_reported(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "above").mkdir()
    (tmp_path / "above" / "__init__.py").write_text("from .celery import app")
    (tmp_path / "plain.py").write_text("import callboard")
    assert [speaks_of_celery([name]) for name in ("above.jobs", "plain", "plain.py", "nowhere", "")] == [
        True,
        False,
        False,
        False,
        False,
    ]
    message = []
    for name in ("plain", "celery.starmap"):
        tell_if_overlooked(Config({}, {}, tmp_path), [JobSpec(name)], message.append)
    assert len(message) == 1
