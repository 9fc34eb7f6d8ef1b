"""callboard under the loads of ../loads.py."""

from __future__ import annotations

import asyncio

import callboard_peer
import work
from callboard_peer import enter, leave, opened, push_key, push_plain, push_serial, push_steps, push_tenant, run, setup

import callboard

__all__ = ["enter", "leave", "push_key", "push_plain", "push_serial", "push_steps", "push_tenant", "run", "setup"]
WORKER = [__name__ if word == "callboard_peer" else word for word in callboard_peer.WORKER]
_waits = callboard.job(work.asleep)


async def _call(pieces: int) -> None:
    for _ in range(pieces):
        await callboard.current_job().aemit("word")
    await asyncio.sleep(work.CALL_S)


@callboard.job
async def _calls(n: int, pieces: int) -> None:
    job = callboard.current_job()
    for step in range(work.CALLS):
        await job.astep(f"call {step}", _call, pieces)
    if pieces:
        job.state["last"] = n
    work.noop(n)


@callboard.job
def _reads(n: int, count: int) -> None:
    job = callboard.current_job()
    work.read(n, (job.take(f"message {at}") for at in range(count)))


@callboard.job
def _reads_batches(n: int, count: int) -> None:
    job = callboard.current_job()
    work.read(
        n, (message for at in range(0, count, 100) for message in job.take_many(f"messages {at}", min(100, count - at)))
    )


@callboard.job
def _replies(count: int) -> None:
    job = callboard.current_job()
    for at in range(count):
        job.publish(job.take(f"message {at}"), at)


def is_idle() -> bool:
    """Return whether the store has every job's end."""
    stats = opened[0].stats()
    return not stats.pending_jobs + stats.processing_jobs


def push_waiting(numbers: list[int], _group: str) -> None:
    """Push an async job that waits for a second."""
    opened[0].push(_waits.bind(*numbers, 1_000))


def push_calls(numbers: list[int], _group: str) -> None:
    """Push one that waits in steps."""
    opened[0].push(_calls.bind(*numbers, 0))


def push_agent(numbers: list[int], group: str) -> None:
    """Push one that also streams, and has a tenant and state."""
    opened[0].push(_calls.bind(*numbers, 10), tenant=f"tenant:{numbers[0] % 20}", serial=group)


def push_reader(n: int, count: int) -> str:
    """Push a job that takes messages one at a time, and return its id."""
    return opened[0].push(_reads.bind(n, count))


def push_batch_reader(n: int, count: int) -> str:
    """Push one that takes 100 at a time."""
    return opened[0].push(_reads_batches.bind(n, count))


def push_replier(count: int) -> str:
    """Push one that publishes a value under the name in each message."""
    return opened[0].push(_replies.bind(count))


def post(job_id: str, message: object) -> None:
    """Post a message."""
    enter()
    opened[0].post(job_id, message)


def query(job_id: str, name: str) -> object:
    """Wait for a published value."""
    return opened[0].query(job_id, name, timeout=60)
