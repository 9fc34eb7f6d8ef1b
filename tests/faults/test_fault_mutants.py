"""The bugs and faults that these tests plant in their nodes still fit the code."""

import os
import subprocess
import sys


def test_every_mutant_applies(tmp_path):
    env = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "FAULT_FOLDER": str(tmp_path), "FAULT_NODE": "a"}
    done = subprocess.run([sys.executable, "-m", "check_plants"], env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
