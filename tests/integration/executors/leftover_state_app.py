"""Jobs that leave something behind in their process, and one that reports the state that it finds."""

from __future__ import annotations

import asyncio
import io
import locale
import os
import random
import resource
import shutil
import signal
import socket
import sys
import tempfile
import time
from pathlib import Path

import callboard


@callboard.job
def snapshot():
    """Return the process state that the next job finds, as plain data."""
    signals = (signal.SIGALRM, signal.SIGCHLD, signal.SIGTERM)
    mask = os.umask(0)
    os.umask(mask)
    return {
        "folder": str(Path.cwd()),
        "umask": mask,
        "variables": dict(os.environ),
        "zone": time.tzname[0],
        "path": sys.path,
        "timeout": socket.getdefaulttimeout(),
        "locale": locale.setlocale(locale.LC_ALL),
        "handlers": [getattr(handler, "__name__", str(handler)) for handler in map(signal.getsignal, signals)],
        "timer": signal.getitimer(signal.ITIMER_REAL)[0] > 0,
        "output": type(sys.stdout.buffer).__name__,
    }


@callboard.job
def folder():
    gone = tempfile.mkdtemp()
    os.chdir(gone)
    shutil.rmtree(gone)


@callboard.job
def umask():
    os.umask(0o777)


@callboard.job
def variables():
    os.environ["SHOP"] = "another"
    os.environ["TZ"] = "Asia/Tokyo"
    time.tzset()
    del os.environ["HOME"]


@callboard.job
def timeouts():
    socket.setdefaulttimeout(0.001)


@callboard.job
def language():
    locale.setlocale(locale.LC_ALL, "C.UTF-8")


@callboard.job
def path():
    sys.path[:] = ["/nowhere"]


@callboard.job
def output():
    sys.stdout = io.StringIO()


@callboard.job
def handlers():
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    signal.signal(signal.SIGALRM, lambda *_: None)


@callboard.job
def alarm():
    signal.alarm(1)


@callboard.job
def seed():
    random.seed(7)


@callboard.job
def draw():
    return random.random()


@callboard.job
def nicer():
    os.nice(5)


@callboard.job
async def awaits_nicer():
    os.nice(5)


@callboard.job
def fewer_files():
    resource.setrlimit(resource.RLIMIT_NOFILE, (50, 50))


@callboard.job
def takes_output_apart():
    sys.stdout = io.TextIOWrapper(sys.stdout.detach(), encoding="latin-1")


@callboard.job
def pid():
    return os.getpid()


async def nothing():
    return "awaited"


@callboard.job
def runs():
    return asyncio.run(nothing())


@callboard.job
def runs_in_its_thread():
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    try:
        return loop.run_until_complete(nothing())
    finally:
        loop.close()


@callboard.job
async def awaits():
    return await nothing()


@callboard.job
async def stops_its_loop():
    asyncio.get_running_loop().stop()
    return await nothing()
