"""`callboard run`: one job in the foreground."""

from __future__ import annotations

import canaries
import pytest
from clikit import Place

APP = r"""
import os
import callboard

@callboard.on_child_start
def connect():
    print("connected")

@callboard.around_job
def around(job):
    print("around", job.name)
    yield

@callboard.job
def add(a, b=0):
    follow_up.push()
    return {"sum": a + b}

@callboard.job
def follow_up():
    pass

@callboard.job
async def fails():
    raise LookupError("no such order\x1b[31m")

@callboard.job
def tells_its_environment():
    print("in it:", dict(os.environ))
    return os.environ["CALLBOARD_CLUSTER"]

@callboard.job
def waits():
    raise callboard.Snooze(5)

@callboard.job
def sleeps():
    job = callboard.current_job()
    print(job.step("answer", int, "42"))
    job.sleep("nap", 60)
"""


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    (tmp_path / "shop.py").write_text(APP)
    return made


@pytest.mark.ci
def test_a_job_runs_within_its_hooks_and_its_result_is_shown(place):
    done = place.run("run", "add", "--app", "shop", "--arg-json", "a=1", "--arg-json", "b=2")
    assert done.code == 0, done.err
    assert done.out.splitlines() == ["connected", "around add", "{'sum': 3}"]
    assert "add: completed" in done.err
    (pushed,) = place.run("jobs", "--json").json
    assert pushed["name"] == "follow_up"  # what it pushes is real


@pytest.mark.ci
def test_a_failure_shows_where(place):
    done = place.run("run", "fails", "--app", "shop")
    assert done.code == 1
    assert 'raise LookupError("no such order' in done.err
    assert done.err.endswith("LookupError: no such order\\x1b[31m\n"), "it steers no terminal"
    assert done.err.count("File ") == 1, "of our own code nothing is shown"
    assert place.run("run", "waits", "--app", "shop").code == 1


def test_steps_are_done_and_a_sleep_is_the_end(place):
    done = place.run("run", "sleeps", "--app", "shop")
    assert (done.code, done.out.splitlines()[-1]) == (1, "42")
    assert "sleeps ends here: it sleeps 'nap'" in done.err


def test_the_debugger_opens_where_it_raised(place):
    done = place.run("run", "fails", "--app", "shop", "--pdb", stdin="p 6 * 7\nq\n")
    assert "42" in done.out
    assert "-> raise LookupError" in done.out


def test_run_reports_what_it_lacks(place):
    assert "--app MODULE" in place.run("run", "add", CALLBOARD_APP="").err
    assert "did you mean 'fails'" in place.run("run", "fail", "--app", "shop").err
    assert "a" in place.run("run", "add", "--app", "shop").err


def test_run_exposes_the_same_secrets_as_a_node(place):
    """`Place.run` looks for them in what was printed."""
    secrets = {"CALLBOARD_CLUSTER": f"etcd://u:{canaries.made()}@h", "CALLBOARD_CLUSTER_KEY": canaries.made()}
    output = place.ok("run", "tells_its_environment", "--app", "shop", **secrets)
    assert "in it: {" in output
    assert output.endswith("'etcd://u:***@h'\n")
