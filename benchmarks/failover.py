"""How long a cluster has no leader, by cluster backend. Writes its rows into failover.json, for the report.

The leader is frozen by SIGSTOP, which looks like a lost machine. After `kill -9`, the nodes of the same machine would
see that its process has ended, and not wait for its lease.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import TYPE_CHECKING

import measure
from places import Places
from processes import Failed, Workers

from callboard.backends.clock import SystemClock
from callboard.config.stores import migrate_store, open_store

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.ports import JobStore

HERE = Path(__file__).resolve().parent
BACKENDS = {"postgresql": "PostgreSQL", "redis": "Redis", "etcd": "etcd", "consul": "Consul", "zookeeper": "ZooKeeper"}
NODES = ("n1", "n2", "n3")
LEASE_TTL_S = 2
"""The shortest lease that etcd grants by default."""
LIMIT_S = 60.0
POLL_S = 0.005
SETTLE_S = 0.5
"""The time for a node that has started or resumed to stand for election."""


def row(places: Places, backend: str, freezes: int) -> list[str]:
    """Freeze the leader so many times, and then stop it."""
    is_store = backend in {"postgresql", "redis"}
    url = places.fresh(backend if is_store else "postgresql")
    if backend != "redis":
        migrate_store(url)
    variables = {name: value for name, value in os.environ.items() if not name.startswith("CALLBOARD_")}
    variables |= {"CALLBOARD_STORE": url, "CALLBOARD_LEASE_TTL": str(LEASE_TTL_S), "PYTHONPATH": str(HERE)}
    with ExitStack() as cleanup:
        if not is_store:
            variables["CALLBOARD_CLUSTER"] = _start_backend(backend, cleanup)
        store = cleanup.enter_context(closing(open_store(url, SystemClock())))
        command = [sys.executable, "-m", "callboard", "node", "--app", "startup_app", "--queue", "default:1"]
        nodes = {}
        for name in NODES:
            nodes[name] = Workers([[*command, "--node-id", name]], variables, places.folder())
            cleanup.callback(nodes[name].stop)

        def has_started() -> bool:
            for node in nodes.values():
                node.check()
            return _leader(store) in nodes and len(store.sessions()) == len(nodes)

        _await(has_started, "the nodes have not started")
        lost_s = []
        for number in range(freezes):
            time.sleep(number / freezes * LEASE_TTL_S / 3)  # each at another point between two renewals of the lease
            lost_s.append(_takeover_s(store, nodes, signal.SIGSTOP))
        stopped_s = _takeover_s(store, nodes, signal.SIGTERM)
    return [BACKENDS[backend], measure.spread(lost_s, 1), f"{stopped_s:.2f}"]


def _start_backend(backend: str, cleanup: ExitStack) -> str:
    import servers  # noqa: PLC0415 - from tests/, which places.py adds to the path

    return cleanup.enter_context(closing(getattr(servers, backend)())).start().url


def _takeover_s(store: JobStore, nodes: dict[str, Workers], number: signal.Signals) -> float:
    """Signal the leader, and return the seconds until the store has accepted another."""
    time.sleep(SETTLE_S)
    leader, begun_s = _leader(store), time.monotonic()
    nodes[leader].send_signal(number)
    try:
        _await(lambda: _leader(store) in nodes.keys() - {leader}, f"no other node leads after {number.name}")
        return time.monotonic() - begun_s
    finally:
        nodes[leader].send_signal(signal.SIGCONT)


def _leader(store: JobStore) -> str | None:
    """Return the name of the node whose term the store has last accepted."""
    boot_id = store.fence().owner
    return next((one.info.node for one in store.sessions() if one.info.boot_id == boot_id), None)


def _await(condition: Callable[[], bool], failure: str) -> None:
    end_s = time.monotonic() + LIMIT_S
    while not condition():
        if time.monotonic() > end_s:
            raise Failed(f"{failure} within {LIMIT_S:g} s")
        time.sleep(POLL_S)


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--backends", nargs="+", choices=BACKENDS, default=list(BACKENDS))
    parser.add_argument("--freezes", type=int, default=3)
    parser.add_argument("--output", type=Path, help="the folder of failover.json")
    options = parser.parse_args()
    rows = []
    with Places() as places:
        for backend in options.backends:
            rows.append(row(places, backend, options.freezes))
            print("{}: {} s after the leader is lost, {} s after it stops".format(*rows[-1]), flush=True)
    if options.output:
        (options.output / "failover.json").write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
