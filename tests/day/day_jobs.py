"""What the three apps of a day share: how a job writes down its start and end, and the cron job."""

import os
import time
from contextlib import contextmanager
from pathlib import Path

import callboard

NOTES = "notes.txt"
"""The file in the nodes' working directory."""
CRON_NUMBER = -1
"""A cron job does not know its number in the plan."""


def _note(what, number, part):
    line = f"{what} {number} {part} {time.time()} {os.environ['DAY_NODE']}\n"
    with Path(NOTES).open("a") as file:
        file.write(line)


@contextmanager
def noted(number, part):
    _note("start", number, part)
    yield
    _note("end", number, part)


def sleep(number, part, durations_s):
    with noted(number, part):
        time.sleep(durations_s[part])


@callboard.job(name="cron")
def cron():
    sleep(CRON_NUMBER, 0, [0.001])


def as_one_call(calls):
    """Return a single child as it is, and several as a workflow."""
    return calls[0] if len(calls) == 1 else callboard.Workflow("children").add("all", calls)
