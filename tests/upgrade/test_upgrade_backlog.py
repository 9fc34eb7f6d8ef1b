"""Today's node goes on with the jobs, workflows, limits and cron entries that a release's killed node has left."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from contextlib import closing, suppress
from itertools import accumulate
from pathlib import Path

import old_version
import pytest
from clikit import NodeProcess
from kit import family
from upgradekit import WAIT_S, becomes, reports, run_command

import callboard

pytestmark = pytest.mark.slow

KEYED = [f"keyed-{number}" for number in range(5)]
LATER = [*(f"batch-{number}" for number in range(20)), "tenant"]
LEFT = {"done": "completed", "failed": "failed", "retrying": "delayed", "flow~go": "delayed", "keyed-1": "running"}


def node_of(env, queues):
    flags = ("--app", "backlog_app", "--queue", queues, "--lease-ttl", "10", "--session-ttl", "600")
    return closing(NodeProcess(Path.cwd(), flags, env, ("-m", "callboard")))


def leave_a_backlog(env):
    subprocess.run([sys.executable, "-c", "import backlog_app as app; app.push_all()"], env=env, check=True)
    queue = callboard.connect()
    with node_of(env, "default:4") as node:
        becomes(lambda: {job_id: getattr(queue.job(job_id), "state", None) for job_id in LEFT}, LEFT)
        becomes(lambda: len(reports()), 7)
        for pid in family(node.process.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.timeout(400)
@pytest.mark.parametrize("commit", old_version.SINCE_1_0)
def test_the_backlog_of_a_killed_node_is_finished(commit, source_of, empty_url):
    for program in ("side_app.py", "backlog_app.py"):
        shutil.copy(old_version.HERE / program, ".")
    env = os.environ | {"OLD_SOURCE": f"{source_of(commit)}{os.sep}"}
    leave_a_backlog(env | {"PYTHONPATH": str(source_of(commit)), "PYTHONDONTWRITEBYTECODE": ""})
    queue, before = callboard.connect(empty_url), len(reports())
    assert queue.result("done", 0) == ["done on old", None]
    assert "declined" in queue.job("failed").error
    assert "leap" in str(run_command("schedule list"))

    with node_of(env, "default=1,later=1:4") as node:
        becomes(lambda: sorted(reports()[before:]), ["+keyed-0 on new", "+keyed-1 on new"])  # `later` is paused
        Path("open").touch()
        run_command("resume later")
        queue.failed.retry("failed")
        for job_id in ("retrying", "delayed"):
            queue.reschedule(job_id, 0)
        assert queue.send("flow", "go", "sent")
        first = [["flow-0 on old", None], ["flow-1 on old", None]]
        results = {
            **{name: f"-{name} on new" for name in KEYED},
            **{name: [f"{name} on new", None] for name in (*LATER, "delayed")},
            "failed": None,
            "retrying": 2,
            "typed": True,
            "flow": ["flow-last on new", [first, "sent"]],
        }
        assert {job_id: queue.result(job_id, WAIT_S) for job_id in results} == results
        assert node.stop() == 0

    runs = reports()[before:]
    holders = [sign + name for name in KEYED for sign in "+-"]
    assert sorted(runs) == sorted(
        f"{name} on new" for name in (*holders, *LATER, "delayed", "failed", "retrying", "flow-last")
    )
    assert max(accumulate(1 if line[0] == "+" else -1 for line in runs if line[0] in "+-")) == 2
    assert [one for one in node.events if "unreadable" in one["event"] or one["level"] in {"error", "critical"}] == []
