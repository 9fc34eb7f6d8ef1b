"""One Celery app on its own worker and on a node, with four processes and the same Redis.

.venv/bin/python benchmarks/celery_broker.py
"""

from __future__ import annotations

import argparse
import json
import os
import random
import signal
import statistics
import subprocess
import sys
import time
from pathlib import Path

import measure
import venvs
from places import Places
from processes import PEERS, Failed, Workers
from report import CELERY_HEAD

COMMANDS = {"Celery's worker": ("-m", "celery", "-A", "celery_tasks", "worker"),
            "callboard": ("-m", "callboard", "node", "--celery", "celery_tasks")}
_DIGITS = (0, 2, 0, 2, 0)
_LINE_BYTES = 32
_WAIT_S = 300.0


def trial(places: Places, place: str, contender: str, tasks: int, *, acks_late: bool) -> list[float]:
    """Send a backlog, drain it, and return the figures in the order of the table. Raises Failed."""
    (packages,) = venvs.python_of("celery").parents[1].glob("lib/python*/site-packages")
    url, folder, server = places.fresh(place), places.folder(), places.pid(place)
    (done := folder / "done").touch()
    env = {name: value for name, value in os.environ.items() if not name.startswith(("CALLBOARD_", "CELERY_"))} | {
        "PYTHONPATH": f"{PEERS}{os.pathsep}{packages}", "PYTHONDONTWRITEBYTECODE": "", "CALLBOARD_STORE": url,
        "CELERY_BROKER_URL": "callboard://" if contender == "callboard" else url,
        "BENCH_ACKS_LATE": "1" if acks_late else ""}
    server_s = measure.cpu_s(server)
    push_s, push_cpu_s = map(float, subprocess.check_output(
        [sys.executable, "-m", "celery_tasks", str(tasks)], env=env, cwd=folder, timeout=_WAIT_S).split())
    push_cpu_s += measure.cpu_s(server) - server_s
    workers = Workers([[sys.executable, *COMMANDS[contender]]], env, folder)

    def wait_for(count: int) -> tuple[int, float]:
        end_s = time.monotonic() + _WAIT_S
        while done.stat().st_size < count * _LINE_BYTES:
            workers.check()
            if time.monotonic() > end_s:
                raise Failed(f"{contender} has not run {count} tasks in {_WAIT_S:g} s")
            time.sleep(0.01)
        cpu_s = workers.cpu_s() + measure.cpu_s(server)
        return done.stat().st_size // _LINE_BYTES, cpu_s

    try:
        (first, before_s), (_, after_s) = wait_for(1), wait_for(tasks)
        pss_mb = workers.memory().pss_mb
    finally:
        workers.stop()
    fields = list(map(int, done.read_text().split()))
    if sorted(fields[::2]) != list(range(tasks)):
        raise Failed(f"{contender} has not run each task once")
    return [measure.rate(fields[1::2]), 1000 * (after_s - before_s) / max(tasks - first, 1), (tasks - 1) / push_s,
            1000 * push_cpu_s / tasks, pss_mb]


def main() -> None:
    """Measure both in random order, and print the table."""
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))  # which ends the server and the worker, too
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repetitions", type=int, default=3)
    parser.add_argument("--tasks", type=int, default=4_000)
    parser.add_argument("--place", choices=("redis-everysec", "redis"), default="redis-everysec")
    parser.add_argument("--output", type=Path, help="a folder for celery_broker.json")
    options, load, rows = parser.parse_args(), os.getloadavg()[0], []
    with Places() as places:
        for acks_late in (True, False):
            found: dict[str, list[list[float]]] = {name: [] for name in COMMANDS}
            for _ in range(options.repetitions):
                for name in random.sample(list(COMMANDS), len(COMMANDS)):
                    found[name].append(trial(places, options.place, name, options.tasks, acks_late=acks_late))
            columns = {name: list(map(list, zip(*trials, strict=True))) for name, trials in found.items()}
            rows += [[str(acks_late), name, *map(measure.spread, values, _DIGITS)] for name, values in columns.items()]
            rows.append([str(acks_late), "ratio", *(f"{statistics.median(ours) / statistics.median(theirs):.2f}"
                                                    for theirs, ours in zip(*columns.values(), strict=True))])
    print(f"{measure.table(CELERY_HEAD, rows)}\n\nLoad: {load:.1f} at the start, {os.getloadavg()[0]:.1f} at the end.")
    if options.output:
        (options.output / "celery_broker.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
