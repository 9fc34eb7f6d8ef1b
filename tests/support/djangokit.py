"""Django for tests: the latest in this environment, and 5.2 with the package django-tasks in one of its own."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from typing import TYPE_CHECKING

from kit import ROOT
from servers.packages import cache

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DJANGOS = ("5.2", "6")
SITE = ROOT / "tests/integration/django/django_site"
_INSTALL_S = 300.0
_STOP_S = 60.0


def python_of(django: str) -> str:
    """The interpreter of the environment that has this Django and callboard."""
    return python_with("django") if django == "5.2" else sys.executable


def python_with(lock: str) -> str:
    """The interpreter of an environment that has what callboard needs, and requirements/LOCK.txt."""
    locks = [ROOT / "requirements" / f"{name}.txt" for name in ("base", lock)]
    key = hashlib.sha256(repr(sys.executable).encode() + b"".join(path.read_bytes() for path in locks)).hexdigest()[:12]
    home = cache().parent / lock / key
    home.parent.mkdir(parents=True, exist_ok=True)
    with (home.parent / "lock").open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        if not (home / "whole").exists():
            _install(home, locks)
    return str(home / "bin" / "python")


def _install(home: Path, locks: list[Path]) -> None:
    shutil.rmtree(home, ignore_errors=True)
    python = str(home / "bin" / "python")
    _run(sys.executable, "-m", "venv", str(home))
    pins = [part for lock in locks for part in ("-r", str(lock))]
    _run(
        python,
        "-m",
        "pip",
        "--disable-pip-version-check",
        "--quiet",
        "--no-input",
        "install",
        "--no-deps",
        "--require-hashes",
        *pins,
    )
    (home / "whole").touch()


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, timeout=_INSTALL_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def environment(**more: str) -> dict[str, str]:
    """Without settings of whoever runs the tests; callboard is that of this tree, for every interpreter."""
    own = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("CALLBOARD_", "QUEUE_", "DJANGO_")) or name == "CALLBOARD_TEST_RUN"
    }
    return {**own, "PYTHONPATH": str(ROOT / "build"), **more}


@contextmanager
def running(*command: str, folder: Path, env: dict[str, str], log: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a program until the block ends. Its output goes to this file of the folder."""
    with (folder / log).open("ab") as file:
        process = subprocess.Popen(command, cwd=folder, env=env, stdout=file, stderr=file, start_new_session=True)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(_STOP_S)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            raise
