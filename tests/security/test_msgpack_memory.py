"""Hostile msgpack is refused within a memory cap."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
from djangokit import environment

pytestmark = [pytest.mark.slow, pytest.mark.linux]


def test_hostile_frames_neither_exhaust_nor_leak_memory():
    done = subprocess.run(
        [sys.executable, str(Path(__file__).with_name("hostile_msgpack.py"))],
        env=environment(),
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
