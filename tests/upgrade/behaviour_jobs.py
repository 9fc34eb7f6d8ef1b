"""A job of each kind, for the comparison of two versions. It uses only what the oldest of them has."""

from __future__ import annotations

import asyncio
import multiprocessing
import subprocess
from collections import deque
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import behaviour_ledger as ledger
from behaviour_ledger import record, recording_stop, wait

import callboard

TWO_ATTEMPTS = {"max_attempts": 2, "retry_after": 0}


def counts():
    job = callboard.current_job()
    return f"attempt {job.attempt}" + (f" loss {job.losses}" if job.losses else "")


def running(row):
    return ledger.running(row, counts())


@callboard.job(**TWO_ATTEMPTS)
def plain(row):
    with running(row) as gate, recording_stop(row):
        return wait(row, gate)


@callboard.job(name="async", **TWO_ATTEMPTS)
async def awaiting(row):
    with running(row) as gate, recording_stop(row):
        record(row, ledger.WAITING)
        while not Path(gate).exists():  # noqa: ASYNC110, ASYNC240 - another process opens it
            await asyncio.sleep(ledger.POLL_S)
        return "done"


@callboard.job(**TWO_ATTEMPTS)
def program(row):
    with running(row) as gate:
        return subprocess.run(ledger.program(row, gate), check=True).returncode


@callboard.job(**TWO_ATTEMPTS)
def unchecked_program(row):
    with running(row) as gate:
        return subprocess.run(ledger.program(row, gate), check=False).returncode


@callboard.job(max_attempts=1)
def process_pool(row):
    with running(row) as gate, ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        return pool.submit(wait, row, gate).result()


@callboard.job(**TWO_ATTEMPTS)
def threads(row):
    with running(row) as gate, ThreadPoolExecutor(2) as pool:
        futures = [pool.submit(wait, row, gate), pool.submit(str.upper, "done")]
        return [future.result() for future in futures]


@callboard.job(queue="compensations")
def refund(row):
    record(row, "refunded")


@callboard.job(max_attempts=1)
def saga(row):
    job = callboard.current_job()
    with running(row) as gate:
        job.compensate("refund", refund.bind(row))
        job.step("charge", record, row, "charged")
        return job.step("ship", lambda: subprocess.run(ledger.program(row, gate), check=True).returncode)


@callboard.job(max_attempts=1)
def limit_of_one(row, number=1):
    """The first of three waits. They share a row, which so shows their order and any overlap."""
    with ledger.running(row, f"job {number} {counts()}") as gate:
        return wait(row, gate) if number == 1 else "done"


@callboard.job(at_most_once=True)
def at_most_once(row):
    with running(row) as gate, recording_stop(row):
        return wait(row, gate)


@callboard.batched
def wait_in_batch(items):
    return [{"label": wait(*item), "scores": [0.9, 0.1]} for item in items]


@callboard.job(**TWO_ATTEMPTS)
def batched(row):
    with running(row) as gate:
        return wait_in_batch((row, gate))


@dataclass
class Forwarding:
    fields: dict

    def __getattr__(self, name):
        try:
            return self.fields[name]
        except KeyError:
            raise AttributeError(name) from None


class Point(tuple):
    __slots__ = ()

    def __new__(cls, *coordinates):
        return super().__new__(cls, coordinates)


class ReadOnly(dict):
    def __setitem__(self, key, value):
        raise RuntimeError("read-only")


CLASSES = {
    "dataclass": lambda: Forwarding({"scores": [1]}),
    "tuple": lambda: Point([1], [2]),
    "dict": lambda: ReadOnly(scores=[1]),
    "deque": lambda: deque([[1]], maxlen=3),
}


@callboard.batched
def make(names):
    return [CLASSES[name]() for name in names]


def describe(name):
    try:
        return repr(make(name))
    except RuntimeError as error:
        return type(error).__name__


@callboard.job(**TWO_ATTEMPTS)
def batched_classes(row):
    with running(row) as gate:
        wait(row, gate)
        return " ".join(map(describe, CLASSES))


@callboard.job(max_attempts=1)
def crash(row):
    ledger.crash(row, counts())


def push(executor, kind, timeout_s):
    """Push a row's jobs, and return their ids."""
    queue, row = callboard.connect(), f"{executor} {kind}"
    options = {"queue": executor, "timeout": timeout_s}
    if kind == "limit_of_one":
        callboard.Client().limit_key(executor, running=1)
        return [queue.push(limit_of_one.bind(row, number), limit=executor, **options) for number in (1, 2, 3)]
    job = awaiting if kind == "async" else globals()[kind]
    return [queue.push(job.bind(row), **options)]


def cancel(job_id):
    callboard.connect().cancel(job_id)


def outcome(job_id):
    """Return how a job has ended, or None."""
    job = callboard.connect().job(job_id)
    ends = {"completed": f"completed {job.result}", "failed": f"failed {job.error_kind}", "cancelled": "cancelled"}
    return ends.get(job.state)
