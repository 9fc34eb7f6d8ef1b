"""`make mutate`, on a project of a few lines."""

import os
import subprocess
import sys

import pinned
import pytest
from kit import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]

BEFORE = "def old(number):\n    return number < number\n"
ADDED = """
def is_positive(number, zero):
    return number > zero

def is_small(number, most):
    return number < most

def unused(number):
    return number < number
"""
TESTS = """
import subprocess, sys
from callboard.core.numbers import is_small

def test_in_a_process_that_is_killed():
    code = "import os, callboard.core.numbers as n; print(n.is_positive(0, 0), flush=True); os.kill(os.getpid(), 9)"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True).stdout == b"False\\n"

def test_far_from_the_bound():
    assert is_small(1, 9)

def test_that_always_fails():
    assert is_small(9, 1)
"""


def git(project, *arguments):
    options = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"]
    return subprocess.check_output(["git", *options, *arguments], cwd=project, text=True)


@pytest.fixture
def project(tmp_path):
    files = {
        ".gitignore": "__pycache__",
        "bootstrap/__init__.py": "",
        "core/numbers.py": BEFORE,
        "tests/conftest.py": "def pytest_itemcollected(item): item.add_marker('commit')",
        "tests/test_numbers.py": TESTS,
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    for command in ("init -q", "add .", "commit -qm a"):
        git(tmp_path, *command.split())
    return tmp_path


def mutate(project, *arguments):
    command = [sys.executable, ROOT / "tools/mutation/mutate.py", *arguments]
    env = os.environ | {"PYTHONPATH": pinned.packages("mutation")}
    return subprocess.run(command, cwd=project, env=env, capture_output=True, text=True, check=False)


def test_survivors_in_changed_lines_are_listed_and_the_tree_is_only_read(project):
    (project / "core/numbers.py").write_text(BEFORE + ADDED)
    (project / "core/files.py").write_text("def remove(path):\n    path.unlink(missing_ok=True)\n")
    before = git(project, "status", "--porcelain"), (project / "core/numbers.py").stat().st_mtime_ns
    done = mutate(project, "--since", "HEAD", "--seed", "1")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "is no test's: core/files.py\n" in done.stdout
    assert "caught by tests/test_numbers.py::test_in_a_process_that_is_killed" in done.stdout
    assert done.stdout.splitlines()[-5:] == [
        "1 of 3 bugs were caught (--seed 1).",
        "core/numbers.py:8 is_small: number < most -> number <= most",
        "    survived 1 of the 1 cases that reach it",
        "core/numbers.py:11 unused: number < number -> number <= number",
        "    survived: no test reaches it",
    ]
    assert (git(project, "status", "--porcelain"), (project / "core/numbers.py").stat().st_mtime_ns) == before


@pytest.mark.parametrize(
    ("arguments", "said"),
    [((), "SINCE=main"), (("--since", "nope"), "no such commit"), (("--files", "("), "no regular expression")],
)
def test_a_wrong_call_says_what_is_wrong(project, arguments, said):
    done = mutate(project, *arguments)
    assert (done.returncode, said in done.stderr) == (2, True)
