"""Jobs with mistakes that are found only when they have run."""

from __future__ import annotations

import ctypes
import os

from executor_app import pause, wait_for

from callboard import current_job, job


class Undecided(type):
    """Of exception classes whose own code raises."""

    def __instancecheck__(cls, instance):
        raise RuntimeError("can't say")


class Doubt(Exception, metaclass=Undecided):
    """Read when the error is classified."""


@job(permanent=Doubt)
def raises_in_doubt():
    raise ValueError("a bad value")


@job(permanent=[Doubt])
async def raises_in_doubt_async():
    await pause(0)
    raise ValueError("a bad value")


@job
def stands_still():
    """Hold the interpreter's lock, as a long search of `re` does: no other thread runs meanwhile."""
    ctypes.PyDLL(None).sleep(1_000)


@job
async def stands_still_async():
    stands_still()


@job
def progresses_often(path):
    """Say how far it is 5,000 times at once, then wait."""
    for number in range(1, 5_001):
        current_job().progress(number / 5_000)
    wait_for(path)


@job
def closes_descriptor(fd, path):
    """As a file object does that was made of it; the next file that is opened has its number."""
    os.close(fd)
    if path:
        os.open(path, os.O_CREAT | os.O_WRONLY)
