"""Streams beside DBOS's, on one PostgreSQL: the time from `emit` to a reader, and pieces a second.

.venv/bin/python benchmarks/streams.py
"""

from __future__ import annotations

import argparse
import json
import os
import random
import signal
import subprocess
import sys
from pathlib import Path

import measure
import venvs
from places import Places
from report import STREAMS_HEAD

PEERS = Path(__file__).parent / "peers"
CONTENDERS = {
    "callboard": ("callboard", {}),
    "DBOS": ("dbos", {}),
    "DBOS, notifying each 1 ms": ("dbos", {"BENCH_COALESCE_S": "0.001"}),
}
_DIGITS = (1, 1, 1, 1, 0, 3)
_WAIT_S = 300.0


def trial(places: Places, contender: str, seconds: float) -> list[float]:
    """Return one contender's figures, in the order of the table."""
    name, more = CONTENDERS[contender]
    python, folder = str(venvs.python_of(name)), places.folder()
    url = places.fresh("postgresql")
    env = {
        **os.environ,
        **more,
        "BENCH_URL": url,
        "CALLBOARD_STORE": url,
        "CALLBOARD_LOG_LEVEL": "warning",
        "PYTHONPATH": os.pathsep.join([str(PEERS), str(PEERS.parent)]),
    }

    def run(*arguments: object) -> list:
        return json.loads(
            subprocess.run(
                [python, "-m", "streamwork", name, *map(str, arguments)],
                env=env,
                cwd=folder,
                stdout=subprocess.PIPE,
                timeout=_WAIT_S,
                check=True,
            ).stdout
        )

    with subprocess.Popen([python, *run()], env=env, cwd=folder, stdout=sys.stderr) as worker:
        try:
            return run(seconds, worker.pid, places.pid("postgresql"))
        finally:
            worker.terminate()


def main() -> None:
    """Measure all contenders in random order, and print the table."""
    signal.signal(signal.SIGTERM, lambda _number, _frame: sys.exit(1))  # which ends the server and the worker, too
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--repetitions", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3.0, help="how long each stream emits")
    parser.add_argument("--output", type=Path, help="a folder for streams.json")
    options, load = parser.parse_args(), os.getloadavg()[0]
    found: dict[str, list[list[float]]] = {name: [] for name in CONTENDERS}
    with Places() as places:
        for _ in range(options.repetitions):
            for name in random.sample(list(CONTENDERS), len(CONTENDERS)):
                found[name].append(trial(places, name, options.seconds))
    rows = [
        [name, *(measure.spread([one[column] for one in trials], digits) for column, digits in enumerate(_DIGITS))]
        for name, trials in found.items()
    ]
    print(f"{measure.table(STREAMS_HEAD, rows)}\n\nLoad: {load:.1f} at the start, {os.getloadavg()[0]:.1f} at the end.")
    if options.output:
        (options.output / "streams.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
