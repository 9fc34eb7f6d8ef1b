"""DBOS under the loads of ../loads.py. It has one queue, set up for each load, so that no other queue's polls count."""

from __future__ import annotations

import asyncio
import signal
from functools import cache

import work
from dbos import DBOS, DBOSClient
from dbos_peer import POLL_S, URL, client, enqueue, push_plain, push_steps, run

__all__ = ["push_plain", "push_steps", "run"]
WORKER = ["-c", "import dbos_loads; dbos_loads.serve()"]
_POLLS_S = {"run": 0.2, "push_reader": 0.2, "push_replier": 0.2, "push_waiting": 0.05, "push_calls": 0.05}
"""Where a job's start is not what is measured, frequent polls would only cost CPU."""
DBOS.workflow(name="waits")(work.asleep)


@DBOS.step(name="call")
async def _call() -> None:
    await asyncio.sleep(work.CALL_S)


@DBOS.workflow(name="calls")
async def _calls(n: int) -> None:
    for _ in range(work.CALLS):
        await _call()
    work.noop(n)


@DBOS.workflow(name="reads")
def _reads(n: int, count: int) -> None:
    work.read(n, (DBOS.recv() for _ in range(count)))


@DBOS.workflow(name="replies")
def _replies(count: int) -> None:
    for at in range(count):
        DBOS.set_event(DBOS.recv(), at)


def _launch() -> None:
    DBOS(
        config={"name": "bench", "system_database_url": URL, "log_level": "WARNING", "notification_coalesce_sec": 0.001}
    )
    DBOS.launch()


async def setup() -> None:
    """Make its tables and its queue, which it refuses to do in the thread of an event loop."""
    await asyncio.to_thread(_launch)
    await asyncio.to_thread(DBOS.register_queue, "plain")
    await asyncio.to_thread(DBOS.destroy)


def serve() -> None:
    """Be the worker."""
    _launch()
    signal.pause()


async def prepare(name: str) -> None:
    """Set the queue up for the jobs of this function. The worker reads that at its next poll."""
    await asyncio.to_thread(
        client().register_queue,
        "plain",
        application_name="bench",
        worker_concurrency=int(work.SLOTS),
        polling_interval_sec=_POLLS_S.get(name, POLL_S),
        partition_concurrency=1 if name == "push_key" else None,
    )


def is_idle() -> bool:
    """Return whether the store has every workflow's end."""
    return not client().list_workflows(status=["ENQUEUED", "PENDING"], limit=1)


def push_key(numbers: list[int], group: str) -> None:
    """Enqueue a workflow whose partition lets one run at a time."""
    enqueue("noop", *numbers, queue_partition_key=group)


def push_waiting(numbers: list[int], _group: str) -> None:
    """Enqueue an async workflow that waits for a second."""
    enqueue("waits", *numbers, 1_000)


def push_calls(numbers: list[int], _group: str) -> None:
    """Enqueue one that waits in steps."""
    enqueue("calls", *numbers)


def push_reader(n: int, count: int) -> str:
    """Enqueue a workflow that receives messages, and return its id."""
    return enqueue("reads", n, count)


def push_replier(count: int) -> str:
    """Enqueue one that sets an event under the name in each message."""
    return enqueue("replies", count)


def post(job_id: str, message: object) -> None:
    """Send a message."""
    client().send(job_id, message)


@cache
def _listening_client() -> DBOSClient:
    return DBOSClient(system_database_url=URL, use_listen_notify=True)


def query(job_id: str, name: str) -> object:
    """Wait for an event."""
    return _listening_client().get_event(job_id, name)
