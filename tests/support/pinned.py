"""Packages of a lock of their own, installed once and kept for later runs."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from pathlib import Path

from kit import ROOT
from servers.packages import cache, install_once

_INSTALL_S = 500.0
_QUICK_BUILDS = {"CFLAGS": "-O0", "UWSGI_PROFILE": "pyonly"}
"""uWSGI has no wheels, and its usual build takes minutes on a busy machine."""


def environment(lock: str) -> str:
    """An interpreter that has what requirements/LOCK.txt names."""
    text = (ROOT / "requirements" / f"{lock}.txt").read_bytes()
    key = hashlib.sha256(repr((sys.base_prefix, sys.version)).encode() + text).hexdigest()[:12]
    home = cache().parent / f"pinned-{lock}" / key

    def install() -> None:
        _run(sys.executable, "-m", "venv", "--without-pip", home)
        _install(lock, home / "bin" / "python")

    install_once(home, install)
    return str(home / "bin" / "python")


def packages(lock: str) -> str:
    """Return the folder with that environment's packages, for PYTHONPATH."""
    (folder,) = Path(environment(lock)).parents[1].glob("lib/python*/site-packages")
    return str(folder)


def _install(lock: str, python: Path) -> None:
    """By uv, or where that knows no index (see the Makefile) by pip, which wants the interpreter before its command."""
    what = "--quiet", "--require-hashes", "-r", ROOT / "requirements" / f"{lock}.txt"
    try:
        _run(Path(sys.executable).with_name("uv"), "pip", "install", "--python", python, *what)
    except OSError, AssertionError:
        _run(sys.executable, "-m", "pip", "--python", python, "install", *what)


def _run(*command: object) -> None:
    env = os.environ | _QUICK_BUILDS
    done = subprocess.run(
        list(map(str, command)), env=env, capture_output=True, text=True, timeout=_INSTALL_S, check=False
    )
    assert done.returncode == 0, done.stderr
