"""What the rules of a replay mean for jobs that the last release has left asleep, and for its workers."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import old_version
import pytest
from clikit import NodeProcess
from upgradekit import WAIT_S, becomes, reports, run_command

import callboard

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(400),
    pytest.mark.parametrize("kind", ["sqlite", "postgresql", "redis"]),
]


@pytest.fixture
def envs(source_of, empty_url):  # noqa: ARG001 - the environment names the store
    """The environments of the last release and of today's code."""
    source = source_of(old_version.LAST)
    for program in ("side_app.py", "replay_app.py"):
        shutil.copy(old_version.HERE / program, ".")
    new = os.environ | {"OLD_SOURCE": f"{source}{os.sep}"}
    return new | {"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": ""}, new


@contextmanager
def running_node(env):
    flags = ("--app", "replay_app", "--queue", "default:2", "--lease-ttl", "600", "--session-ttl", "600")
    with closing(NodeProcess(Path.cwd(), flags, env, ("-m", "callboard"))) as node:
        node.wait_event("dispatcher.term_begun", WAIT_S)
        yield
        assert node.stop() == 0


def python(env, *arguments):
    return subprocess.run(
        [sys.executable, *arguments], env=env, capture_output=True, text=True, timeout=WAIT_S, check=False
    )


def wait_for_sleep(event, *job_ids):
    becomes(lambda: [one for one in job_ids if f"the event {event}" not in str(run_command(f"why {one}"))], [])


def test_the_check_names_the_sleeping_jobs_that_need_something_and_the_others_finish(envs):
    old, new = envs
    Path("unpaid").write_text("7")
    assert python(old, "-c", "import replay_app; replay_app.push_all()").returncode == 0
    queue = callboard.connect()
    with running_node(old):
        wait_for_sleep("go", "checkout", "pay_all", "direct", "refunds~refund")
        becomes(lambda: "checkout mail on old" in reports(), expected=True)
    Path("unpaid").write_text("8")

    checked = python(new, "-m", "callboard", "replay", "--all", "--check", "--app", "replay_app", "--json")
    causes = {
        (job_id, one["verdict"]): one["message"]
        for one in json.loads(checked.stdout)["causes"]
        for job_id in one["ids"]
    }
    assert (checked.returncode, sorted(causes)) == (
        1,
        [
            ("checkout", "warns"),
            ("direct", "fails"),
            ("pay_all", "warns"),
            ("refunds~approved", "hangs"),
            ("refunds~second_refund", "warns"),
        ],
    )
    assert "change_not_replayed: step 'discount'" in causes["checkout", "warns"]
    assert "`callboard send ID approved`" in causes["refunds~second_refund", "warns"]

    with running_node(new):
        for job_id in ("refunds~second_refund", "refunds~approved"):
            assert queue.send(job_id, "approved")
        for job_id in ("checkout", "pay_all", "direct", "refunds~refund"):
            assert queue.send(job_id, "go")
        wait_for_sleep("again", "checkout")
        queue.send("checkout", "again")
        assert [queue.result(job_id, WAIT_S) for job_id in ("checkout", "pay_all")] == [500, None]
        queue.result("refunds", WAIT_S)
        with pytest.raises(callboard.JobFailed, match="called outside a step"):
            queue.result("direct", WAIT_S)
        becomes(lambda: [job.state for job in queue.jobs(name="mail")], ["completed"] * 2)  # once more, and not twice
    assert [line for line in reports() if "mail" not in line and "invoice" not in line] == ["direct charge on old"]


def test_a_worker_of_the_last_release_replays_what_todays_has_stored(envs):
    old, new = envs
    assert python(new, "-c", "from replay_app import *; checkout.using(id='new').push('new')").returncode == 0
    queue = callboard.connect()
    with running_node(new):
        wait_for_sleep("go", "new")
    with running_node(old):
        queue.send("new", "go")
        wait_for_sleep("again", "new")
    with running_node(new):
        queue.send("new", "again")
        assert queue.result("new", WAIT_S) == 450
    assert len(queue.jobs(name="mail")) == 2  # the old worker has repeated it
    assert [warning.code for warning in queue.job("new").warnings if warning.code != "push_outside_step"] == []
