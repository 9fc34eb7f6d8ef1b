"""Stored cron entries when the code changes: the deploy check, a node's start, and a test's rollback."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace

import pytest
from clikit import Place
from sqlalchemy import create_engine
from sqlalchemy.orm import Session

import callboard
from callboard import testing
from callboard.core.definitions.ownership import App
from callboard.core.registry import registry
from callboard.core.scheduling.job_cron import entries_of
from callboard.runtime.declarations import store_declarations

APP = """
import callboard

@callboard.job{options}
def {signature}:
    pass
"""
PUT = """
import callboard, shop
queue = callboard.connect("sqlite:///callboard.db")
queue.schedules.put("sync:7", shop.sync.bind("acme"), "@yearly")
queue.schedules.put("flow:7", callboard.chain(shop.sync.bind("acme")), "@yearly")
"""


@callboard.job(name="deploys_report")
def report(customer: str = ""):
    """Never run here."""


@pytest.mark.slow
def test_the_deploy_check_names_entries_that_no_longer_fit(tmp_path):
    place = Place(tmp_path)

    def check(signature, options="", *more):
        (tmp_path / "shop.py").write_text(APP.format(signature=signature, options=options))
        done = place.run("replay", "--all", "--check", "--json", "--app", "shop", *more, PYTHONDONTWRITEBYTECODE="1")
        return done.code, [name for cause in done.json["cron_causes"] for name in cause["entries"]]

    (tmp_path / "shop.py").write_text(APP.format(signature="sync(customer)", options=""))
    subprocess.run([sys.executable, "-B", "-c", PUT], cwd=tmp_path, env=place.env, check=True)
    assert check("sync(customer, full=False)", "(queue='syncs')") == (0, [])
    assert check("renamed(customer)") == (1, ["flow:7", "sync:7"])
    assert check("sync(customer, region)", "", "--accept", "flow:*") == (1, ["sync:7"])
    assert check("sync(customer)", "(unique=callboard.Unique('k', debounce=5))") == (1, ["sync:7"])


def test_the_code_s_entry_replaces_none_that_a_program_has_stored_with_arguments():
    queue = testing.memory_queue()
    with callboard.Scheduler(queue) as scheduler:
        scheduler.add(report.bind("acme"), "@daily")
    spec = replace(registry.spec("deploys_report"), cron=entries_of("deploys_report", "@daily"))
    for _ in range(2):
        store_declarations(queue.store, App("app:shop", [spec]), lambda *_, **__: None)
        assert [entry.arguments for entry in queue.schedules.list()] == [{"customer": "acme"}, {}]


@pytest.mark.ci
def test_a_test_s_queue_undoes_changes_at_a_rollback():
    schedules = testing.memory_queue().schedules
    schedules.put("old", report.bind("acme"), "@daily")
    before, engine = schedules.list(), create_engine("sqlite://")
    with Session(engine) as session:
        schedules.put("new", report.bind("initech"), "@daily", connection=session)
        schedules.pause("old", connection=session)
        schedules.remove("old", connection=session)
        assert [entry.name for entry in schedules.list()] == ["new"]
        session.rollback()
    engine.dispose()
    assert schedules.list() == before
