"""What idle nodes ask of their store, by the server's own count. Writes its rows into idle.json, for the report.

Each row has its own server. They are measured at the same time, since counts don't depend on the machine's load.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path

from places import Places
from processes import Failed, Workers

from callboard.backends.clock import SystemClock
from callboard.backends.store.sql.poll_interval import QUIET_S
from callboard.config.stores import migrate_store, open_store

HERE = Path(__file__).resolve().parent
STORES = {
    "postgresql": "PostgreSQL",
    "pgbouncer": "PostgreSQL behind PgBouncer",
    "mariadb": "MariaDB",
    "mysql": "MySQL",
    "redis": "Redis",
}
START_LIMIT_S = 120.0
POLL_S = 0.2


class IdleCluster:
    """Nodes with the default settings, on a new server."""

    def __init__(self, store: str, nodes: int, cleanup: ExitStack) -> None:
        """Start them, and wait until all have a session and one leads. Raises Failed."""
        self._places = cleanup.enter_context(Places())
        self._kind = "postgresql" if store == "pgbouncer" else store
        self._url = self._places.fresh(self._kind)
        self._places.start_counters(self._kind)
        if store != "redis":
            migrate_store(self._url)
        variables = {name: value for name, value in os.environ.items() if not name.startswith("CALLBOARD_")}
        variables["CALLBOARD_STORE"] = self._places.behind_pgbouncer() if store == "pgbouncer" else self._url
        variables["PYTHONPATH"] = str(HERE)
        command = [sys.executable, "-m", "callboard", "node", "--app", "idle_app", "--queue", "default:5"]
        commands = [[*command, "--node-id", f"n{number}"] for number in range(nodes)]
        self._workers = Workers(commands, variables, self._places.folder())
        cleanup.callback(self._workers.stop)
        self._await_start(nodes)

    def _await_start(self, nodes: int) -> None:
        end_s = time.monotonic() + START_LIMIT_S
        with closing(open_store(self._url, SystemClock())) as store:
            while not store.fence().owner or len(store.sessions()) < nodes:
                self._workers.check()
                if time.monotonic() > end_s:
                    raise Failed(f"the nodes have not started within {START_LIMIT_S:g} s")
                time.sleep(POLL_S)

    def counters(self) -> dict[str, float]:
        """Return the statements and commits so far, and the time. Raises Failed if a node has ended."""
        self._workers.check()
        return {**self._places.counters(self._kind, self._url), "seconds": time.monotonic()}


def rows(stores: list[str], nodes: int, settle_s: float, seconds: float) -> list[list[str]]:
    """Return each store's statements and commits a second."""
    with ExitStack() as cleanup:
        clusters = [IdleCluster(store, nodes, cleanup) for store in stores]
        time.sleep(settle_s)
        starts = [cluster.counters() for cluster in clusters]
        time.sleep(seconds)
        ends = [cluster.counters() for cluster in clusters]
    return [
        [STORES[store], _rate(start, end, "statements"), _rate(start, end, "commits")]
        for store, start, end in zip(stores, starts, ends, strict=True)
    ]


def _rate(start: dict[str, float], end: dict[str, float], name: str) -> str:
    return f"{(end[name] - start[name]) / (end['seconds'] - start['seconds']):.1f}"


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", nargs="+", choices=STORES, default=list(STORES))
    parser.add_argument("--nodes", type=int, default=1)
    parser.add_argument("--settle-s", type=float, default=QUIET_S + 5, help="the quiet time before the count")
    parser.add_argument("--seconds", type=float, default=60.0, help="a minute has each periodic task in it")
    parser.add_argument("--output", type=Path, help="the folder of idle.json")
    options = parser.parse_args()
    found = rows(options.stores, options.nodes, options.settle_s, options.seconds)
    for row in found:
        print("{}: {} statements and {} commits a second".format(*row))
    if options.output:
        (options.output / "idle.json").write_text(json.dumps(found, indent=1) + "\n")


if __name__ == "__main__":
    main()
