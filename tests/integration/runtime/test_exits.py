"""The end of commands and of programs' nodes (callboard.runtime.exits): exit handlers run, and no object is freed."""

import subprocess
import sys

import pytest

PROGRAM = """
import atexit, sys, threading
from callboard.runtime.exits import end_process

class Loaded:
    def __del__(self):
        print("taken apart")

loaded = Loaded()
atexit.register(print, "registered first")
atexit.register(print, "registered last")
threading.Thread(target=lambda: (threading.main_thread().join(), print("thread"))).start()
try:
    {end}(3)
finally:
    print("finally")
"""
SEEN_TO = ["finally", "thread", "registered last", "registered first"]


@pytest.mark.ci
@pytest.mark.parametrize(("end", "last"), [("end_process", []), ("sys.exit", ["taken apart"])])
def test_a_process_ends_as_by_sys_exit_but_for_its_taking_apart(end, last):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM.format(end=end)], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stdout.splitlines(), done.stderr) == (3, SEEN_TO + last, "")
