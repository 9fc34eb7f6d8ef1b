"""callboard, as shipped, on the store that BENCH_URL names; BENCH_SLOTS jobs at a time; BENCH_POOL is its executor.

With BENCH_TRACEPARENT, pushes carry a trace's header, as by callboard.tracing.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

import work

import callboard

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

URL = os.environ["BENCH_URL"]
JOBS = {name: callboard.job(body) for name, body in {**work.PLAIN, "http": work.http}.items()}
NODE = ["-m", "callboard", "node", "--app", "callboard_peer", "--executor", os.environ.get("BENCH_POOL", "process")]
if work.REAL:  # the node is stopped while jobs are pushed
    NODE += ["--lease-ttl", "120", "--session-ttl", "240"]
WORKER = [*NODE, "--queue", f"default:{work.SLOTS}"]
LEADER = [*NODE, "--role", "leader"]
APART = [*WORKER, "--role", "worker"]
opened: list[callboard.Queue] = []

if trace := os.environ.get("BENCH_TRACEPARENT"):

    @callboard.around_push
    def traced(push: callboard.Push) -> Iterator[None]:
        """A header for each push."""
        push.headers["traceparent"] = trace
        yield


def enter() -> None:
    """Connect, once."""
    if not opened:
        opened.append(callboard.connect(URL))


def leave() -> None:
    """Disconnect."""
    for queue in opened:
        queue.close()


def setup() -> None:
    """Make its tables, by a call that each release has."""
    if URL.startswith(("postgresql", "mariadb", "mysql")):
        callboard.connect(URL).close()


def push(name: str, arguments: work.Arguments) -> None:
    """One job."""
    opened[0].push(JOBS[name].bind(**arguments))


def push_many(name: str, every: Iterable[work.Arguments]) -> None:
    """In its form for many."""
    bind = JOBS[name].bind
    opened[0].push_many(bind(**arguments) for arguments in every)


def later(numbers: Iterable[int], delay_s: float) -> None:
    """In its form for many, with a delay."""
    opened[0].push_many([JOBS["noop"].bind(n=n) for n in numbers], delay=delay_s)


@callboard.job
def _steps(numbers: list[int]) -> None:
    for n in numbers:
        callboard.current_job().step(f"step {n}", work.noop, n)


@callboard.job
def _receives(n: int) -> None:
    work.once(n)
    callboard.current_job().receive("go")
    work.noop(n + 1)


@callboard.job
def _child() -> None:
    """Do nothing."""


@callboard.job
def _runs(n: int) -> None:
    work.once(n)
    callboard.current_job().run("child", _child.bind())
    work.noop(n + 1)


def push_plain(numbers: list[int], _group: str) -> None:
    """Push a job."""
    opened[0].push(JOBS["noop"].bind(*numbers))


def push_tenant(numbers: list[int], group: str) -> None:
    """Push a tenant's job."""
    opened[0].push(JOBS["noop"].bind(*numbers), tenant=group)


def push_key(numbers: list[int], group: str) -> None:
    """Push a job whose key lets one run at a time."""
    opened[0].push(JOBS["noop"].bind(*numbers), limit=group)


push_own_key = push_key


def push_serial(numbers: list[int], group: str) -> None:
    """Push a job that runs after all earlier ones of its key."""
    opened[0].push(JOBS["noop"].bind(*numbers), serial=group)


def push_steps(numbers: list[int], _group: str) -> None:
    """Push a job with a step for each number."""
    opened[0].push(_steps.bind(numbers))


def push_chain(numbers: list[int], _group: str) -> None:
    """Push jobs that follow each other."""
    opened[0].push(callboard.chain(*map(JOBS["noop"].bind, numbers)))


def push_chord(numbers: list[int], _group: str) -> None:
    """Push jobs, of which the last one waits for all others."""
    *jobs, callback = map(JOBS["noop"].bind, numbers)
    opened[0].push(callboard.chord(jobs, callback))


def receive(n: int) -> str:
    """Push a job that waits for `send`, and return its id."""
    return opened[0].push(_receives.bind(n))


def send(job_id: str) -> None:
    """Send what that job waits for."""
    opened[0].send(job_id, "go")


def run(n: int) -> str:
    """Push a job that runs another one, and return its id."""
    return opened[0].push(_runs.bind(n))
