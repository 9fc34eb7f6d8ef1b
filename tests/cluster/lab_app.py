"""The jobs of the mixed load. Each writes its effects to a ledger outside the queue."""

import json
import os
import socket
import time
from pathlib import Path

import callboard

LEDGER = Path("/run/lab/ledger")
LONG_S = 6


def effect(kind, number, work_s=0.03):
    began_s = time.time()
    time.sleep(work_s)
    with LEDGER.open("a") as file:
        file.write(json.dumps([kind, number, socket.gethostname(), began_s, time.time()]) + "\n")
    return number


@callboard.job
def plain(number: int):
    effect("plain", number)


@callboard.job
def long(number: int):
    effect("long", number, LONG_S)


@callboard.job(limit="one")
def keyed(number: int):
    effect("keyed", number)


@callboard.job(serial="account:{account}")
def deposit(account: int, number: int):  # noqa: ARG001 - it names the key
    callboard.current_job().state.setdefault("seen", []).append(effect("deposit", number))


@callboard.job
def steps(number: int):
    job = callboard.current_job()
    job.step("before", effect, "before", number)
    job.sleep("nap", 1)
    job.step("after", effect, "after", number)


@callboard.job
def refund(number: int):
    effect("refund", number)


@callboard.job
def saga(number: int):
    job = callboard.current_job()
    job.compensate("refund", refund.bind(number))
    job.step("pay", effect, "pay", number)
    if number % 2:
        raise callboard.PermanentError("declined")


@callboard.job(serial="inbox")
def reader():
    job = callboard.current_job()
    job.state.setdefault("seen", []).extend(job.take_many("messages", 20, timeout=1))


@callboard.job
def tick():
    effect("tick", callboard.current_job().job_id, 0)


@callboard.job
def thumbnail(number: int):
    if os.environ.get("DISK") == "broken":
        raise OSError("Read-only file system")
    effect("thumbnail", number, 0.5)
