"""An app with hooks of every kind; HOOKS is a file in which they record their calls."""

from __future__ import annotations

import contextvars
import os
from contextlib import contextmanager
from pathlib import Path

import callboard

PATH = os.environ["HOOKS"]
who = contextvars.ContextVar("who", default="nobody")


def record(text):
    with Path(PATH).open("a") as file:
        file.write(f"{text}\n")


@callboard.on_node_start
def load():
    record("node")


@callboard.on_child_start
def connect():
    record(f"child {os.getpid()}")


@callboard.on_child_start
async def connect_async():
    record(f"child async {os.getpid()}")


@callboard.on_child_stop
async def close_async():
    record(f"stop async {os.getpid()}")


@callboard.on_child_stop
def close():
    record(f"stop {os.getpid()}")


@callboard.around_job
def first(job):
    if not job.name.startswith("seen"):
        yield
        return
    record("first in")
    mark = who.set("first")
    try:
        yield
        record("first out")
    except ZeroDivisionError:
        record("first saw ZeroDivisionError")
        raise
    finally:
        who.reset(mark)


@callboard.around_job
async def second(job):
    if not job.name.startswith("seen"):
        yield
        return
    record("second in")
    mark = who.set(who.get() + ", second")
    try:
        yield
        record("second out")
    except ZeroDivisionError:
        record("second saw ZeroDivisionError")
        raise
    finally:
        who.reset(mark)


@callboard.around_job
@contextmanager
def third(job):
    if job.name == "refused":
        raise OSError("no room")
    if job.name == "snoozed":
        raise callboard.Snooze(5)
    yield
    if job.name == "spoilt":
        raise RuntimeError("could not commit")


@callboard.job
def seen():
    return who.get()


@callboard.job
async def seen_async():
    return who.get()


@callboard.job
def seen_failing():
    return 1 / 0


@callboard.job
async def seen_failing_async():
    return 1 / 0


@callboard.job
def refused():
    record("never")


@callboard.job
async def spoilt():
    return "done"


@callboard.job
def snoozed():
    pass


@callboard.job
def forks():
    """A process that the job forks comes out of its code, and must not leave the hooks once more."""
    pid = os.fork()
    if pid:
        os.waitpid(pid, 0)
        return None
    return "the fork"


seen_forking = callboard.job(name="seen_forking")(forks.__wrapped__)
