"""The wait of `callboard web` and `callboard api` for the signal that stops them."""

from __future__ import annotations

import subprocess
import sys

SIGNAL_TO_A_THREAD = """
import signal, threading
from callboard.cli.options import stop_event

with stop_event("SIGTERM") as done:
    assert not done.is_set()
    threading.Timer(0.2, lambda: signal.pthread_kill(threading.get_ident(), signal.SIGTERM)).start()
    done.wait()
    assert done.is_set()
"""


def test_a_signal_that_another_thread_receives_ends_the_wait():
    assert subprocess.run([sys.executable, "-c", SIGNAL_TO_A_THREAD], timeout=20, check=False).returncode == 0
