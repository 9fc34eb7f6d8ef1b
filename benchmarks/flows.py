"""The cost of workflows, limit keys and tenants: `benchmarks/flows.py [--stores sqlite,redis,postgresql,mariadb]`.

- A chord of 10,000 jobs beside 10,000 plain ones, in turn: pushed, and run to the end.
- The same of plain jobs while a million others wait for a key, and without them, in turn on one server.
- How soon a tenant's job starts behind the 100,000 that another one pushed, of 100 ms each on 10 slots.

CPU is that of all that take part: who pushes, the node and its children; not the server's.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING, Any

import growth
from measure import cpu_s, table
from versions import ended

import callboard

if TYPE_CHECKING:
    from collections.abc import Callable

HERE = Path(__file__).parent
KEY, CHUNK, NUMBERS = "busy", 50_000, 4_000_000
SLOW_S = 0.1


class Place:
    """One store with a node of its own, which has 10 slots for the queue `default`."""

    def __init__(self, url: str, cleanup: ExitStack) -> None:
        self.client = cleanup.enter_context(callboard.Client(url))
        self.queue = callboard.connect(url)
        command = [sys.executable, "-m", "callboard", "node", "--app", "flowjobs", "--queue", "default:10"]
        self.node = subprocess.Popen(
            command,
            stdout=subprocess.DEVNULL,
            env=os.environ | {"CALLBOARD_STORE": url, "CALLBOARD_LOG_LEVEL": "warning"},
        )
        cleanup.callback(self.node.wait)
        cleanup.callback(self.node.terminate)


@dataclass
class Run:
    """The jobs, and the evidence in which each has a number of its own."""

    noop: Any
    slow: Any
    marks: memoryview
    next: int = 1

    def take(self, count: int) -> range:
        """So many new numbers."""
        self.next += count
        return range(self.next - count, self.next)

    def timed(self, place: Place, count: int, push: Callable[[Place, range], object]) -> tuple[float, float]:
        """Push, and wait until all have run; microseconds of wall time and of CPU for each job."""
        numbers = self.take(count)
        cpu = time.process_time() + cpu_s(place.node.pid)
        begun_s = time.perf_counter()
        push(place, numbers)
        ended(self.marks, numbers.start, count)
        took_s = time.perf_counter() - begun_s
        return took_s / count * 1e6, (time.process_time() + cpu_s(place.node.pid) - cpu) / count * 1e6

    def plain(self, place: Place, numbers: range) -> None:
        """Push jobs that have nothing to do with each other."""
        place.queue.push_many(self.noop.bind(n=n) for n in numbers)

    def chord(self, place: Place, numbers: range) -> None:
        """Push a chord."""
        *jobs, last = (self.noop.bind(n=n) for n in numbers)
        place.queue.push(callboard.chord(jobs, last))


def chords(run: Run, places: list[Place], options: argparse.Namespace) -> list[str]:
    """Chords and plain jobs in turn."""
    found: dict[str, list[tuple[float, float]]] = {"plain": [], "chord": []}
    for _ in range(options.turns):
        for name, push in (("plain", run.plain), ("chord", run.chord)):
            found[name].append(run.timed(places[0], options.wide + 1, push))
    return compared(f"a job of a chord of {options.wide:,}", found["plain"], found["chord"])


def behind(run: Run, places: list[Place], options: argparse.Namespace) -> list[str]:
    """Fill one place with jobs that wait for a key, and run plain ones on both in turn."""
    _, full = places
    full.client.limit_key(KEY, rate=1, per=86_400)
    for _ in range(0, options.waiting, CHUNK):
        full.queue.push_many((run.noop.bind(n=0) for _ in range(CHUNK)), limit=KEY)
    found: tuple[list[tuple[float, float]], ...] = ([], [])
    for turn in range(2 * options.turns):
        for number in (0, 1) if turn % 2 else (1, 0):
            found[number].append(run.timed(places[number], options.jobs, run.plain))
    return compared(f"a plain job while {options.waiting:,} wait for a key", *found)


def compared(what: str, before: list[tuple[float, float]], after: list[tuple[float, float]]) -> list[str]:
    """A row: medians and ratios."""
    (a, cpu_a), (b, cpu_b) = (
        [statistics.median(values) for values in zip(*rows, strict=True)] for rows in (before, after)
    )
    return [what, f"{a:,.0f} us", f"{b:,.0f} us", f"{b / a:.2f}", f"{cpu_b / cpu_a:.2f}"]


def flood(run: Run, places: list[Place], options: argparse.Namespace) -> list[str]:
    """Another tenant's jobs behind a flood."""
    place = places[0]
    first = run.take(1).start
    for _ in range(0, options.flood, CHUNK):
        place.queue.push_many((run.slow.bind(n=first) for _ in range(CHUNK)), tenant="flood")
    ended(run.marks, first, 1)
    times_s = []
    for number in run.take(20):
        Event().wait(0.05)
        pushed_ns = time.monotonic_ns()
        place.queue.push(run.slow.bind(n=number), tenant="other")
        times_s.append((ended(run.marks, number, 1)[0] - pushed_ns) / 1e9 - SLOW_S)
    return [
        f"start behind another tenant's {options.flood:,} jobs",
        "",
        f"{statistics.median(times_s):.2f} s, at most {max(times_s):.2f}",
        "",
        "",
    ]


SCENARIOS = {"chords": chords, "behind": behind, "flood": flood}


def main() -> None:
    """Measure one store after the other, and print tables."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--stores", default="sqlite,redis,postgresql,mariadb")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--wide", type=int, default=9_999, help="jobs of a chord, without its callback")
    parser.add_argument("--jobs", type=int, default=20_000, help="plain ones, at a time")
    parser.add_argument("--waiting", type=int, default=1_000_000, help="jobs that wait for a key")
    parser.add_argument("--flood", type=int, default=100_000)
    parser.add_argument("--only", default="chords,behind,flood")
    options = parser.parse_args()
    if "BENCH_EVIDENCE" not in os.environ:  # again, with what jobs and servers need
        with tempfile.TemporaryDirectory(prefix="callboard-flows-") as folder:
            path = Path(folder, "evidence")
            with path.open("wb") as file:
                file.truncate(8 * NUMBERS)
            own = {"BENCH_EVIDENCE": str(path), "PYTHONPATH": f"{HERE}:{HERE}/peers:{HERE.parent}/tests"}
            sys.exit(subprocess.call([sys.executable, *sys.argv], env=os.environ | own))
    import evidence  # noqa: PLC0415 - it reads the environment
    import flowjobs  # noqa: PLC0415 - as above

    for kind in options.stores.split(","):
        with ExitStack() as cleanup:
            places = [Place(url, cleanup) for url in growth.addresses(kind, cleanup)]
            run = Run(flowjobs.noop, flowjobs.slow, evidence.MARKS)
            rows = [SCENARIOS[name](run, places, options) for name in options.only.split(",")]
            evidence.MARKS[:] = memoryview(bytearray(8 * NUMBERS)).cast("q")
            print(f"\n{kind}, {options.turns} turns, load {os.getloadavg()[0]:.1f}\n")
            print(table(["", "without", "with", "ratio", "of CPU"], rows), flush=True)


if __name__ == "__main__":
    main()
