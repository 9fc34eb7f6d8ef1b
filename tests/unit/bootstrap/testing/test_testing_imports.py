"""The modules that `callboard.testing` loads."""

import subprocess
import sys

import pytest

PROGRAM = """
import sys, callboard.testing
assert "callboard.testing.simulation" not in sys.modules
from callboard.testing import simulate
assert simulate is sys.modules["callboard.testing.simulation"].simulate
"""


@pytest.mark.ci
def test_simulation_is_imported_on_first_use():
    subprocess.run([sys.executable, "-c", PROGRAM], check=True, timeout=60)
