"""callboard under the loads of ../calls.py."""

from __future__ import annotations

import asyncio
from typing import Any

import callboard_peer
from callboard_peer import enter, leave, opened, setup
from callers import STEPS, increment

import callboard

__all__ = ["enter", "leave", "setup"]
WORKER = [__name__ if word == "callboard_peer" else word for word in callboard_peer.WORKER]


@callboard.job
async def _echo(n: int) -> int:
    return n


@callboard.job
async def _increments(n: int) -> int:
    job = callboard.current_job()
    for at in range(STEPS):
        n = await job.astep(f"increment {at}", increment, n)
    return n


@callboard.job(serial="total:{key}")
async def _add(key: str) -> int:  # noqa: ARG001 - for the serial key
    state = callboard.current_job().state
    state["total"] = total = state.get("total", 0) + 1
    return total


@callboard.job
async def _parent(n: int) -> int:
    return await callboard.current_job().arun("echo", _echo.bind(n))


@callboard.job
async def _fanout(numbers: list[int]) -> list[int]:
    job = callboard.current_job()
    return await asyncio.gather(*(job.arun(f"echo {n}", _echo.bind(n)) for n in numbers))


def _caller(job: Any) -> Any:
    async def call(argument: object) -> object:
        job_id = await opened[0].apush(job.bind(argument))
        return await opened[0].aresult(job_id, timeout=600)

    return call


call_plain, call_steps, call_add, call_child, call_fanout = map(_caller, (_echo, _increments, _add, _parent, _fanout))
