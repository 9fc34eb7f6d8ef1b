"""Celery on Redis: a pool of 10 threads or processes, as BENCH_POOL says; no results but those that a chord needs."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import work
from celery import Celery, chain, chord

if TYPE_CHECKING:
    from collections.abc import Iterable

app = Celery("bench", broker=os.environ["BENCH_URL"], backend=os.environ["BENCH_URL"] if work.REAL else None)
app.conf.update(task_ignore_result=True, broker_connection_retry_on_startup=True)
TASKS = {name: app.task(body, name=name) for name, body in work.PLAIN.items()}
COUNTED = app.task(work.noop, name="counted", ignore_result=False)
WORKER = [
    "-m",
    "celery",
    "-A",
    "celery_peer",
    "worker",
    "--pool",
    os.environ.get("BENCH_POOL", "prefork"),
    "--concurrency",
    "10",
]


def push(name: str, arguments: work.Arguments) -> None:
    """One task."""
    TASKS[name].apply_async(kwargs=arguments)


def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """One after the other, by one producer, which saves taking one from the pool for each."""
    with app.producer_pool.acquire(block=True) as producer:
        for arguments in every:
            TASKS[name].apply_async(kwargs=arguments, producer=producer)


def later(numbers: Iterable[int], delay_s: float) -> None:
    """With a countdown, which the workers keep."""
    with app.producer_pool.acquire(block=True) as producer:
        for n in numbers:
            TASKS["noop"].apply_async(kwargs={"n": n}, countdown=delay_s, producer=producer)


def push_plain(numbers: list[int], _group: str) -> None:
    """Push a task."""
    TASKS["noop"].apply_async(numbers)


def push_chain(numbers: list[int], _group: str) -> None:
    """Push tasks that follow each other."""
    chain(*map(TASKS["noop"].si, numbers)).apply_async()


def push_chord(numbers: list[int], _group: str) -> None:
    """Push tasks, of which the last one waits for all others."""
    chord([COUNTED.si(n) for n in numbers[:-1]])(TASKS["noop"].si(numbers[-1]))
