"""Jobs that leave asyncio tasks, threads and programs behind."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import threading
import time
from pathlib import Path

import callboard

TASKS = set()
AFTER_GO = "import os, sys, time\nwhile not os.path.exists(sys.argv[1]): time.sleep(0.01)\nprint('of the first')"


def note(path, line):
    with Path(path).open("a") as file:
        file.write(f"{line}\n")


def exists(path):
    return Path(path).exists()


def wait_for(path):
    while not exists(path):
        time.sleep(0.01)


async def notify(path, go, pause_s=0.0):
    try:
        while not exists(go):  # noqa: ASYNC110 - another process makes it
            await asyncio.sleep(0.01)
        await asyncio.sleep(pause_s)
    except asyncio.CancelledError:
        note(path, "cancelled")
        raise
    note(path, "sent")


@callboard.on_child_start
async def start_heartbeat():
    if path := os.environ.get("HOOK_NOTES"):
        TASKS.add(asyncio.create_task(notify(path, f"{path}.go")))


@callboard.on_child_stop
def note_stop():
    if path := os.environ.get("STOP_NOTES"):
        note(path, "stop hook")


@callboard.job
async def leaves_task(path, go, pause_s=0.0):
    TASKS.add(asyncio.create_task(notify(path, go, pause_s)))


@callboard.job
async def leaves_timer(path):
    asyncio.get_running_loop().call_later(0.1, note, path, "sent")


@callboard.job
async def leaves_blocking_task(path):
    async def block():
        await asyncio.sleep(0.05)
        note(path, "blocks")
        wait_for(f"{path}.never")

    TASKS.add(asyncio.create_task(block()))


@callboard.job
def has_note(path):
    time.sleep(0.005)
    return exists(path)


@callboard.job
def pid():
    return os.getpid()


@callboard.job
def leaves_printer(go, how):
    def print_later():
        wait_for(go)
        sys.stdout.write("of the first\n")

    if how == "thread":
        threading.Thread(target=print_later, daemon=True).start()
    else:
        TASKS.add(subprocess.Popen([sys.executable, "-c", AFTER_GO, go]))


@callboard.job
def prints_and_waits(go, done):
    sys.stdout.write("of the second\n")
    subprocess.run([sys.executable, "-c", ""], check=True)
    Path(go).touch()
    wait_for(done)
