"""Builds that end only when they are replaced or released, for the fault test of `Unique(replace=True)`."""

import os
import signal
import sys
from pathlib import Path

import callboard
from callboard.core.scheduling import replace

KEY = callboard.Unique("build:main", replace=True)


@callboard.job(name="replace.endless", unique=KEY, max_attempts=100, retry_after=0.05)
def build(number: int) -> int:
    """Sleep or run, by turns, until the test's file exists."""
    job = callboard.current_job()
    job.publish("number", number)
    job.step("checkout", int)
    if number % 2:
        job.receive("release")
    while not (Path(os.environ["FAULT_FOLDER"]) / "release").exists():
        job.wait_stopping(0.05)
    return number


if __name__ == "__main__":  # a pusher that is killed between its two writes
    replace._settle = lambda *_: os.kill(os.getpid(), signal.SIGKILL)
    callboard.connect().push(build.bind(0), id=sys.argv[1])
