"""callboard, as shipped, on the store that BENCH_URL names; BENCH_SLOTS jobs at a time; BENCH_POOL is its executor.

With BENCH_TRACEPARENT, pushes carry a trace's header, as by callboard.tracing.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import work

import callboard
from callboard.stores import migrate_store

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

URL = os.environ["BENCH_URL"]
JOBS = {name: callboard.job(body) for name, body in {**work.PLAIN, "http": work.http}.items()}
NODE = ["-m", "callboard", "node", "--app", "callboard_peer", "--executor", os.environ.get("BENCH_POOL", "process")]
WORKER = [*NODE, "--queue", f"default:{work.SLOTS}"]
LEADER = [*NODE, "--role", "leader"]
APART = [*WORKER, "--role", "worker"]
_open: list[callboard.Queue] = []

if trace := os.environ.get("BENCH_TRACEPARENT"):
    @callboard.around_push
    def traced(push: callboard.Push) -> Iterator[None]:
        """A header for each push."""
        push.headers["traceparent"] = trace
        yield


def enter() -> None:
    """Connect, once."""
    if not _open:
        _open.append(callboard.connect(URL))


def leave() -> None:
    """Disconnect."""
    for queue in _open:
        queue.close()


def setup() -> None:
    """Its tables, where an operator makes them."""
    if URL.startswith(("postgresql", "mariadb")):
        migrate_store(URL)


def push(name: str, arguments: work.Arguments) -> None:
    """One job."""
    _open[0].push(JOBS[name].bind(**arguments))


def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """In its form for many."""
    bind = JOBS[name].bind
    _open[0].push_many(bind(**arguments) for arguments in every)


def later(numbers: Iterable[int], delay_s: float) -> None:
    """In its form for many, with a delay."""
    _open[0].push_many([JOBS["noop"].bind(n=n) for n in numbers], delay=delay_s)
