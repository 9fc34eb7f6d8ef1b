"""`make release-check` and `make ci`, with stand-ins for the targets that they run."""

import os
import re
import runpy
import subprocess
import sys

import pytest
from kit import ROOT
from tiers.extra import SLICES

TOOL = ROOT / "tools" / "release_check.py"
STEPS = list(runpy.run_path(str(TOOL))["STEPS"])
MAKE = """#!/bin/sh
shift 2
echo "ran $*"
[ "$1" != "$INTERRUPTED" ] || { kill -INT $PPID; exit 130; }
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


def release_check(project, *args, **variables):
    """Return the exit code, the steps that ran, and those that are left."""
    env = {"PATH": f"{project}/.venv:{os.environ['PATH']}", "PYTHONPATH": str(ROOT / "tests"), **variables}
    done = subprocess.run(
        [sys.executable, TOOL, *args], cwd=project, env=env, capture_output=True, text=True, check=False
    )
    return done.returncode, re.findall(r"ran (.*)", done.stdout), re.findall(r"Left: make (.*?)(?: \(|\n)", done.stdout)


def test_a_run_resumes_with_what_failed_or_was_interrupted(project):
    left = [STEPS[1], *STEPS[3:]]
    assert release_check(project, FAILS=STEPS[1], INTERRUPTED=STEPS[3]) == (1, STEPS[:4], left)
    assert release_check(project, "--list") == (1, [], left)
    assert release_check(project) == (0, left, [])


def test_passes_of_an_earlier_commit_count_only_on_request(project):
    release_check(project, FAILS="day")
    commit(project)
    assert release_check(project, "--list") == (1, [], STEPS)
    assert release_check(project, "--since", "HEAD~") == (0, ["day"], [])


def test_nothing_runs_on_uncommitted_changes(project):
    (project / "new.py").touch()
    assert release_check(project) == (1, [], STEPS)


def test_each_step_is_a_target():
    assert {step.split()[0] for step in STEPS} <= set(re.findall(r"\n([a-z-]+):", (ROOT / "Makefile").read_text()))


def make_ci(*args):
    env = {"PATH": os.environ["PATH"]}  # without the variables of a make that runs these tests
    return subprocess.run(["make", "ci", *args], cwd=ROOT, env=env, capture_output=True, text=True, check=False)


def test_ci_draws_a_slice_and_prints_the_one_that_it_runs():
    drawn = [set(re.findall(r"test-slice N=(\d+)", make_ci("MAKE=echo").stdout)) for _ in range(12)]
    assert {len(one) for one in drawn} == {1}
    assert 1 < len(set.union(*drawn)) <= SLICES


def test_a_failed_ci_says_how_to_repeat_its_slice():
    done = make_ci("MAKE=false", "N=3", "SINCE=abc")
    assert done.returncode != 0
    assert done.stdout.endswith("make test-slice N=3 SINCE=abc\n")
