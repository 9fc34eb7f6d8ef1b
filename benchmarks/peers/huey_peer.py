"""Huey, on Redis or SQLite as the address says: 10 worker threads, no results."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import work
from huey import RedisHuey, SqliteHuey

if TYPE_CHECKING:
    from collections.abc import Iterable

URL = os.environ["BENCH_URL"]
huey = (
    SqliteHuey("bench", filename=URL.removeprefix("sqlite:///"), results=False)
    if URL.startswith("sqlite")
    else RedisHuey("bench", url=URL, results=False)
)
TASKS = {name: huey.task()(body) for name, body in work.PLAIN.items()}
WORKER = ["-m", "huey.bin.huey_consumer", "huey_peer.huey", "-w", "10", "-k", "thread", "-q"]


def push(name: str, arguments: work.Arguments) -> None:
    """One task."""
    TASKS[name](**arguments)


def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """One after the other: it has no other way (`map` does the same)."""
    for arguments in every:
        push(name, arguments)


def later(numbers: Iterable[int], delay_s: float) -> None:
    """With a delay."""
    for n in numbers:
        TASKS["noop"].schedule(kwargs={"n": n}, delay=delay_s)
