"""Pushes for one contender, in its own environment: `agent.py MODULE`, one JSON line in and one out for each order.

A contender's module has `WORKER` (its command line), `push(job, arguments)`, `push_many(job, arguments of each)` and
`later(numbers, delay_s)`, and may have `setup()`, `enter()` and `leave()`; each may be a coroutine function.
For real work it has those functions of ../realwork.py, ../loads.py and ../calls.py that it can offer.
For ../steady.py it needs only `WORKER` and the coroutine function `push_steady(n, job_s)`.
"""

from __future__ import annotations

import asyncio
import gc
import importlib
import inspect
import json
import multiprocessing
import os
import random
import sys
import time
from typing import TYPE_CHECKING, Any

import callers
from evidence import MARKS, mark

if TYPE_CHECKING:
    from collections.abc import Callable
    from multiprocessing.synchronize import Barrier

PING_S = 20.0
"""The longest time from a push to the job's start."""
PINGS_S = 10.0
"""After so long no further job is pushed to an idle worker: one that polls needs no hundred of them."""
MESSAGES_S = 60.0
POLL_S = 0.001
PAUSES_S = (0.005, 0.025)
ASLEEP_S = 0.1
"""For a job to get from its mark into its wait."""
ARRIVAL_PAUSE_S, IDLE_POLL_S = 0.01, 0.02
CHUNK = 500
"""After so many the clock is looked at."""


class Agent:
    """Serves the benchmark's requests."""

    def __init__(self, peer: Any) -> None:
        self._peer = peer

    async def carry_out(self, order: str, arguments: dict[str, Any]) -> object:
        """Run the method that an order names, and return its answer."""
        if order not in {"setup", "commands"}:
            await self.call("enter")
        if order != "until_idle":  # that one ends a load which is being timed
            gc.collect()  # else the collection that is due after the imports falls into a load
        return await getattr(self, order)(**arguments)

    async def call(self, name: str, *arguments: object) -> None:
        """One of the module's functions, if it has it."""
        function = getattr(self._peer, name, None)
        if function is not None:
            made = function(*arguments)
            if inspect.isawaitable(made):
                await made

    async def commands(self) -> dict[str, list[str]]:
        """The worker's command line; and those of a leader that works not, and of a worker that leads not."""
        return {name.lower(): list(getattr(self._peer, name, [])) for name in ("WORKER", "LEADER", "APART")}

    async def single(self, first: int, count: int, limit_s: float) -> dict[str, float]:
        """Push one after the other."""
        started_s, done = time.perf_counter(), 0
        while done < count and time.perf_counter() - started_s < limit_s:
            await self.call("push", "noop", {"n": first + done})
            done += 1
        return {"count": done, "took_s": time.perf_counter() - started_s}

    async def bulk(self, job: str, given: dict[str, int | str], first: int, count: int) -> dict[str, float]:
        """Push many at once, as the contender does that best."""
        started_s = time.perf_counter()
        await self.call("push_many", job, ({"n": n, **given} for n in range(first, first + count)))
        return {"count": count, "took_s": time.perf_counter() - started_s}

    async def later(self, first: int, count: int, delay_s: float, limit_s: float) -> dict[str, float]:
        """Push jobs that are due later."""
        started_s, done = time.perf_counter(), 0
        while done < count and time.perf_counter() - started_s < limit_s:
            size = min(CHUNK, count - done)
            await self.call("later", range(first + done, first + done + size), delay_s)
            done += size
        return {"count": done, "took_s": time.perf_counter() - started_s}

    async def ping(self, first: int, count: int, limit_s: float = PING_S) -> list[float]:
        """Milliseconds from before the push to the job's first line, one job at a time on an idle worker."""
        pauses = random.Random(first)  # noqa: S311 - only so that pushes keep no step with anyone's polls
        times_ms = []
        end_s = time.monotonic() + PINGS_S
        for n in range(first, first + count):
            started_ns = time.monotonic_ns()
            await self.call("push", "noop", {"n": n})
            await _marked(n, limit_s)
            times_ms.append((MARKS[n] - started_ns) / 1e6)
            await asyncio.sleep(pauses.uniform(*PAUSES_S))
            if time.monotonic() > end_s:
                break
        return times_ms

    async def offered(self) -> list[str]:
        """Return the names that the module has."""
        return dir(self._peer)

    async def shaped(self, name: str, first: int, pushes: int, units: int, groups: int) -> float:
        """Push real work one by one, and return the seconds that took."""
        started_s = time.perf_counter()
        for n in range(first, first + pushes * units, units):
            await self.call(name, list(range(n, n + units)), f"group:{n % groups if groups else n}")
        return time.perf_counter() - started_s

    async def waits(self, name: str, first: int, count: int) -> list[float]:
        """Return the milliseconds until a job goes on, from a send or its call of another job; one at a time."""
        times_ms, end_s = [], time.monotonic() + PINGS_S
        for n in range(first, first + 2 * count, 2):
            job_id = getattr(self._peer, name)(n)
            await _marked(n)
            started_ns = MARKS[n]
            await asyncio.sleep(ASLEEP_S)
            if name == "receive":
                started_ns = time.monotonic_ns()
                self._peer.send(job_id)
            await _marked(n + 1)
            times_ms.append((MARKS[n + 1] - started_ns) / 1e6)
            if time.monotonic() > end_s:
                break
        return times_ms

    async def prepare(self, name: str) -> None:
        """Let the contender adapt its settings to the jobs of this function."""
        await self.call("prepare", name)

    async def until_idle(self) -> None:
        """Wait until the store has every job's end."""
        while not self._peer.is_idle():  # noqa: ASYNC110 - no contender announces that
            await asyncio.sleep(IDLE_POLL_S)

    async def arrivals(self, name: str, first: int, count: int, groups: int) -> list[float]:
        """Push one job at a time. Return the milliseconds to each start, or for `run` those that its child took."""
        times_ms = []
        for at, n in enumerate(range(first, first + 2 * count, 2)):
            if name == "run":
                self._peer.run(n)
            else:
                mark(n)
                await self.call(name, [n + 1], f"{name}:{at % groups}")
            await _marked(n + 1, poll_s=ARRIVAL_PAUSE_S / 2)
            times_ms.append((MARKS[n + 1] - MARKS[n]) / 1e6)
            await asyncio.sleep(ARRIVAL_PAUSE_S)
        return times_ms

    async def steady(self, first: int, arrivals_s: list[float], job_s: float, tenants: int) -> dict[str, float]:
        """Push each job at its time, from a task of its own, so that a slow push delays no later one.

        No task is kept after its end, since those would bring on a garbage collection.
        """
        begun_ns, cpu_s = time.monotonic_ns(), time.process_time()
        try:
            async with asyncio.TaskGroup() as pushes:
                for n, due_s in enumerate(arrivals_s, first):
                    await asyncio.sleep(due_s - (time.monotonic_ns() - begun_ns) / 1e9)
                    options = {"tenant": f"tenant:{n % tenants}"} if tenants else {}
                    pushes.create_task(self._peer.push_steady(n, job_s, **options))
        except ExceptionGroup as failures:
            raise failures.exceptions[0] from None  # the results name its reason
        return {"begun_ns": begun_ns, "cpu_s": time.process_time() - cpu_s}

    async def messages(self, name: str, first: int, senders: int, each: int) -> float:
        """Post from several processes to one job. Return the messages a second, until it has taken the last."""
        job_id = getattr(self._peer, name)(first, senders * (each + 1))
        await _marked(first)
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([self._peer.__name__])
        barrier = context.Barrier(senders + 1, timeout=MESSAGES_S)
        processes = [
            context.Process(target=_send, args=(self._peer.post, job_id, sender, each, barrier), daemon=True)
            for sender in range(senders)
        ]
        for process in processes:
            process.start()
        barrier.wait()
        await asyncio.sleep(ASLEEP_S)
        started_ns = time.monotonic_ns()
        barrier.wait()
        await _marked(first + 1, MESSAGES_S, IDLE_POLL_S)
        barrier.wait()
        for process in processes:
            process.join()
        return senders * each * 1e9 / (MARKS[first + 1] - started_ns)

    async def replies(self, count: int, pause_s: float) -> list[float]:
        """Return the milliseconds from each post to its reply, without those at the job's start and end."""
        job_id, times_ms = self._peer.push_replier(count + 2), []
        for at in range(count + 2):
            await asyncio.sleep(pause_s if 0 < at <= count else 0)
            started_s = time.perf_counter()
            self._peer.post(job_id, f"reply {at}")
            if (reply := self._peer.query(job_id, f"reply {at}")) != at:
                raise ValueError(f"message {at} got the reply {reply!r}")
            times_ms.append((time.perf_counter() - started_s) * 1_000)
        return times_ms[1:-1]

    async def calls(self, function: str, **options: Any) -> dict[str, float]:
        """Call and wait, from many tasks at once."""
        return await callers.measure(self._peer, function, **options)

    async def setup(self) -> None:
        """Make its tables and the like."""
        await self.call("setup")


def _send(post: Callable[[str, object], None], job_id: str, sender: int, count: int, barrier: Barrier) -> None:
    """Be a sender. The barriers keep its first post, which connects, and its exit out of the measured time."""
    post(job_id, [sender, 0])
    barrier.wait()
    barrier.wait()
    for number in range(1, count + 1):
        post(job_id, [sender, number])
    barrier.wait()


async def _marked(n: int, limit_s: float = PING_S, poll_s: float = POLL_S) -> None:
    end_s = time.monotonic() + limit_s
    while not MARKS[n]:
        if time.monotonic() > end_s:
            raise TimeoutError(f"a job on an idle worker did not run within {limit_s:g} s")
        await asyncio.sleep(poll_s)


async def main() -> None:
    """Serve requests until the end of the input."""
    out = os.fdopen(os.dup(1), "w", buffering=1)
    os.dup2(2, 1)  # whoever prints must not disturb the answers
    loop = asyncio.get_running_loop()
    agent = Agent(importlib.import_module(sys.argv[1]))
    while line := await loop.run_in_executor(None, sys.stdin.readline):
        order = json.loads(line)
        try:
            answer = {"answer": await agent.carry_out(order["do"], order["with"])}
        except Exception as error:  # noqa: BLE001 - the benchmark says it in its results
            answer = {"failed": f"{type(error).__name__}: {error}"}
        out.write(json.dumps(answer) + "\n")
    await agent.call("leave")


if __name__ == "__main__":
    asyncio.run(main())
