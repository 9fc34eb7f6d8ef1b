"""Restate under the loads of ../calls.py. A virtual object stands for a serial key with state."""

from __future__ import annotations

import asyncio
import os
import time
from functools import cache, partial

import aiohttp
import restate
from callers import STEPS, increment

URL = os.environ["BENCH_URL"]
WORKER = [
    "-m",
    "granian",
    "--interface",
    "asgi",
    "--http",
    "2",
    "--no-ws",
    "--host",
    "127.0.0.1",
    "--workers-kill-timeout",
    "1",
    "restate_calls:app",
]
READY_S = 40.0
_service, _totals = restate.Service("bench"), restate.VirtualObject("totals")


@_service.handler("echo")
async def _echo(_context: restate.Context, n: int) -> int:
    return n


@_service.handler("steps")
async def _steps(context: restate.Context, n: int) -> int:
    for at in range(STEPS):
        n = await context.run_typed(f"increment {at}", increment, n=n)
    return n


@_totals.handler("add")
async def _add(context: restate.ObjectContext, amount: int) -> int:
    total = (await context.get("total") or 0) + amount
    context.set("total", total)
    return total


@_service.handler("parent")
async def _parent(context: restate.Context, n: int) -> int:
    return await context.service_call(_echo, n)


@_service.handler("fanout")
async def _fanout(context: restate.Context, numbers: list[int]) -> list[int]:
    children = [context.service_call(_echo, n) for n in numbers]
    return [await child for child in children]


app = restate.app([_service, _totals])


@cache
def _session() -> aiohttp.ClientSession:
    return aiohttp.ClientSession(raise_for_status=True)


async def _post(url: str, body: object) -> object:
    async with _session().post(url, json=body) as response:
        return await response.json(content_type=None)


call_plain, call_steps, call_child, call_fanout = (
    partial(_post, f"{URL}/bench/{handler}") for handler in ("echo", "steps", "parent", "fanout")
)


async def call_add(key: str) -> object:
    """Add 1 to a key's total, and return that."""
    return await _post(f"{URL}/totals/{key}/add", 1)


async def prepare(_name: str) -> None:
    """Register the worker, as soon as it and the server have started."""
    end_s = time.monotonic() + READY_S
    while True:
        try:
            await _post(
                f"{os.environ['BENCH_ADMIN_URL']}/deployments",
                {"uri": f"http://127.0.0.1:{os.environ['GRANIAN_PORT']}"},
            )
            await call_plain(1)
        except aiohttp.ClientError:
            if time.monotonic() > end_s:
                raise
            await asyncio.sleep(0.1)
        else:
            return


async def leave() -> None:
    """Disconnect."""
    await _session().close()
