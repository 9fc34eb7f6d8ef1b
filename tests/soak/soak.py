"""Run mixed jobs on two nodes that are deployed and killed. Check each outcome, the ledger, and that nothing grows."""

import argparse
import itertools
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import psycopg
import redis
import servers
from kit import eventually
from soak_checks import Sample, growth_errors, last_quarters, ledger_errors
from soak_scenarios import WAIT_S, Shop

import callboard

SLOTS = 3
RETENTION_S = 90
LEASE_TTL_S = 20
"""Long enough that a busy machine does not end the term of the leader that is measured."""
SAMPLES = 120
GROWTH_MINUTES_MIN = 30
RESTARTS = {
    2: (True, signal.SIGTERM),
    4: (True, signal.SIGKILL),
    SAMPLES: (True, signal.SIGKILL),
    **{number: (False, signal.SIGKILL if number % 20 else signal.SIGTERM) for number in range(10, SAMPLES, 10)},
}
"""After which sample a node is restarted: whether the leader, and how. One leader lives long, so its growth shows."""


def show(text):
    print(text, flush=True)  # noqa: T201 - a script


class Nodes:
    """Two nodes. Each start has a new version of the app."""

    def __init__(self, client, url, folder):
        self._client, self._url, self._folder = client, url, folder
        self._versions = itertools.count(1)
        self._processes = {}
        self.kills = 0
        self._start()
        self._start()

    def _start(self):
        name = f"v{next(self._versions)}"
        command = [
            sys.executable,
            "-m",
            "callboard",
            "node",
            "--app",
            "soak_app",
            "--queue",
            f"default:{SLOTS}",
            "--node-id",
            name,
            "--app-version",
            name,
            "--log-level",
            "warning",
            "--lease-ttl",
            str(LEASE_TTL_S),
        ]
        env = os.environ | {"CALLBOARD_STORE": self._url, "SHOP_DATABASE": self._url}
        with (self._folder / "nodes.log").open("a") as log:
            self._processes[name] = subprocess.Popen(command, cwd=self._folder, stdout=log, stderr=log, env=env)

    def _leader(self):
        def find():
            assert all(one.poll() is None for one in self._processes.values()), "a node has ended by itself"
            name = self._client.status().leader
            return name if name in self._processes else None

        return eventually(find, WAIT_S, "a node leads")

    def leader_mb(self):
        """Return its anonymous memory. Pages of libraries come and go with the machine's other work."""
        status = Path(f"/proc/{self._processes[self._leader()].pid}/status").read_text()
        return sum(map(int, re.findall(r"^(?:RssAnon|RssShmem|VmSwap):\s*(\d+)", status, re.MULTILINE))) * 1024 / 1e6

    def restart(self, of_leader, how):
        leader = self._leader()
        name = next(name for name in self._processes if (name == leader) == of_leader)
        show(f"{how.name} to {name}; {leader} leads")
        self._processes[name].send_signal(how)
        self._processes[name].wait(WAIT_S)
        del self._processes[name]
        self.kills += how == signal.SIGKILL
        self._start()

    def close(self):
        for process in self._processes.values():
            process.kill()
            process.wait()


def query(url, statement):
    with psycopg.connect(url) as connection:
        cursor = connection.execute(statement)
        return [row[0] for row in cursor] if cursor.description else []


def store_mb(url):
    """Return Redis's memory for data, or the size of PostgreSQL's tables and indexes with their dead rows."""
    if url.startswith("redis"):
        with redis.Redis.from_url(url, protocol=2) as server:
            return server.info("memory")["used_memory_dataset"] / 1e6
    return (
        sum(query(url, "SELECT pg_total_relation_size(relid) FROM pg_stat_user_tables WHERE relname <> 'invoices'"))
        / 1e6
    )


def sample_and_restart(nodes, url, minutes):
    started_s, samples = time.monotonic(), []
    for number in range(1, SAMPLES + 1):
        time.sleep(max(0.0, started_s + 60 * minutes * number / SAMPLES - time.monotonic()))
        samples.append(Sample((time.monotonic() - started_s) / 60, nodes.leader_mb(), store_mb(url)))
        if number % 4 == 0:
            show("minute {:.1f}: leader {:.1f} MB, store {:.2f} MB".format(*samples[-1]))
        if number in RESTARTS:
            nodes.restart(*RESTARTS[number])
    return samples


@contextmanager
def load(mix, options):
    """Start scenarios during the block, and wait for them at its end. Yield the list of their errors."""
    errors, threads, stop = [], [], threading.Event()

    def play(scenario, number):
        try:
            scenario(number)
        except Exception as error:  # noqa: BLE001 - it fails the soak at the end
            errors.append(f"{scenario.__name__} {number}: {error!r}")
            show(errors[-1])

    def start_scenarios():
        chance = random.Random(options.seed)
        # In shuffled rounds: with independent draws, the store's size would vary by chance.
        scenarios = (scenario for _ in itertools.count() for scenario in chance.sample(mix, len(mix)))
        while not stop.wait(1 / options.rate):
            threads.append(threading.Thread(target=play, args=(next(scenarios), len(threads) + 1), daemon=True))
            threads[-1].start()

    starter = threading.Thread(target=start_scenarios)
    starter.start()
    try:
        yield errors
    finally:
        stop.set()
        starter.join()
    for thread in threads:
        thread.join()
    show(f"{len(threads)} scenarios, {len(errors)} with a wrong outcome")


def soak(url, folder, options):
    """Return what went wrong."""
    shutil.copy(Path(__file__).with_name("soak_app.py"), folder)
    ledger = folder / "ledger.txt"
    ledger.touch()
    with callboard.Client(url) as client:
        client.set_retention(completed=RETENTION_S, failed=RETENTION_S, ids=RETENTION_S)
        client.limit_key("rate:*", rate=5, per=2)
        client.limit_key("tokens", rate=100, per=2)
        if options.store == "postgresql":
            query(url, "CREATE TABLE invoices (number integer)")
        shop = Shop(client)
        with closing(Nodes(client, url, folder)) as nodes:
            with load(shop.mix(options.store), options) as errors:
                samples = sample_and_restart(nodes, url, options.minutes)
            with suppress(AssertionError):  # the ledger's check names what is missing
                eventually(lambda: shop.expected <= set(ledger.read_text().splitlines()), 60, "the last effects")
    lines = ledger.read_text().splitlines()
    show(f"{len(lines)} effects, {len(lines) - len(set(lines))} of them repeated, after {nodes.kills} kills")
    errors += ledger_errors(lines, shop.expected, nodes.kills * SLOTS)
    if shop.invoices and sorted(query(url, "SELECT number FROM invoices")) != sorted(shop.invoices):
        errors.append("a transactional step did not commit exactly once")
    if options.minutes < GROWTH_MINUTES_MIN:
        show(f"growth is not judged: that takes {GROWTH_MINUTES_MIN} minutes")
        return errors
    for name, means in zip(("third", "fourth"), last_quarters(samples), strict=True):
        show(f"{name} quarter: leader {means.leader_mb:.1f} MB, store {means.store_mb:.2f} MB")
    return errors + growth_errors(samples)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--store", choices=("postgresql", "redis"), default="postgresql")
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--rate", type=float, default=1.0, help="scenarios a second")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    if min(options.minutes, options.rate) <= 0:
        parser.error("--minutes and --rate must be above 0")
    folder = Path(tempfile.mkdtemp(prefix="callboard-soak-"))
    show(f"{options.minutes:g} minutes on {options.store}; the ledger and the nodes' log are in {folder}")
    with getattr(servers, options.store)() as server:
        errors = soak(server.url, folder, options)
    if errors:
        sys.exit("\n".join(["soak: failed", *errors]))
    shutil.rmtree(folder)
    show("soak: passed")


if __name__ == "__main__":
    main()
