"""The writers and readers of ../streams.py, the same for each contender.

`streamwork NAME` makes the tables and prints the worker's command. `streamwork NAME SECONDS PID...` is the reader.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import os
import random
import sys
import time
import uuid
from pathlib import Path
from typing import TYPE_CHECKING, Any

import measure

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

STREAMS = 100


async def write(emit: Callable[[object], Awaitable[None]], start_file: str, pause_s: float, seconds: float) -> None:
    """Say hello, wait until all readers have that, and emit numbered tokens. The last piece is their count."""
    await emit("hello")
    while not Path(start_file).exists():  # noqa: ASYNC110, ASYNC240 - a signal that goes through no contender
        await asyncio.sleep(0.05)
    end_s, number = time.monotonic() + seconds, 0
    while time.monotonic() < end_s:
        await asyncio.sleep(pause_s * random.uniform(0.5, 1.5))  # noqa: S311 - so as to keep no step with a poll
        await emit({"text": "token ", "n": number, "at_ns": time.monotonic_ns()})
        number += 1
    await emit(number)


async def read(peer: Any, streams: int, pause_s: float, seconds: float) -> tuple[list[float], float, float]:
    """Return each piece's delay in ms, pieces a second, and the CPU seconds of reader, worker and server for 1,000."""
    start_file, ready, spans = Path(uuid.uuid4().hex), asyncio.Barrier(streams + 1), list[tuple[int, int]]()

    def used_s() -> float:
        return sum(measure.cpu_s(int(pid)) for pid in (os.getpid(), *sys.argv[3:]))

    async def follow(job_id: str) -> None:
        values, numbers = peer.values(job_id), []
        await anext(values)
        await ready.wait()
        while isinstance(value := await anext(values), dict):
            spans.append((value["at_ns"], time.monotonic_ns()))
            numbers.append(value["n"])
        await values.aclose()
        if numbers != list(range(value)):
            raise RuntimeError(f"the stream of {job_id} is not whole and in order")

    async with asyncio.TaskGroup() as readers:
        for _ in range(streams):
            readers.create_task(follow(await peer.push(str(start_file), pause_s, seconds)))
        await ready.wait()
        before_s = used_s()
        await asyncio.to_thread(start_file.touch)
    cpu_s = used_s() - before_s
    return (
        [(read_ns - at_ns) / 1e6 for at_ns, read_ns in spans],
        len(spans) * 1e9 / (spans[-1][1] - min(spans)[0]),
        1000 * cpu_s / len(spans),
    )


async def figures(peer: Any, seconds: float) -> list[float]:
    """Return the figures of ../streams.py's table."""
    await read(peer, 1, 0.02, seconds / 6)  # to warm up
    delays = [(await read(peer, streams, pause_s, seconds))[0] for streams, pause_s in ((1, 0.02), (STREAMS, 0.1))]
    _, rate, cpu_s = await read(peer, STREAMS, 0, seconds)
    return [*(measure.percentile(some, share) for some in delays for share in (0.5, 0.99)), rate, cpu_s]


if __name__ == "__main__":
    module = importlib.import_module(f"{sys.argv[1]}_streams")
    print(json.dumps(asyncio.run(figures(module, float(sys.argv[2]))) if sys.argv[2:] else module.setup()))
