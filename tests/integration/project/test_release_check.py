"""`make release-check`, `make weekly` and `make ci`, with stand-ins for the targets that they run."""

import os
import re
import subprocess
import sys

import pytest
from kit import ROOT
from tiers.rules import SLICES

TOOL = ROOT / "tools" / "release_check.py"
STEPS = ["check", "types-elsewhere", "dist", "site", "test"]
MAKE = """#!/bin/sh
shift 2
echo "ran $*"
[ "$1" != "$INTERRUPTED" ] || { kill -INT $PPID; exit 130; }
[ "$1" != "$EDITS" ] || touch edited.py
[ "$1" != "$FAILS" ]
"""


def commit(folder):
    options = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"]
    subprocess.run(["git", *options, "commit", "-q", "--allow-empty", "-m", "a"], cwd=folder, check=True)


@pytest.fixture
def project(tmp_path):
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    commit(tmp_path)
    (tmp_path / ".venv").mkdir()
    (tmp_path / ".venv/.gitignore").write_text("*")
    (tmp_path / ".venv/make").write_text(MAKE)
    (tmp_path / ".venv/make").chmod(0o700)
    return tmp_path


def output_of(project, *args, **variables):
    env = {"PATH": f"{project}/.venv:{os.environ['PATH']}", "PYTHONPATH": str(ROOT / "tests"), **variables}
    done = subprocess.run(
        [sys.executable, TOOL, *args], cwd=project, env=env, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stdout + done.stderr


def release_check(project, *args, **variables):
    """Return the exit code, the targets that ran, and the steps that are left."""
    code, output = output_of(project, *args, **variables)
    return code, re.findall(r"ran (.*)", output), re.findall(r"Left: (.*?):", output)


@pytest.mark.ci
def test_a_run_resumes_with_what_failed_or_was_interrupted(project):
    left = [STEPS[1], *STEPS[3:]]
    assert release_check(project, *STEPS, FAILS=STEPS[1], INTERRUPTED=STEPS[3]) == (1, STEPS[:4], left)
    assert release_check(project, *STEPS, "--list") == (1, [], left)
    assert release_check(project, *STEPS) == (0, left, [])


@pytest.mark.ci
def test_passes_of_an_earlier_commit_count_only_on_request(project):
    release_check(project, FAILS="cluster")
    commit(project)
    assert release_check(project, *STEPS, "--list") == (1, [], STEPS)
    assert release_check(project, "--since", "HEAD~") == (0, ["cluster"], [])


@pytest.mark.ci
def test_nothing_runs_on_uncommitted_changes(project):
    (project / "new.py").touch()
    assert release_check(project, *STEPS) == (1, [], STEPS)


@pytest.mark.ci
def test_a_step_during_which_files_have_changed_is_not_recorded(project):
    assert release_check(project, *STEPS, EDITS=STEPS[1]) == (1, STEPS[:2], STEPS[1:])


@pytest.mark.ci
def test_a_release_says_at_which_commit_each_weekly_step_last_passed(project):
    assert release_check(project, "--weekly", "day", "apps", FAILS="apps") == (1, ["day", "apps"], ["apps"])
    passed = subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], cwd=project, text=True).strip()
    commit(project)
    _, output = output_of(project, "--list")
    assert re.search(rf"day: last passed at {passed} .*, commits since: 1\n", output)
    assert "apps: no pass is recorded" in output


@pytest.mark.ci
def test_an_unknown_step_is_refused_with_the_names_of_the_others(project):
    code, output = output_of(project, "day")
    assert (code, "no step day; choose from: check " in output) == (2, True)


@pytest.mark.ci
def test_each_step_is_a_target_and_the_workflow_has_each_weekly_one(project):
    release, weekly = (output_of(project, "--list", *args)[1] for args in ((), ("--weekly",)))
    targets = re.findall(r"\n([a-z-]+):", (ROOT / "Makefile").read_text())
    assert {"test", "faults"} <= set(re.findall(r"Left: .*?: make (\S+)", release + weekly)) <= set(targets)
    (matrix,) = re.findall(r"step: \[([^]]*)\]", (ROOT / ".github/workflows/weekly.yml").read_text())
    assert matrix.replace(",", " ").split() == re.findall(r"Left: (.*?):", weekly)


def make_ci(*args):
    env = {"PATH": os.environ["PATH"]}  # without the variables of a make that runs these tests
    return subprocess.run(["make", "ci", *args], cwd=ROOT, env=env, capture_output=True, text=True, check=False)


def test_ci_draws_a_slice_and_prints_the_one_that_it_runs():
    drawn = [set(re.findall(r"(?:N|--slice)=(\d+)", make_ci("MAKE=echo").stdout)) for _ in range(12)]
    assert {len(one) for one in drawn} == {1}
    assert 1 < len(set.union(*drawn)) <= SLICES


def test_a_failed_ci_says_how_to_repeat_its_slice():
    done = make_ci("MAKE=false", "N=3")
    assert done.returncode != 0
    assert done.stdout.endswith("make test TIER='slow or weekly' ARGS=--slice=3\n")
