"""Limits and cron entries from code beside 1.3.0: under its leader, with its commands, and through a rollback."""

from __future__ import annotations

import os
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import old_version
import pytest
from clikit import NodeProcess
from kit import eventually, require
from side_cluster import DEADLINE_S

import callboard

APP = """
import callboard

IS_NEW = hasattr(callboard, "Limit")

@callboard.job(limit=callboard.Limit("account:{account}", rate=2, per=3600) if IS_NEW else "account:{account}")
def charge(account: str = "a"):
    pass

@callboard.job(cron="0 4 29 2 *" if IS_NEW else "0 3 29 2 *")
def report():
    pass
"""


@contextmanager
def node(env, *flags):
    with closing(NodeProcess(Path.cwd(), ("--app", "billing", *flags), env, ("-m", "callboard"))) as process:
        process.wait_event("node.ready", DEADLINE_S)
        yield process
        assert process.stop() == 0
        assert [one for one in process.events if one["level"] == "error" or "unreadable" in one["event"]] == []


def run(env, command):
    arguments = [sys.executable, "-m", "callboard", *command.split()]
    return subprocess.run(arguments, env=env, stdout=subprocess.PIPE, text=True, check=True).stdout


@pytest.mark.timeout(600)
@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_declarations_through_an_upgrade_and_a_rollback(empty_url, tmp_path_factory):
    require(files := old_version.from_history("a29fc1f3"), "commit a29fc1f3 is not here")
    old_version.lay_out(source := tmp_path_factory.mktemp("old"), files)
    new = dict(os.environ)
    old = new | {"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": ""}
    Path("billing.py").write_text(APP)
    Path("mail.py").touch()
    queue = callboard.connect(empty_url)

    def hours():
        return [row.cron.split()[1] for row in queue.store.schedules()]

    def wait_completed(jobs):
        states = ["completed"] * jobs + ["waiting"] * (4 - jobs)
        eventually(lambda: sorted(job.state for job in queue.jobs()) == states, DEADLINE_S, f"{jobs} jobs have run")

    with node(old, "--role", "leader") as leader:
        leader.wait_event("dispatcher.term_begun", DEADLINE_S)
        assert hours() == ["3"]
        for _ in range(2):  # before the key has its limit
            run(old, "push charge")
        with node(new, "--role", "worker"):
            assert hours() == ["4"]
            for _ in range(2):
                run(old, "push charge")
            wait_completed(2)
            run(old, "limit --key account:* --rate 3 --per 3600")
            wait_completed(3)
    with node(old):
        assert hours() == ["3"]
        assert "3 in 3600 s" in run(old, "limit")
    with node(new, "--app", "mail") as again:
        assert hours() == ["4"]
        assert again.wait_event("node.limit_overridden")["limit"] == "3 in 3600 s"
    assert "2 in 3600 s (declared by charge)" in run(new, "limit --key account:* --reset")
