"""Throughput under a key's limit: `benchmarks/keys.py [--stores sqlite,redis,postgresql,mariadb] [--job-ms 80]`.

Two nodes with 30 asyncio slots each. In turn, on one server: jobs under a key that lets 20 run, and the same jobs
without a key on 20 slots. From their push to their last result.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import callboard

HERE = Path(__file__).parent
LIMIT, SLOTS = 20, 30


@callboard.job(name="keys.call")
async def call(seconds: float) -> None:
    """Wait, as for an API."""
    await asyncio.sleep(seconds)


def cluster(url: str, slots: int, cleanup: ExitStack) -> callboard.Queue:
    """Two nodes with so many slots each, once both are there."""
    client = cleanup.enter_context(callboard.Client(url))
    client.limit_key("api", running=LIMIT)
    env = os.environ | {"CALLBOARD_STORE": url, "CALLBOARD_LOG_LEVEL": "error"}
    for name in ("n1", "n2"):
        node = subprocess.Popen(
            [
                sys.executable,
                "-m",
                "callboard",
                "node",
                "--app",
                "keys",
                "--node-id",
                name,
                "--executor",
                "asyncio",
                "--queue",
                f"default:{slots}",
            ],
            cwd=HERE,
            env=env,
        )
        cleanup.callback(node.wait)
        cleanup.callback(node.terminate)
    while client.status().slots < 2 * slots:
        time.sleep(0.2)  # nothing tells a client that a node has joined
    queue = callboard.connect(url)
    cleanup.callback(queue.close)
    return queue


def jobs_per_s(queue: callboard.Queue, jobs: int, job_s: float, key: str | None) -> float:
    """Push, and wait for all results."""
    begun_s = time.perf_counter()
    queue.results(queue.push_many([call.bind(job_s) for _ in range(jobs)], limit=key), timeout=600)
    return jobs / (time.perf_counter() - begun_s)


def main() -> None:
    """Measure one store after the other, and print a table of medians."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", default="sqlite,redis,postgresql,mariadb")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=600)
    parser.add_argument("--job-ms", type=float, default=80.0)
    parser.add_argument("--output", type=Path, help="a folder for keys.json")
    options = parser.parse_args()
    sys.path.append(str(HERE.parent / "tests"))
    import growth  # noqa: PLC0415 - nodes import this file, and need none of it
    from measure import table  # noqa: PLC0415 - as above

    rows: list[list[str]] = []
    for kind in options.stores.split(","):
        with ExitStack() as cleanup:
            plain, limited = growth.addresses(kind, cleanup)
            both = (cluster(plain, LIMIT // 2, cleanup), None), (cluster(limited, SLOTS, cleanup), "api")
            turns = [
                [jobs_per_s(queue, options.jobs, options.job_ms / 1000, key) for queue, key in both]
                for _ in range(options.turns)
            ]
        slots, limit = (statistics.median(values) for values in zip(*turns, strict=True))
        rows.append([kind, f"{slots:,.0f}", f"{limit:,.0f}", f"{limit / slots:.2f}"])
    print(table(["jobs a second", f"{LIMIT} slots", f"a limit of {LIMIT}", "ratio"], rows))
    if options.output:
        (options.output / "keys.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
