"""An import of what `callboard.celery` lacks says so by name, with what to do."""

from __future__ import annotations

import re
from importlib import import_module
from unittest import mock

import pytest


@pytest.mark.parametrize(
    ("line", "name", "remedy"),
    [
        ("import callboard.celery.platforms", "platforms", "nodes run the tasks"),
        ("from callboard.celery import events", "events", "callboard events"),
        ("from callboard.celery.bin.base import CeleryCommand", "bin", "callboard node --app"),
        ("from callboard.celery.utils.term import colored", "utils.term", "internal helper of Celery"),
        ("from callboard.celery.contrib import rdb", "contrib.rdb", "callboard replay"),
        ("from callboard.celery.worker.request import Request", "worker.request", "on_failure"),
        ("from callboard.celery.worker import WorkController", "worker.WorkController", "nodes run the tasks"),
        ("from callboard.celery.schedules import ParseThis", "schedules.ParseThis", "callboard celery check"),
        ("from callboard.celery.utils.log import ColorThis", "utils.log.ColorThis", "internal helper of Celery"),
    ],
)
def test_the_import_names_it_and_the_remedy(line, name, remedy):
    with pytest.raises(ImportError, match=rf"^there is no callboard\.celery\.{re.escape(name)}: .*{remedy}"):
        exec(line, {})  # noqa: S102 - the statement itself is what is tested


def test_an_attribute_says_it_too_and_can_be_asked_for():
    package = import_module("callboard.celery")
    with pytest.raises(AttributeError, match=r"no callboard\.celery\.fixups: nodes set"):
        _ = package.fixups
    assert not hasattr(package, "fixups")
    assert not hasattr(package.result, "__path__")
    assert getattr(package.result, "nothing", 7) == 7


def test_existing_names_import_and_patch_as_usual():
    exec("from callboard.celery import *\nfrom callboard.celery import schedules, states", {})  # noqa: S102 - as above
    with mock.patch("callboard.celery.result.AsyncResult.get", return_value=3):
        assert import_module("callboard.celery.result").AsyncResult("1").get() == 3


def test_other_packages_keep_pythons_messages():
    with pytest.raises(ModuleNotFoundError, match=r"^No module named 'callboard\.celeryx'$"):
        import_module("callboard.celeryx")
