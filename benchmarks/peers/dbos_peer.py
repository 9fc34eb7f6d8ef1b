"""DBOS on PostgreSQL, for real work only. A partition of a queue stands for a key.

Its queues are polled every 10 ms: with the default of a second, ten slots would run ten jobs a second.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
from functools import cache

import work
from dbos import DBOS, DBOSClient

URL = os.environ["BENCH_URL"]
WORKER = ["-c", "import dbos_peer; dbos_peer.serve()"]
POLL_S = 0.01
_step = DBOS.step(name="step")(work.once)
DBOS.workflow(name="noop")(work.noop)


@DBOS.workflow(name="steps")
def _steps(numbers: list[int]) -> None:
    for n in numbers:
        _step(n)


@DBOS.workflow(name="receives")
def _receives(n: int) -> None:
    work.once(n)
    DBOS.recv("go")
    work.noop(n + 1)


@DBOS.workflow(name="child")
def _child() -> None:
    """Do nothing."""


@DBOS.workflow(name="runs")
def _runs(n: int) -> None:
    work.once(n)
    DBOS.start_workflow(_child).get_result()
    work.noop(n + 1)


def _launch() -> None:
    DBOS(config={"name": "bench", "system_database_url": URL, "log_level": "WARNING"})
    DBOS.launch()
    for name, more in (("plain", {}), ("keyed", {"partition_concurrency": 1})):
        DBOS.register_queue(name, worker_concurrency=int(work.SLOTS), polling_interval_sec=POLL_S, **more)


async def setup() -> None:
    """Make its tables and queues, which it refuses to do in the thread of an event loop."""
    await asyncio.to_thread(_launch)
    await asyncio.to_thread(DBOS.destroy)


def serve() -> None:
    """Be the worker."""
    _launch()
    signal.pause()


@cache
def client() -> DBOSClient:
    """Return this process's client."""
    logging.disable(logging.WARNING)  # else it pays for a warning at each call from the agent's event loop
    return DBOSClient(system_database_url=URL)


def enqueue(name: str, *arguments: object, **options: str) -> str:
    """Enqueue a workflow, and return its id."""
    return client().enqueue({"workflow_name": name, "queue_name": "plain", **options}, *arguments).get_workflow_id()


def push(name: str, arguments: work.Arguments) -> None:
    """Enqueue a workflow that takes a number."""
    enqueue(name, arguments["n"])


def push_plain(numbers: list[int], _group: str) -> None:
    """Enqueue a workflow without steps."""
    enqueue("noop", *numbers)


def push_key(numbers: list[int], group: str) -> None:
    """Enqueue one whose partition lets one run at a time."""
    enqueue("noop", *numbers, queue_name="keyed", queue_partition_key=group)


push_own_key = push_key


def push_steps(numbers: list[int], _group: str) -> None:
    """Enqueue one with a step for each number."""
    enqueue("steps", numbers)


def receive(n: int) -> str:
    """Push a job that waits for `send`, and return its id."""
    return enqueue("receives", n)


def send(job_id: str) -> None:
    """Send what that job waits for."""
    client().send(job_id, "go", "go")


def run(n: int) -> str:
    """Push a job that runs another one, and return its id."""
    return enqueue("runs", n)
