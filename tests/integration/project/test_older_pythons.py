"""Jobs run on Pythons whose `os` lacks what the kernel has, as conda-forge's and older ones of uv's do."""

from __future__ import annotations

import site
import subprocess
import sys

import pytest
from clikit import Place
from kit import ROOT, require
from servers.condaforge import conda
from servers.packages import Missing
from suites import path_of

pytestmark = pytest.mark.slow

PROGRAM = """
import os
import callboard

@callboard.job
def greet(name):
    return f"hello, {name}"

if __name__ == "__main__":
    assert not hasattr(os, "pidfd_open")
    queue = callboard.connect("sqlite:///jobs.db")
    with callboard.Worker(queue, callboard.WorkerConfig(concurrency=1, executor="EXECUTOR")):
        print(queue.result(queue.push(greet.bind("Ada")), 30))
"""
LACKS = """
import os, signal
for module, name in ((os, "pidfd_open"), (os, "memfd_create"), (signal, "pidfd_send_signal")):
    if hasattr(module, name):
        delattr(module, name)
"""
SUITES = ("executor_host", "executor_guard", "executor_death", "executor_ends", "worker_main", "worker_callbacks")
"""Those in which processes start, end, and are seen to end: a minute of CPU time."""


@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_a_worker_runs_jobs_without_the_names(executor, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(LACKS)
    (tmp_path / "run.py").write_text(PROGRAM.replace("EXECUTOR", executor))
    env = Place(tmp_path).env | {"PYTHONPATH": str(tmp_path)}
    done = subprocess.run(
        [sys.executable, "run.py"], cwd=tmp_path, env=env, capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout) == (0, "hello, Ada\n"), done.stderr


@pytest.fixture
def condas(tmp_path):
    """A Python of conda-forge's, of this one's version, so that it can use the packages that this one has."""
    version = f"{sys.version_info.major}.{sys.version_info.minor}"
    try:
        base = conda("python", version, f"python{version}")[f"python{version}"]
    except Missing as error:
        require(None, str(error))
    folder = tmp_path / "venv"
    subprocess.run([base, "-m", "venv", "--without-pip", folder], check=True, timeout=60)
    seen = "".join(f"import site; site.addsitedir({path!r})\n" for path in site.getsitepackages())
    (folder / "lib" / f"python{version}" / "site-packages" / "seen.pth").write_text(seen)
    return str(folder / "bin" / "python")


@pytest.mark.timeout(600)
def test_the_tests_of_executors_and_workers_pass_on_conda_forge_s_python(condas):
    files = [path_of(f"test_{name}") for name in SUITES]
    command = [condas, "-m", "pytest", "-q", "-n", "3", "--dist", "loadfile", "-p", "no:cacheprovider", *files]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False, timeout=560)
    assert done.returncode == 0, done.stdout[-8_000:] + done.stderr[-2_000:]
    assert " passed" in done.stdout
