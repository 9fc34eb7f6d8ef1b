"""The jobs' bodies, shared by all contenders."""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from typing import TYPE_CHECKING

from evidence import MARKS, begin, mark

if TYPE_CHECKING:
    from collections.abc import Iterable

Arguments = dict[str, int | str]
"""Of one job, by name."""
SLOTS = os.environ.get("BENCH_SLOTS", "10")
"""The number of jobs that run at a time."""
BATCH = int(os.environ.get("BENCH_BATCH", "0"))
"""The jobs that a peer fetches at a time, or 0 for its default."""
REAL = "BENCH_REAL" in os.environ
"""It runs the work of ../realwork.py."""
CALLS, CALL_S = 5, 0.2
"""The steps of a job that calls an API, and the duration of each."""
LENGTH = 10_240
CALL = b"GET / HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\n\r\n"


def noop(n: int) -> None:
    """Do nothing: what remains is the queue's own work."""
    mark(n)


def once(n: int) -> None:
    """Mark a line of a job that runs from its top again after a wait."""
    if not MARKS[n]:
        mark(n)


def read(n: int, messages: Iterable[list[int]]) -> None:
    """Check that each sender's messages are complete and in order. Mark n before, and n + 1 after them."""
    once(n)
    expected = Counter[int]()
    for sender, number in messages:
        if number != expected[sender]:
            raise ValueError(f"message {number} of sender {sender} came in place of {expected[sender]}")
        expected[sender] += 1
    mark(n + 1)


def cpu(n: int, ms: int) -> None:
    """Compute for so long."""
    begin()
    end_ns = time.thread_time_ns() + ms * 1_000_000
    while time.thread_time_ns() < end_ns:
        pass
    mark(n)


def sleep(n: int, ms: int) -> None:
    """Wait for so long."""
    time.sleep(ms / 1_000)
    mark(n)


async def asleep(n: int, ms: int) -> None:
    """Wait for so long, on asyncio."""
    await asyncio.sleep(ms / 1_000)
    mark(n)


def payload(n: int, text: str) -> None:
    """Take 10 KiB."""
    if len(text) != LENGTH:
        raise ValueError(f"{LENGTH} characters were pushed and {len(text)} came")
    mark(n)


async def http(n: int, port: int) -> None:
    """Call a server of this machine, on a connection of its own."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(CALL)
    answer = await reader.read()
    writer.close()
    if not answer.endswith(b"\r\n\r\ndone"):
        raise ValueError(f"the server answered {answer[:100]!r}")
    mark(n)


PLAIN = {"noop": noop, "cpu": cpu, "sleep": sleep, "payload": payload}
"""For queues that call functions."""
ASYNC = {"noop": noop, "cpu": cpu, "sleep": asleep, "payload": payload, "http": http}
"""For those that are made for asyncio."""


def steady(n: int, job_s: float) -> None:
    """Record the job's start, and sleep."""
    mark(n)
    time.sleep(job_s)


async def asteady(n: int, job_s: float) -> None:
    """Record the job's start, and sleep in a coroutine."""
    mark(n)
    await asyncio.sleep(job_s)
