"""The page that `make faults` writes."""

import os
import subprocess
import sys

import faultreport
import pytest
from faultreport import Outcome, is_whole, page
from kit import ROOT


def test_each_test_has_a_line_with_what_it_saw():
    text = page(
        [
            Outcome("tests/faults/test_fault_kills.py::test_kills[redis]", "passed", 12.4, ["a | b", "c"]),
            Outcome("tests/faults/test_fault_stop.py::test_stop", "failed", 1.0),
        ],
        started_s=0.0,
        took_s=90.0,
    )
    assert "1970-01-01 00:00 UTC, 2 minutes" in text
    assert "1 passed, 1 failed." in text
    assert "| fault kills: kills[redis] | 12 | a \\| b; c |" in text
    assert "| fault stop: stop | 1 | **failed** |" in text


@pytest.mark.parametrize("status", list(pytest.ExitCode))
def test_only_a_run_that_came_to_its_end_is_a_whole_one(status):
    assert is_whole(status) == (status.name in ("OK", "TESTS_FAILED"))


@pytest.mark.slow
def test_a_run_of_several_processes_writes_its_page(tmp_path):
    target = tmp_path / "report.md"
    command = [sys.executable, "-m", "pytest", "-q", "-n", "2", __file__, "-k", "has_a_line"]
    done = subprocess.run(
        command,
        cwd=ROOT,
        env={**os.environ, faultreport.VARIABLE: str(target)},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert "1 passed." in target.read_text()
