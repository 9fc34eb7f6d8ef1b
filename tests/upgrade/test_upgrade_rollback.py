"""The changelog's way back: what nodes of the last release do with the jobs that today's have held."""

from __future__ import annotations

import importlib
import shutil
import sys
from pathlib import Path

import old_version
import pytest
from side_cluster import DEADLINE_S, NEW, OLD, PROGRAMS, Cluster
from upgradekit import becomes, reports, run_command

import callboard
from callboard.core.registry import registry

pytestmark = pytest.mark.slow


@pytest.fixture
def side_app(monkeypatch):
    """The nodes' app, apart from other tests' jobs of the same names."""
    monkeypatch.setattr(registry, "_jobs", {})
    yield importlib.import_module("side_app")
    del sys.modules["side_app"]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["sqlite", "postgresql", "redis"])
def test_the_last_release_finishes_the_jobs_that_were_held(source_of, empty_url, side_app):
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    Path("typo").touch()
    serial = callboard.Serial("key", on_failure="hold")

    with Cluster(source_of(old_version.LAST)) as cluster, callboard.connect(empty_url) as queue:
        cluster.start_candidate(NEW, "new-leader")
        cluster.start_worker(NEW)
        for name in ("retried", "cancelled", "asleep"):
            queue.push(side_app.saga_with_typo.bind(name), id=name, queue="shared")
        queue.send("retried", "go")
        queue.send("cancelled", "go")
        queue.push(side_app.hold.bind("holder", "never"), id="holder", queue="shared", serial=serial, timeout=0.1)
        queue.push(side_app.hold.bind("next", "typo"), id="next", queue="shared", serial=serial)
        run_command("pause --name echo")
        queue.push(side_app.echo.bind("paused"), id="paused", queue="shared")
        held = {"retried": "failed", "cancelled": "failed", "holder": "failed", "asleep": "delayed"}
        held |= {"next": "waiting", "paused": "delayed"}
        becomes(lambda: {name: queue.job(name).state for name in held}, held)
        becomes(lambda: "holder" in str(run_command("why next")), expected=True)
        cluster.stop(NEW)
        cluster.stop("new-leader")

        cluster.start_candidate(OLD, "old-leader")
        cluster.start_worker(OLD)
        queue.send("asleep", "go")
        assert queue.results(["next", "paused"], DEADLINE_S) == ["-next on old", ["paused on old", None]]
        becomes(lambda: [line for line in reports() if "/" in line], ["asleep/refund on old"])

        Path("typo").unlink()
        queue.failed.retry("retried")
        queue.cancel("cancelled")
        ends = ["asleep/refund on old", "cancelled/refund on old", "retried/ship on old"]
        becomes(lambda: sorted(line for line in reports() if "/" in line), ends)
