"""macOS, as tools/likemacos imitates it: the quick tests, tests/portable, and the suite for executors.

So the last runs on both hosts: here each worker process is spawned, and imports the app itself.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys

import pytest
from kit import ROOT

pytestmark = pytest.mark.slow

LIKE = {"PYTHONPATH": str(ROOT / "tools" / "likemacos")}
OF_LINUX = {"test_executor_files.py", "test_executor_link.py", "test_executor_linux.py", "test_executor_guard.py"}
"""They test the host that forks its worker processes."""
EXECUTORS = sorted(
    path
    for name in ("executor_*", "worker_*", "stop_seen", "cli_node")
    for path in (ROOT / "tests" / "integration").rglob(f"test_{name}.py")
    if path.name not in OF_LINUX
)
PARTS = [ROOT / "tests" / "unit", ROOT / "tests" / "portable", *EXECUTORS]


def test_macos_is_imitated():
    asks = "from callboard.runtime.node import host_class; print(host_class().__name__); open('/proc/self/stat')"
    done = subprocess.run(
        [sys.executable, "-c", asks], env=os.environ | LIKE, capture_output=True, text=True, check=False
    )
    assert done.stdout == "SpawnHost\n"
    assert "macOS has none" in done.stderr


@pytest.mark.timeout(1_200)
@pytest.mark.parametrize("part", PARTS, ids=lambda path: path.stem)
def test_suite_passes_on_imitated_macos(part, record_property):
    command = [sys.executable, "-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", part]
    done = subprocess.run(
        command, cwd=ROOT, env=os.environ | LIKE, capture_output=True, text=True, check=False, timeout=1_100
    )
    assert done.returncode == 0, done.stdout[-12_000:] + done.stderr[-2_000:]
    record_property("figures", re.findall(r"\d+ (?:passed|skipped).*", done.stdout)[-1])
