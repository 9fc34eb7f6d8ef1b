"""The cost of sleeping jobs to an idle node, and to the latency of other jobs.

    .venv/bin/python benchmarks/sleepers.py sqlite redis --jobs 100000

It starts these stores; an address names an empty store of yours. Needs Linux, for the node's CPU time.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

import callboard

PINGS = 50


@callboard.job(name="sleepers.waits")
def waits() -> float:
    """Return the time at which the job resumed."""
    callboard.current_job().receive("go")
    return time.time()


@callboard.job(name="sleepers.plain")
def plain() -> float:
    """Return the time at which the job started."""
    return time.time()


def cpu_percent(pid: int, seconds: float) -> float:
    """Of one core, by all threads of the node's own process."""

    def used_s() -> float:
        return sum(int(task.read_text().split()[0]) for task in Path(f"/proc/{pid}/task").glob("*/schedstat")) / 1e9

    before_s = used_s()
    time.sleep(seconds)
    return 100 * (used_s() - before_s) / seconds


def put_to_sleep(queue: callboard.Queue, jobs: int, node: subprocess.Popen[bytes]) -> list[str]:
    """Their ids, once all wait."""
    ids = queue.push_many(waits.bind() for _ in range(jobs))
    while any(row.ready or row.assigned or row.running for row in queue.store.counts()):
        if node.poll() is not None:
            sys.exit(f"the node has ended with {node.returncode}")
        time.sleep(0.5)
    return ids


def median_ms(queue: callboard.Queue, ids: list[str] | None) -> float:
    """From the send to these jobs, or else from a push, until the job's code has gone on."""
    took_ms: list[float] = []
    for number in range(PINGS):
        time.sleep(0.05)
        began_s = time.time()
        if ids is None:
            job_id = queue.push(plain.bind())
        else:
            queue.send(job_id := ids[number], "go")
        took_ms.append(1000 * (queue.result(job_id, timeout=30) - began_s))
    return statistics.median(took_ms)


def measure_store(url: str, jobs: int, idle_s: float) -> list[str]:
    """Measure with a few sleeping jobs and with many, and return the table's cells."""
    command = [sys.executable, "-m", "callboard", "node", "--app", "sleepers"]
    # A node takes no address with a password as an argument.
    env = {"PYTHONPATH": str(Path(__file__).parent), "CALLBOARD_STORE": url, "CALLBOARD_LOG_LEVEL": "error"}
    idle, push_ms, send_ms = [], [], []
    with callboard.connect(url) as queue, subprocess.Popen(command, env=os.environ | env) as node:
        try:
            for count in (PINGS, jobs):
                ids = put_to_sleep(queue, count, node)
                idle.append(f"{cpu_percent(node.pid, idle_s):.2f}")
                push_ms.append(median_ms(queue, None))
                send_ms.append(median_ms(queue, ids))
        finally:
            node.terminate()
    return [f"{jobs:,}", *idle, *(f"{many / few:.2f}" for few, many in (push_ms, send_ms))]


def main() -> None:
    """Print a table with a row for each store."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("stores", nargs="+")
    parser.add_argument("--jobs", type=int, default=100_000)
    parser.add_argument("--idle-s", type=float, default=20.0)
    parser.add_argument("--output", type=Path, help="a folder for sleepers.json")
    given = parser.parse_args()
    from measure import table  # noqa: PLC0415 - the node imports this file, and needs none of it
    from places import Places  # noqa: PLC0415 - as above
    from report import SLEEPERS_HEAD  # noqa: PLC0415 - as above

    with Places() as places:
        rows = [
            [
                store.partition(":")[0],
                *measure_store(store if ":" in store else places.fresh(store), given.jobs, given.idle_s),
            ]
            for store in given.stores
        ]
    print(table(SLEEPERS_HEAD, rows))
    if given.output:
        (given.output / "sleepers.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
