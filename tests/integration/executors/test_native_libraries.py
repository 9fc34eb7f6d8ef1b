"""A function with a real native library gives the same result in a script and in a job, also after a timeout."""

import json
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import nativekit
import pytest
from clikit import Place
from executor_kit import alive, pids

import callboard

pytestmark = [pytest.mark.slow, pytest.mark.linux, pytest.mark.timeout(900)]
PROGRAMS = {"ffmpeg": "ffmpeg", "playwright": "chromium"}


@pytest.fixture
def place(tmp_path):
    made = Place(tmp_path)
    with tempfile.TemporaryDirectory(dir="/tmp") as short:  # a killed Chromium leaves files, and needs short paths
        made.env |= nativekit.variables() | {"TMPDIR": short}
        yield made


def run_script(place, name):
    shutil.copy(Path(__file__).with_name(name), place.folder / "shop.py")
    done = subprocess.run(
        [sys.executable, "shop.py"],
        cwd=place.folder,
        env=place.env,
        capture_output=True,
        text=True,
        timeout=600,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-3000:]


@pytest.mark.parametrize("library", ["numpy", "pandas", "duckdb", "onnxruntime", "grpc", "ffmpeg", "playwright"])
def test_job_agrees_with_the_script_before_and_after_timeouts(place, library):
    if library in PROGRAMS and not shutil.which(PROGRAMS[library]):
        pytest.skip(f"needs the program {PROGRAMS[library]}")
    place.env["LIBRARY"] = library
    run_script(place, "native_app.py")
    right = json.loads((place.folder / "script.json").read_text())
    assert right

    def run(*arguments):
        try:
            return queue.result(place.push(*arguments), timeout=300)
        finally:
            assert not any(map(alive, pids(place.folder / "program.pid")))

    with (
        callboard.connect(f"sqlite:///{place.folder}/callboard.db") as queue,
        place.node("--queue", "default:1", "--session-ttl", "60", program=nativekit.PROGRAM),
    ):
        assert run("plain") == right
        with pytest.raises(callboard.JobFailed, match="Timeout: the job ran longer"):
            run("plain", "--arg=hangs=true", "--timeout=2")
        assert run("plain") == right
        assert run("durable", "--id=durable") == right
        assert "Timeout: the step ran longer" in place.ok("job", "durable")
        assert run("plain") == right


def test_arrays_frames_and_scalars_arrive(place):
    run_script(place, "native_values.py")
