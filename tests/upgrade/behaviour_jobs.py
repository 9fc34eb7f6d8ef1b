"""A job of each kind, for the comparison of two versions. It uses only what the oldest of them has."""

from __future__ import annotations

import asyncio
import multiprocessing
import subprocess
import uuid
from collections import deque
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import behaviour_ledger as ledger
from behaviour_ledger import record, recording_stop, wait

import callboard

TWO_ATTEMPTS = {"max_attempts": 2, "retry_after": 0}
EXPIRES_S = 8
HOUR_S = 3600
KEY_HOLDERS = 2
"""A key with a limit of 1 is a lock, and its jobs are never prefetched."""
BRIEF_JOBS = 30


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


def raise_after(row, gate, error):
    wait(row, gate)
    raise error


@callboard.job(**TWO_ATTEMPTS)
def raises(row):
    with running(row) as gate:
        raise_after(row, gate, ValueError("a bug"))


@callboard.job(**TWO_ATTEMPTS)
def permanent(row):
    with running(row) as gate:
        raise_after(row, gate, callboard.PermanentError("declined"))


@callboard.job(permanent=LookupError, **TWO_ATTEMPTS)
def named_permanent(row):
    with running(row) as gate:
        raise_after(row, gate, KeyError("no such card"))


@callboard.job(**TWO_ATTEMPTS)
def retry_later(row):
    with running(row) as gate:
        raise_after(row, gate, callboard.RetryLater(0.1))


@callboard.job(**TWO_ATTEMPTS)
def declined_saga(row):
    job = callboard.current_job()
    with running(row) as gate:
        job.compensate("refund", refund.bind(row))
        job.step("charge", record, row, "charged")
        job.step("ship", lambda: raise_after(row, gate, callboard.PermanentError("sold out")))


@callboard.job(max_attempts=1)
def sleeps(row):
    job = callboard.current_job()
    with running(row) as gate:
        job.step("wait", lambda: wait(row, gate))
        job.sleep("nap", 2)
        return "done"


def tell_support(error, row):
    record(row, f"on_failure with {error.kind}")


@callboard.job(expires=EXPIRES_S, on_failure=tell_support)
def expires_asleep(row):
    with running(row):
        callboard.current_job().sleep("nap", HOUR_S)


@callboard.job(expires=EXPIRES_S, on_failure=tell_support)
def expires_retrying(row):
    with running(row):
        raise callboard.RetryLater(HOUR_S)


@callboard.job(expires=EXPIRES_S, on_failure=tell_support)
def expires_unstarted(row):
    record(row, "start")


@callboard.job
def expires_prefetched(row, gate=""):
    """Brief without a gate. So the leader prefetches those with one, and all but the key's holders then expire."""
    if gate:
        wait(row, gate)


def push_behind_brief_jobs(row, options):
    """Return the ids of jobs that wait at one gate, which has the name of the first."""
    queue, key, job_ids = callboard.connect(), options["queue"], [uuid.uuid4().hex for _ in range(KEY_HOLDERS + 2)]
    client = callboard.Client()
    client.limit_key(key, running=KEY_HOLDERS)
    client.pause(key)  # the jobs are to form a backlog
    queue.push_many([expires_prefetched.bind(row)] * BRIEF_JOBS, limit=key, **options)
    for job_id in job_ids:
        queue.push(expires_prefetched.bind(row, job_ids[0]), id=job_id, limit=key, expires=EXPIRES_S, **options)
    client.resume(key)
    return job_ids


def push(executor, kind, timeout_s):
    """Push a row's jobs, and return their ids."""
    queue, row = callboard.connect(), f"{executor} {kind}"
    options = {"queue": executor, "timeout": timeout_s}
    if kind == "limit_of_one":
        callboard.Client().limit_key(executor, running=1)
        return [queue.push(limit_of_one.bind(row, number), limit=executor, **options) for number in (1, 2, 3)]
    if kind == "expires_prefetched":
        return push_behind_brief_jobs(row, options)
    if kind == "expires_unstarted":
        options["queue"] = "unserved"
    job = awaiting if kind == "async" else globals()[kind]
    return [queue.push(job.bind(row), **options)]


def cancel(job_id):
    callboard.connect().cancel(job_id)


def outcome(job_id):
    """Return how a job has ended, or None."""
    job = callboard.connect().job(job_id)
    ends = {"completed": f"completed {job.result}", "failed": f"failed {job.error_kind}", "cancelled": "cancelled"}
    return ends.get(job.state)
