"""A sender finds the store in Django's settings, also where Celery does not set Django up."""

from __future__ import annotations

import pytest
from brokerkit import Project

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.linux]

SETTINGS = """
SECRET_KEY = "only for tests"
INSTALLED_APPS = ["callboard.django"]
CALLBOARD = {"STORE": "sqlite:///site.db"}
"""
SEND = "from broker_app import add; print(add.delay(1, 2).id)"


@pytest.fixture
def site(tmp_path):
    with Project(tmp_path, lock="broker-django") as project:
        (tmp_path / "settings.py").write_text(SETTINGS)
        project.env["DJANGO_SETTINGS_MODULE"] = "settings"
        del project.env["CALLBOARD_STORE"]
        yield project


@pytest.mark.parametrize(
    "words",
    [("-c", SEND), ("-m", "celery", "-A", "broker_app", "call", "add", "--args", "[1, 2]")],
    ids=["script", "command"],
)
def test_a_task_goes_to_the_projects_store(site, words):
    done = site.python(*words)
    assert done.returncode == 0, done.stderr
    with callboard.connect(f"sqlite:///{site.folder}/site.db") as queue:
        assert queue.job(done.stdout.strip()).name == "add"
    assert not (site.folder / "callboard.db").exists()


def test_django_is_left_alone_if_a_variable_names_the_store(site):
    site.env["CALLBOARD_STORE"] = "sqlite:///named.db"
    done = site.python("-c", f"{SEND}; from django.apps import apps; assert not apps.loading")
    assert done.returncode == 0, done.stderr
