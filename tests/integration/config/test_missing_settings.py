"""Programs, commands, nodes, Django and Celery refuse a setting that did not arrive, before they store anything."""

from __future__ import annotations

import os
import subprocess
import sys

import pinned
import pytest
from clikit import Place

pytestmark = pytest.mark.slow

KEY, URL = "k" * 32, "sqlite:///shop.db"
JOBS = "import callboard\n@callboard.job\ndef mail(): pass\n"
CELERY = "import celery\napp = celery.Celery(broker='callboard://')\n@app.task\ndef mail(): pass\n"
SETTINGS = """
import os
INSTALLED_APPS = ["callboard.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.db"}}
"""
USERS = {
    "program": ("-c", "import jobs; jobs.mail.push()"),
    "command": ("-m", "callboard", "push", "mail", "--app", "jobs"),
    "node": ("-m", "callboard", "node", "--app", "jobs", "--burst"),
    "django": ("-c", "import django, jobs; django.setup(); jobs.mail.push()"),
    "django check": ("-m", "django", "check"),
    "celery": ("-c", "import tasks; tasks.mail.delay()"),
    "celery worker": ("-m", "celery", "-A", "tasks", "worker", "-P", "solo"),
}
MISTAKES = {
    "CALLBOARD_STORE arrived empty": {"CALLBOARD_STORE": ""},
    "'CALLBOARD_STORE_URL' (did you mean": {"CALLBOARD_STORE_URL": URL},
    "nothing has expanded": {"CALLBOARD_STORE": "sqlite:///${SHOP}.db"},
    "CALLBOARD_PAYLOAD_KEY arrived empty": {"CALLBOARD_STORE": URL, "CALLBOARD_PAYLOAD_KEY": ""},
    "the payload key is in quotes": {"CALLBOARD_STORE": URL, "CALLBOARD_PAYLOAD_KEY": f'"{KEY}"'},
}
HARMLESS = {
    "CALLBOARD_PORT": "tcp://10.0.0.7:80",
    "CALLBOARD_STORE_SERVICE_HOST": "10.0.0.8",
    "CALLBOARD_WEB_PORT_8080_TCP": "tcp://10.0.0.9:8080",
    "CALLBOARD_THEME": "${DARK}",
    "CALLBOARD_CLUSTER": "",
    "CALLBOARD_LOG_LEVEL": "",
    "CALLBOARD_PAYLOAD_KEY_FILE": "",
    "CALLBOARD_PAYLOAD_KEY": KEY,
}


@pytest.fixture
def python(tmp_path):
    """Run Python in a project, and return its exit code and output."""
    place = Place(tmp_path)
    for name, text in (("jobs", JOBS), ("tasks", CELERY), ("site_settings", SETTINGS)):
        (tmp_path / f"{name}.py").write_text(text)

    def python(*args, settings="", **variables):
        if "django" in " ".join(args):
            (tmp_path / "site_settings.py").write_text(SETTINGS + settings)
            variables["DJANGO_SETTINGS_MODULE"] = "site_settings"
        if "tasks" in " ".join(args):
            variables["PYTHONPATH"] = os.pathsep.join(
                filter(None, [os.getenv("PYTHONPATH"), pinned.packages("broker")])
            )
        env = place.env | {"PYTHONDONTWRITEBYTECODE": "1"} | variables
        done = subprocess.run(
            [sys.executable, *args], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=60, check=False
        )
        return done.returncode, done.stdout + done.stderr

    return python


@pytest.mark.parametrize("user", USERS)
def test_nothing_is_stored_without_the_setting(python, tmp_path, user):
    for message, variables in MISTAKES.items():
        code, said = python(*USERS[user], **variables)
        assert code != 0, said
        assert message in said
        assert KEY not in said
        assert not list(tmp_path.glob("*.db"))


@pytest.mark.parametrize("user", ["node", "celery worker"])
def test_no_node_starts_with_an_empty_cluster_key(python, user):
    code, said = python(*USERS[user], CALLBOARD_STORE=URL, CALLBOARD_CLUSTER_KEY="")
    assert (code != 0, "CALLBOARD_CLUSTER_KEY arrived empty" in said) == (True, True), said


def test_the_variables_of_a_correct_deployment_do_no_harm(python, tmp_path):
    for user in ("node", "program", "command", "django", "django check", "celery"):
        code, said = python(*USERS[user], CALLBOARD_STORE=URL, **HARMLESS)
        assert code == 0, said
    assert [file.name for file in tmp_path.glob("*.db")] == ["shop.db"]


def test_a_program_may_name_its_store_by_a_variable_of_its_own(python, tmp_path):
    own = "os.environ['CALLBOARD_STORE_URL']"
    configured = f"import callboard, os, jobs, tasks; callboard.configure({own}); jobs.mail.push(); tasks.mail.delay()"
    assert python("-c", configured, CALLBOARD_STORE_URL=URL, CALLBOARD_STORE="") == (0, "")
    assert python(*USERS["django"], settings=f"CALLBOARD = {{'STORE': {own}}}", CALLBOARD_STORE_URL=URL) == (0, "")
    assert [file.name for file in tmp_path.glob("*.db")] == ["shop.db"]


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ("CALLBOARD = {'STORE': ''}", "store in CALLBOARD of settings.py is empty"),
        ("CALLBOARD = {'CLUSTER_KEY': ''}", "cluster_key in CALLBOARD of settings.py is empty"),
        (f"CALLBOARD_STORE = {URL!r}", "does not read CALLBOARD_STORE in settings.py"),
        (f"CALLBOARD_PAYLOAD_KEY = {KEY!r}", "does not read CALLBOARD_PAYLOAD_KEY in settings.py"),
    ],
)
def test_djangos_settings_must_have_arrived(python, settings, message):
    code, said = python(*USERS["django"], settings=settings)
    assert (code, message in said) == (1, True), said


def test_djangos_settings_may_repeat_a_variable(python):
    settings = f"""
CALLBOARD_PAYLOAD_KEY = os.environ["CALLBOARD_PAYLOAD_KEY"]
CALLBOARD_STORE = {URL!r}
CALLBOARD = {{"STORE": CALLBOARD_STORE}}
"""
    assert python(*USERS["django"], settings=settings, CALLBOARD_PAYLOAD_KEY=KEY) == (0, "")
