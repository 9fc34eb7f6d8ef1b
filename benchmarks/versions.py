"""This tree beside another checkout of callboard, in turns: ratios that a change is judged by.

Each turn is a process of the checkout's own Python, with an empty store, so that neither warms up for the other.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from itertools import product
from pathlib import Path
from threading import Event
from typing import TYPE_CHECKING

from measure import cpu_s, digits_for, percentile, rate, spread, table, tree

if TYPE_CHECKING:
    from types import ModuleType

FIGURES = {
    "push, jobs/s": True,
    "single push, ms": False,
    "drain, jobs/s": True,
    "idle p50, ms": False,
    "idle p95, ms": False,
    "node CPU, us a job": False,
    "children CPU, us a job": False,
    "push and drain, us a job": False,
}
"""The measures of a turn, and whether more is better."""
SINGLE, LOST_S = 1_000, 120.0
WORKS = {
    "together": "empty jobs of one push_many",
    "singly": "empty jobs, pushed one by one",
    "large": "jobs of one push_many with 10 KiB of arguments each",
    "steps": "durable steps, 50 in a job, which count as its jobs",
}


def ended(marks: memoryview, first: int, count: int) -> list[int]:
    """Wait until these jobs have run; when, in nanoseconds."""
    end_s, pause = time.monotonic() + LOST_S, Event()
    while not all(times := marks[first : first + count].tolist()):
        if time.monotonic() > end_s:
            sys.exit(f"{times.count(0):,} of {count:,} jobs did not run within {LOST_S:g} s")
        pause.wait(0.0005 if count == 1 else 0.05)
    return times


def push(peer: ModuleType, work: str, numbers: range) -> None:
    """The jobs of a drain."""
    if work == "singly":
        for number in numbers:
            peer.push("noop", {"n": number})
    elif work == "steps":
        for at in range(0, len(numbers), 50):
            peer.push_steps(list(numbers[at : at + 50]), "")
    elif work == "large":
        peer.push_many("payload", ({"n": number, "text": "x" * peer.work.LENGTH} for number in numbers))
    else:
        peer.push_many("noop", ({"n": number} for number in numbers))


def turn(jobs: int, pings: int, work: str) -> dict[str, float]:
    """All figures, once, by the callboard that this Python imports; evidence and store stand in the environment."""
    import callboard_peer as peer  # noqa: PLC0415 - it reads the environment, and only a turn has one
    from evidence import MARKS  # noqa: PLC0415

    peer.setup()
    peer.enter()
    begun_s = time.perf_counter()
    for number in range(SINGLE):
        peer.push("noop", {"n": number})
    single_s = time.perf_counter() - begun_s
    node = subprocess.Popen(
        [sys.executable, *peer.WORKER],
        stdout=subprocess.DEVNULL,
        env=os.environ | {"CALLBOARD_STORE": peer.URL, "CALLBOARD_LOG_LEVEL": "warning"},
    )
    try:
        ended(MARKS, 0, SINGLE)
        idle_ms = []
        for number in range(SINGLE, SINGLE + pings):
            Event().wait(0.005)  # the node is idle again
            pushed_ns = time.monotonic_ns()
            peer.push("noop", {"n": number})
            idle_ms.append((ended(MARKS, number, 1)[0] - pushed_ns) / 1e6)
        first = SINGLE + pings
        store = peer.opened[0].store
        store.set_paused("default", paused=True)
        begun_s = time.perf_counter()
        push(peer, work, range(first, first + jobs))
        bulk_s = time.perf_counter() - begun_s
        before_s, own_before_s = cpu_s(node.pid), own_cpu_s(node.pid)
        store.set_paused("default", paused=False)
        drain = rate(ended(MARKS, first, jobs))
        own_s = own_cpu_s(node.pid) - own_before_s
        children_s = cpu_s(node.pid) - before_s - own_s
    finally:
        node.terminate()
        node.wait()
    return dict(
        zip(
            FIGURES,
            (
                jobs / bulk_s,
                1000 * single_s / SINGLE,
                drain,
                statistics.median(idle_ms),
                percentile(idle_ms, 0.95),
                own_s / jobs * 1e6,
                children_s / jobs * 1e6,
                (bulk_s / jobs + 1 / drain) * 1e6,
            ),
            strict=True,
        )
    )


def own_cpu_s(pid: int) -> float:
    """Of the node's first process, without its children."""
    return cpu_s(pid) - sum(cpu_s(child) for child in tree(pid)[1:] if parent(child) == pid)


def parent(pid: int) -> int:
    """Of a process; 0 when it has ended."""
    try:
        return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    except OSError:
        return 0


def run(python: str, url: str, executor: str, options: argparse.Namespace, variables: list[str]) -> dict[str, float]:
    """One turn of one checkout."""
    peers = Path(__file__).parent / "peers"
    own = dict(one.split("=", 1) for one in variables)
    with tempfile.TemporaryDirectory(prefix="callboard-bench-") as folder:
        marks = Path(folder, "evidence")
        with marks.open("wb") as file:
            file.truncate(8 * (SINGLE + options.pings + options.jobs))
        output = subprocess.run(
            [
                python,
                __file__,
                "--turn",
                "--jobs",
                str(options.jobs),
                "--pings",
                str(options.pings),
                "--work",
                options.work,
                "-",
            ],
            cwd=folder,
            env=os.environ
            | {
                "PYTHONPATH": f"{peers}:{peers.parent}",
                "BENCH_URL": url,
                "BENCH_POOL": executor,
                "BENCH_EVIDENCE": str(marks),
            }
            | own,
            stdout=subprocess.PIPE,
            check=True,
        ).stdout
    return dict(json.loads(output))


def paired_ratio(this: list[float], other: list[float]) -> tuple[float, float, float]:
    """Return the geometric mean of the turns' ratios, and the bounds at two standard errors from it."""
    logs = [math.log(max(one, 1e-9) / max(two, 1e-9)) for one, two in zip(this, other, strict=True)]
    error = 2 * statistics.stdev(logs) / math.sqrt(len(logs)) if len(logs) > 1 else math.inf
    mean = statistics.mean(logs)
    return math.exp(mean), math.exp(mean - error), math.exp(mean + error)


def ratios(this: dict[str, list[float]], other: dict[str, list[float]]) -> str:
    """Return a table of the measures that both checkouts have, with the ratio of their medians."""
    rows = [
        [
            name,
            *(spread(values, digits_for(values)) for values in (other[name], this[name])),
            f"{statistics.median(this[name]) / before:.2f}",
        ]
        for name in this
        if name in other and (before := statistics.median(other[name]))
    ]
    return table(["measure", "other", "this", "this / other"], rows)


def main() -> None:
    """Measure in turns, and print medians and the ratio of neighbouring turns."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("other", help="the other checkout, installed (git worktree add FOLDER COMMIT; make install)")
    parser.add_argument("--stores", default="sqlite,redis", help="sqlite, redis, postgresql, mariadb; with commas")
    parser.add_argument("--executors", default="process,thread")
    parser.add_argument("--turns", type=int, default=5)
    parser.add_argument("--jobs", type=int, default=60_000, help="of a drain")
    parser.add_argument(
        "--work",
        choices=WORKS,
        default="together",
        help="of a drain: " + "; ".join(f"{name}: {what}" for name, what in WORKS.items()),
    )
    parser.add_argument("--pings", type=int, default=300, help="jobs pushed to an idle node, one at a time")
    parser.add_argument(
        "--set",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a variable for this tree's turns alone: what a setting costs",
    )
    parser.add_argument("--turn", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.turn:
        print(json.dumps(turn(options.jobs, options.pings, options.work)))
        return
    from places import Places  # noqa: PLC0415 - servers are for the whole run

    pythons = {"other": f"{options.other}/.venv/bin/python", "this": sys.executable}
    with Places() as places:
        for kind, executor in product(options.stores.split(","), options.executors.split(",")):
            found: dict[str, list[dict[str, float]]] = {"other": [], "this": []}
            for number in range(options.turns):
                for who in sorted(pythons, reverse=bool(number % 2)):
                    variables = options.set if who == "this" else []
                    found[who].append(run(pythons[who], places.fresh(kind), executor, options, variables))
            rows = []
            for figure, more in FIGURES.items():
                other, this = ([one[figure] for one in found[who]] for who in ("other", "this"))
                ratio, low, high = paired_ratio(this, other)
                rows.append(
                    [
                        figure,
                        *(
                            f"{statistics.median(values):,.2f} ({min(values):,.2f}-{max(values):,.2f})"
                            for values in (other, this)
                        ),
                        f"{ratio:.2f} ({low:.2f}-{high:.2f})",
                        "level" if low <= 1 <= high else "better" if (ratio > 1) == more else "worse",
                    ]
                )
            print(f"\n{kind}, {executor}, {options.turns} turns\n")
            print(table(["figure", "other", "this", "ratio", ""], rows), flush=True)


if __name__ == "__main__":
    main()
