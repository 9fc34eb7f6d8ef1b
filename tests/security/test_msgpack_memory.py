"""Hostile msgpack is refused within a memory cap, on the locked version and on the lowest that setup.cfg allows."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pinned
import pytest
from djangokit import environment

pytestmark = [pytest.mark.slow, pytest.mark.linux]


@pytest.mark.parametrize("is_lowest", [False, True], ids=["locked", "lowest"])
def test_hostile_frames_neither_exhaust_nor_leak_memory(is_lowest):
    python = pinned.environment("lowest") if is_lowest else sys.executable
    done = subprocess.run(
        [python, str(Path(__file__).with_name("hostile_msgpack.py"))],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert (done.stdout == "1.0.8\n") == is_lowest
