"""RQ on Redis: a pool of 10 workers, of the class that BENCH_POOL names; no results."""

from __future__ import annotations

import os
from datetime import timedelta
from itertools import islice
from typing import TYPE_CHECKING

import work
from redis import Redis
from rq import Queue

if TYPE_CHECKING:
    from collections.abc import Iterable

TOGETHER = 500
NOT_KEPT = 0
queue = Queue("bench", connection=Redis.from_url(os.environ["BENCH_URL"]))
WORKER = [
    "-m",
    "rq.cli",
    "worker-pool",
    "bench",
    "--num-workers",
    "10",
    "--url",
    os.environ["BENCH_URL"],
    "--worker-class",
    os.environ.get("BENCH_POOL", "rq.Worker"),
    "--logging-level",
    "WARNING",
]


def push(name: str, arguments: work.Arguments) -> None:
    """One job."""
    queue.enqueue(work.PLAIN[name], kwargs=arguments, result_ttl=NOT_KEPT)


def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """500 in a pipeline."""
    waiting = iter(every)
    while part := list(islice(waiting, TOGETHER)):
        queue.enqueue_many(
            [Queue.prepare_data(work.PLAIN[name], kwargs=arguments, result_ttl=NOT_KEPT) for arguments in part]
        )


def later(numbers: Iterable[int], delay_s: float) -> None:
    """With a delay."""
    for n in numbers:
        queue.enqueue_in(timedelta(seconds=delay_s), work.noop, n, result_ttl=NOT_KEPT)
