"""Time `callboard migrate`: `benchmarks/migration.py [--stores sqlite,redis] [--jobs 1000000]`.

The last release fills an empty store with waiting jobs, on a server that is durable as documented. Then the command
runs as an operator would run it, and is timed from its start to its end.
"""

from __future__ import annotations

import argparse
import os
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import measure
from places import Places

import callboard

sys.path.append(str(Path(__file__).parent.parent / "tests" / "upgrade"))
import old_version

FILL = """
import os, sys, callboard
from callboard.config.stores import migrate_store

@callboard.job
def noop(n): pass

url = os.environ["CALLBOARD_STORE"]
if url.startswith(("postgresql", "mariadb")):
    migrate_store(url)
callboard.connect(url).push_many(noop.bind(n) for n in range(int(sys.argv[1])))
"""


def timed_s(arguments: list[str], variables: dict[str, str], folder: Path) -> float:
    """Run a Python to its end; what it says is no part of the table."""
    started_s = time.perf_counter()
    subprocess.run([sys.executable, *arguments], env=os.environ | variables, cwd=folder, stdout=sys.stderr, check=True)
    return time.perf_counter() - started_s


def row(places: Places, kind: str, jobs: int, release: dict[str, str]) -> list[str]:
    """Fill a store of this kind, and carry it over; `release`: the variables of a process of the old version."""
    url, folder = places.fresh(kind), places.folder()
    filled_s = timed_s(["-c", FILL, str(jobs)], {"CALLBOARD_STORE": url, **release}, folder)
    took_s = timed_s(["-m", "callboard", "migrate"], {"CALLBOARD_STORE": url}, folder)
    with closing(callboard.connect(url)) as queue:
        if (found := queue.stats().pending_jobs) != jobs:
            sys.exit(f"{kind}: {jobs:,} jobs were stored, and {found:,} wait now")
    return [kind, f"{jobs:,}", f"{filled_s:.1f}", f"{took_s:.1f}", f"{jobs / took_s:,.0f}"]


def main() -> None:
    """Measure, and print the table."""
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))  # which ends the servers, too
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", default="sqlite,redis,postgresql,mariadb")
    parser.add_argument("--jobs", type=int, default=1_000_000)
    options = parser.parse_args()
    with Places() as places:
        release = old_version.unpack(places.folder(), old_version.SECOND)
        rows = [row(places, kind, options.jobs, release) for kind in options.stores.split(",")]
    print(measure.table(["store", "waiting jobs", "filled in, s", "migrated in, s", "jobs/s"], rows))


if __name__ == "__main__":
    main()
