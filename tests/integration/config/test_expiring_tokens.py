"""Passwords from a function or from Django's backend, while tokens expire and the server drops its connections."""

from __future__ import annotations

import subprocess
import sys
from contextlib import closing

import canaries
import pinned
import pytest
from clikit import Place
from hostedkit import KINDS, hosted
from kit import eventually
from servers.process import HOST

import callboard

pytestmark = pytest.mark.slow
WAIT_S = 60.0
TTLS = "--lease-ttl", "5", "--session-ttl", "30"
TOKENS = """
from pathlib import Path
import callboard

def token():
    return Path("token").read_text()
"""
APP = """
import os, time, callboard

@callboard.job(name="token_work")
def work(name, until="."):
    with open("runs", "a") as file:
        print(name, file=file)
    while not os.path.exists(until):
        time.sleep(0.05)
    return callboard.current_job().step("name", str, name)
"""
BACKEND = """
from pathlib import Path
import pymysql

pymysql.version_info = (2, 2, 1, "final", 0)
pymysql.install_as_MySQLdb()
from django.db.backends.{vendor} import base

class DatabaseWrapper(base.DatabaseWrapper):
    def get_connection_params(self):
        return super().get_connection_params() | dict(password=Path("token").read_text())
"""
PARENT = """
@callboard.job(name="token_parent", max_attempts=1)
def parent():
    from django.db import transaction
    with transaction.atomic():
        return work.push("child")
"""
CELERY = """
import os, django
from celery import Celery

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
django.setup()
app = Celery("shop", broker="callboard://")
"""
WORKER = """
import signal, sys, django, callboard

signal.signal(signal.SIGTERM, lambda *_: sys.exit())
django.setup()
import tokenjobs
config = callboard.WorkerConfig(concurrency=1, app=["callboard.django.node", "tokenjobs"])
with callboard.Worker(callboard.connect(), config):
    signal.pause()
"""


@callboard.job(name="token_work")
def work(name, until="."):
    """Nodes have their own."""


@callboard.job(name="token_parent", max_attempts=1)
def parent():
    """Likewise."""


def place_for(server, folder):
    (folder / "token").write_text(server.password)
    (folder / "tokens.py").write_text(TOKENS)
    (folder / "tokenjobs.py").write_text(APP)
    place = Place(folder)
    place.env |= {"CALLBOARD_STORE": server.address(), "CALLBOARD_PASSWORD_FUNCTION": "tokens:token"}
    return place


@pytest.mark.parametrize("limit", [20, 100])
@pytest.mark.parametrize("kind", KINDS)
def test_a_node_goes_on_through_three_expired_tokens_and_repeats_no_job(kind, limit, tmp_path):
    with hosted(kind, limit) as server:
        place = place_for(server, tmp_path)
        names = ["long"]
        with place.node(*TTLS, "--queue", "default:3", app="tokenjobs") as node:
            with closing(callboard.connect(server.url)) as queue:
                queue.push(work.bind("long", "end"), id="long")
            eventually((tmp_path / "runs").exists, WAIT_S, "a job runs throughout")
            for turn in range(3):
                names += [f"{turn}-{number}" for number in range(10)]
                with closing(callboard.connect(server.url)) as queue:
                    for name in names[-10:]:
                        queue.push(work.bind(name), id=name)
                server.expire(tmp_path / "token")
                names.append(name := f"after-{turn}")
                with closing(callboard.connect(server.url)) as queue:
                    assert queue.result(queue.push(work.bind(name), id=name), timeout=WAIT_S) == name
            (tmp_path / "end").touch()
            with closing(callboard.connect(server.url)) as queue:
                assert [queue.result(name, timeout=WAIT_S) for name in names] == names
            assert node.stop() == 0
        assert sorted((tmp_path / "runs").read_text().split()) == sorted(names)
        canaries.none_in(str(node.events), "the node's events")


@pytest.mark.parametrize("kind", KINDS)
def test_commands_use_the_function_and_a_node_outlasts_its_failure(kind, tmp_path):
    with hosted(kind) as server:
        place = place_for(server, tmp_path)
        place.ok("migrate")
        place.ok("doctor")
        place.ok("copy", f"sqlite:///{tmp_path}/copy.db")
        with place.node(*TTLS, "--queue", "default:1", app="tokenjobs") as node:
            (tmp_path / "token").unlink()
            server.expire(tmp_path / "withheld")
            message = "the password function tokens:token raised FileNotFoundError"
            done = place.run("status")
            assert (done.code, message in done.err) == (3, True), done
            eventually(lambda: message in str(node.events), WAIT_S, "the node logs it")
            (tmp_path / "withheld").rename(tmp_path / "token")
            with closing(callboard.connect(server.url)) as queue:
                assert queue.result(queue.push(work.bind("a")), timeout=WAIT_S) == "a"
            assert "Traceback" not in str(node.events)
        (tmp_path / "tokens.py").write_text(f"{TOKENS}\nqueue = callboard.connect()")
        place.ok("status")


@pytest.mark.parametrize(
    ("kind", "start"),
    [("postgresql", "manage"), ("mariadb", "manage"), ("postgresql", "celery"), ("postgresql", "worker")],
)
def test_djangos_token_backends_need_no_setting(kind, start, tmp_path):
    """The parent's process connects by itself, and has inherited a token that has expired by then."""
    with hosted(kind) as server:
        database = {"ENGINE": "iam", "HOST": HOST, "PORT": server.server.port, "USER": "shop", "NAME": server.database}
        (tmp_path / "iam").mkdir()
        for name, text in {
            "token": server.password,
            "iam/base.py": BACKEND.format(vendor="mysql" if kind == "mariadb" else kind),
            "settings.py": f"INSTALLED_APPS = ['callboard.django']\nDATABASES = dict(default={database})",
            "tokenjobs.py": APP + PARENT,
            "celeryapp.py": CELERY,
        }.items():
            (tmp_path / name).write_text(text)
        command = {
            "manage": ["-m", "django", "callboard", "node", "--app", "tokenjobs", "--queue", "default:1"],
            "celery": [
                "-m",
                "callboard",
                "node",
                "--celery",
                "celeryapp",
                "--app",
                "tokenjobs",
                "--queue",
                "default:1",
            ],
            "worker": ["-c", WORKER],
        }[start]
        env = Place(tmp_path).env | (
            {"PYTHONPATH": pinned.packages("broker")} if start == "celery" else {"DJANGO_SETTINGS_MODULE": "settings"}
        )
        with subprocess.Popen([sys.executable, *command], cwd=tmp_path, env=env) as node:
            try:
                with closing(callboard.connect(server.url)) as queue:
                    assert queue.result(queue.push(work.bind("a")), timeout=WAIT_S) == "a"
                server.expire(tmp_path / "token")
                with closing(callboard.connect(server.url)) as queue:
                    child = queue.result(queue.push(parent.bind()), timeout=WAIT_S)
                    assert queue.result(child, timeout=WAIT_S) == "child"
            finally:
                node.terminate()
