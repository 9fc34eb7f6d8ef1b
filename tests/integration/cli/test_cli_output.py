"""Obstructed commands: what was done stays done, and output and exit code say so."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from clijobs import fail_jobs
from clikit import Place

pytestmark = pytest.mark.ci

FULL, CLOSED = ">/dev/full", ">&-"


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def to(place: Place, redirection: str, *args: str, **env: str) -> tuple[int, list[str]]:
    """Run a command by a shell; its exit code, and its lines on standard error but for the app's own."""
    command = ["sh", "-c", f'exec "$@" {redirection}', "sh", sys.executable, "-m", "callboard", *args]
    done = subprocess.run(
        command, cwd=place.folder, env=place.env | env, capture_output=True, text=True, timeout=60, check=False
    )
    return done.returncode, [line for line in done.stderr.splitlines() if not line.startswith("the app prints")]


@pytest.mark.slow
@pytest.mark.parametrize("as_json", [(), ("--json",)])
def test_a_push_whose_id_can_not_be_printed_is_done(place, as_json):
    push = ("push", "boom", "--app", "shop", *as_json, "--id")
    assert to(place, CLOSED, *push, "a") == (0, [])
    code, (output,) = to(place, FULL, *push, "b")
    assert code == 0, "a script that tried again would push another one"
    assert output.startswith('{"id": "b"}' if as_json else "b")
    assert "No space left on device" in output
    assert place.status()["queues"][0]["ready"] == 2
    assert to(place, f"{FULL} 2>&1", "pause", "default") == (0, [])


@pytest.mark.slow
def test_read_command_fails_when_its_output_is_lost(place):
    place.push("boom")
    code, (output,) = to(place, FULL, "status")
    assert code == 1
    assert output == "callboard: error: [Errno 28] No space left on device"
    assert to(place, CLOSED, "status", "--json") == (0, [])


def test_a_debugged_command_keeps_its_exit_code(place):
    for value, shown in (("1", True), ("0", False), ("", False)):
        for args, code in ((("status",), 3), (("push", "x", "--app", "nosuch"), 2)):
            done = place.run(*args, CALLBOARD_DEBUG=value)
            assert done.code == code, done
            assert ("Traceback" in done.err) == shown


def test_a_refused_definition_is_reported_at_the_app_s_line(place, tmp_path):
    (tmp_path / "hourly.py").write_text("import callboard\n@callboard.job(cron='0/90 * * * *')\ndef report(): pass\n")
    done = place.run("push", "report", "--app", "hourly")
    assert done.code == 2
    assert "hourly.py:2 " in done.err


@pytest.mark.parametrize("as_json", [(), ("--json",)])
def test_unknown_id_does_not_stop_the_other_ids(place, as_json):
    fail_jobs(place, 2)
    ids = [place.push("boom", "--in", "3600") for _ in range(2)]
    for command, known, done in ((("cancel",), ids, "cancelled"), (("failed", "retry"), ["f0", "f1"], "ready")):
        output = place.run(*command, known[0], "nosuch", known[1], "neither", *as_json)
        assert output.code == 1
        assert ["nosuch" in line for line in output.err.splitlines()] == [True, False]
        assert all(job_id in output.out for job_id in known)
        assert "nosuch" not in output.out
        assert {place.client.store.job(job_id).state.name.lower() for job_id in known} == {done}


@pytest.mark.slow
def test_unencodable_output_does_not_crash(place):
    place.push("boom", "--in", "3600", "--arg", "text=\N{SNOWMAN}", "--id", "a")
    code, shown = to(place, ">&2", "job", "a", PYTHONIOENCODING="latin-1")
    assert code == 0
    assert r"argument  text = '\u2603'" in shown
    for command in (("job",), ("failed", "show")):
        code, (output,) = to(place, "", *command, os.fsdecode(b"\xff"))
        assert code == 2
        assert "'\\udcff' is not valid UTF-8" in output
