"""One job imports a module while another one ends: the half of it that is there is not looked into."""

from __future__ import annotations

import subprocess
import sys

import pytest

PROGRAM = """
import sys, threading
from importlib.machinery import SourceFileLoader
from callboard.backends.interpreter import job_threads, patches, process_state
from callboard.backends.durable import run_state
from callboard.backends.interpreter.process_state import ProcessState

name = sys.argv[1]
assert name not in sys.modules
begun, looked, load = threading.Event(), threading.Event(), SourceFileLoader.exec_module

def patched():
    return {owner.__module__ for owner, _ in patches._installed if isinstance(owner, type)}

def slowly(loader, module):
    if module.__name__ == name:
        begun.set()
        looked.wait()
    load(loader, module)

SourceFileLoader.exec_module = slowly
around = ProcessState()
around.settle()
importing = threading.Thread(target=__import__, args=(name,), daemon=True)
importing.start()
begun.wait()
assert not process_state.forget_running() and not process_state.in_loop()
process_state.forget_closed()
around.after_job()
job_threads._follow_pools()
assert name not in around._watched | patched()
looked.set()
importing.join()
around.after_job()
job_threads._follow_pools()
name = name.removesuffix(".events")
assert name in around._watched | patched(), "it is seen to once it is whole"
"""


@pytest.mark.ci
@pytest.mark.whole_matrix
@pytest.mark.parametrize("module", ["asyncio", "asyncio.events", "concurrent.futures.thread"])
def test_the_end_of_a_job_leaves_alone_what_another_thread_still_imports(module):
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, module], capture_output=True, text=True, timeout=60, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
