"""The file in which jobs record what they do, and the gates at which they wait. A gate is open once its file exists.

As a program, it is the one that jobs run: `python behaviour_ledger.py ROW GATE`.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from contextlib import contextmanager
from pathlib import Path

LEDGER = "ledger.txt"
FIRST_RUN, LATER_RUNS, FIRST_CRASH, LATER_CRASHES = GATES = ("first-run", "later-runs", "first-crash", "later-crashes")
PAUSED = "paused"
"""A file that exists while the queues are paused."""
WAITING = "waiting"
POLL_S = 0.1


def record(row, event):
    with Path(LEDGER).open("a") as file:
        file.write(f"{row}\t{os.getpid()}\t{event}\n")


def read(folder=Path()):
    """Return each line as its row, process id and event."""
    return [line.split("\t") for line in (folder / LEDGER).read_text().split("\n")[:-1]]


@contextmanager
def running(row, details="", gates=(FIRST_RUN, LATER_RUNS)):
    """Record a run's start and end, and give the gate at which it is to wait."""
    is_first = not any(name == row and event.startswith("start") for name, _, event in read())
    record(row, " ".join(filter(None, ["start", details, "while paused" if Path(PAUSED).exists() else ""])))
    yield gates[0] if is_first else gates[1]
    record(row, "end")


@contextmanager
def recording_stop(row):
    try:
        yield
    except BaseException as error:
        record(row, f"stopped by {type(error).__name__}")
        raise


def wait(row, gate):
    record(row, WAITING)
    while not Path(gate).exists():
        time.sleep(POLL_S)
    return "done"


def program(row, gate):
    return [sys.executable, "-I", "-S", __file__, row, gate]


def crash(row, details=""):
    """Kill this process, as the kernel does when memory runs out."""
    with running(row, details, (FIRST_CRASH, LATER_CRASHES)) as gate:
        wait(row, gate)
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    wait(*sys.argv[1:])
