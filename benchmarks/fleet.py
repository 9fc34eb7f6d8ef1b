"""What real nodes cost a PostgreSQL with the default limit of connections, by the server's own counts.

    python benchmarks/fleet.py [--nodes 30] [--via direct|pgbouncer|listen]

`listen` is PgBouncer with the options that lead notifications past it. Statements include BEGIN and COMMIT.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

import fleet_app
import psycopg
from places import servers

import callboard

if TYPE_CHECKING:
    from collections.abc import Callable

SETTINGS = {
    "max_connections": "98",
    "superuser_reserved_connections": "0",
    "log_statement": "all",
    "log_parameter_max_length": "0",
    "log_line_prefix": "%d ",
}
"""A default server has 97 connections for its users. The 98th is the meter's."""
SETTLE_S = 25.0
IDLE_S = 20.0
JOBS_PER_NODE = 10
START_S = 300.0
_STATEMENT = re.compile(rb"^callboard LOG:  (?:statement|execute \S+): (.*)", re.MULTILINE)


class Meter:
    """The server's counts. Statements come from its log: pg_stat_statements misses a prepared BEGIN or COMMIT."""

    def __init__(self, connection: psycopg.Connection, log: Path, *, verbose: bool) -> None:
        self._execute, self._log, self._verbose = connection.execute, log, verbose

    def measure(self, action: Callable[[], object]) -> tuple[int, float, list[int]]:
        """Return an action's statements and seconds, and samples of the connections."""
        os.truncate(self._log, 0)
        begun_s, connections = time.monotonic(), []
        with ThreadPoolExecutor(1) as pool:
            done = pool.submit(action)
            while wait([done], 0.2).not_done:
                connections += self._execute(
                    "SELECT count(*) FROM pg_stat_activity WHERE datname = 'callboard' "
                    "AND backend_type = 'client backend'"
                ).fetchone()
            done.result()
        seconds, statements = time.monotonic() - begun_s, Counter(_STATEMENT.findall(self._log.read_bytes()))
        for text, calls in statements.most_common(20) if self._verbose else ():
            print(f"{calls:8} {text.decode()[:110]}")
        return statements.total(), seconds, connections


def start_nodes(ending: ExitStack, url: str, count: int) -> Path:
    """Start nodes of two slots, a few at a time, and return their log."""
    log = Path(ending.enter_context(tempfile.TemporaryDirectory())) / "nodes.log"
    output, nodes = ending.enter_context(log.open("a")), []
    end_s = time.monotonic() + START_S
    while (ready := log.read_text().count("heartbeat.session_opened")) < count:
        if time.monotonic() > end_s or any(node.poll() is not None for node in nodes):
            sys.exit(f"the nodes did not start:\n{log.read_text()[-2000:]}")
        if len(nodes) < min(count, ready + 2):
            nodes.append(
                ending.enter_context(
                    subprocess.Popen(
                        [
                            sys.executable,
                            "-m",
                            "callboard",
                            "node",
                            "--app",
                            "fleet_app",
                            "--queue",
                            "default:2",
                            "--executor",
                            "thread",
                            "--log-format",
                            "json",
                            "--node-id",
                            f"n{len(nodes)}",
                        ],
                        cwd=Path(__file__).parent,
                        env=os.environ | {"CALLBOARD_STORE": url},
                        stderr=output,
                    )
                )
            )
            ending.callback(nodes[-1].terminate)
        time.sleep(0.1)
    for node in nodes:  # so that they stop together
        ending.callback(node.terminate)
    return log


def report(meter: Meter, url: str, nodes: int) -> None:
    """Measure and print. The client counts as being on another machine."""
    statements, seconds, connections = meter.measure(lambda: time.sleep(IDLE_S))
    idle = statements / seconds
    print(
        f"idle, the leader included: {idle / nodes:.1f} statements a second and "
        f"{statistics.mean(connections) / nodes:.2f} connections a node"
    )
    with patch("socket.gethostname", return_value="elsewhere"), callboard.Client(url) as client:

        def net(action: Callable[[], object], times: int) -> int:
            statements, seconds, _ = meter.measure(lambda: [action() for _ in range(times)])
            return round((statements - idle * seconds) / times)

        queue, missing = client.queue, []
        answered = sum(node.reachable for node in client.status().nodes)
        print(f"one status: {net(client.status, 20)} statements; {answered} of {nodes} nodes answer")
        cost = net(lambda: list(client.events(last=10, missing=lambda node, _: missing.append(node))), 1)
        print(f"events: {cost} statements; {len(missing)} nodes are missing")
        client.pause("default")
        ids = queue.push_many([fleet_app.order.bind(number) for number in range(JOBS_PER_NODE * nodes)])
        time.sleep(2)  # until the nodes have reacted to the command
        print(f"one status with a backlog: {net(client.status, 20)} statements")

        def drain() -> None:
            client.resume("default")
            queue.results(ids, timeout=START_S, return_exceptions=True)

        _, seconds, connections = meter.measure(drain)
        print(
            f"{len(ids)} durable jobs at once: {client.status().jobs.failed_jobs} failed, in {seconds:.0f} s, "
            f"with up to {max(connections)} connections"
        )
        for job in queue.jobs(state="failed", limit=5):
            print("   ", job.error)
        queue.close()


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=30)
    parser.add_argument("--via", choices=("direct", "pgbouncer", "listen"), default="direct")
    parser.add_argument("--verbose", action="store_true", help="list the most frequent statements")
    given = parser.parse_args()
    with ExitStack() as ending:
        server = ending.enter_context(servers.postgresql(settings=SETTINGS))
        meter = Meter(
            ending.enter_context(psycopg.connect(server.url_of("postgres"), autocommit=True)),
            server.log,
            verbose=given.verbose,
        )
        url = server.url if given.via == "direct" else ending.enter_context(servers.pgbouncer(server)).url
        log = start_nodes(ending, f"{url}?listen_port={server.port}" if given.via == "listen" else url, given.nodes)
        time.sleep(SETTLE_S)
        report(meter, url, given.nodes)
        events = [json.loads(line) for line in log.read_text().splitlines() if line.startswith("{")]
        troubles = Counter(
            f"{one['event']} {one.get('reason') or one.get('error', '')}"[:200]
            for one in events
            if one["level"] != "info" or one["event"] == "elector.stepped_down"
        )
        for text, times in troubles.most_common(10):
            print(f"{times} x {text}")
        print(f"load average: {os.getloadavg()[0]:.0f}")


if __name__ == "__main__":
    main()
