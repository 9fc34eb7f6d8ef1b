"""Start three nodes, send messages to their actors, kill the leader, and change the cluster backend."""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import click
from jobs import square

import callboard
from callboard.messages import AskStatus, PushJobs, Scale

if TYPE_CHECKING:
    from collections.abc import Callable

NAMES = ("n1", "n2", "n3")
SERVICES = ("redis", "etcd", "consul", "zookeeper")
JOBS = 36
SLOTS = 4
WAIT_S = 60
POLL_S = 0.1


class Tour:
    """The steps of docs/actors.md. `cleanup` stops whatever they start."""

    def __init__(self, store: str, cluster: str | None, cleanup: ExitStack) -> None:
        self.store = store
        self.cluster = cluster
        self.cleanup = cleanup
        self.client = cleanup.enter_context(callboard.Client(store, cluster))
        self.nodes: dict[str, callboard.DistributedQueue] = {}

    def start_nodes(self) -> None:
        """Start the nodes, and ask the leader for its actors."""
        heading(f"1. Start three nodes, with the election in {urlsplit(self.cluster or '').scheme or 'the store'}")
        for name in NAMES:
            self._start(name)
        wait_until(lambda: self.client.dispatcher.ask(AskStatus()).leading, "a node leads")
        status = self.client.dispatcher.ask(AskStatus())
        say(f"{status.node} leads. Its actors: {', '.join(status.mailboxes)}")

    def push_one(self) -> None:
        """Push a job by a message."""
        heading("2. Send a message to the dispatcher: PushJobs([square.bind(7)])")
        reply = self.client.dispatcher.ask(PushJobs([square.bind(7)]))
        say(f"{reply}; the result is {self.client.queue.result(reply.ids[0], timeout=WAIT_S)}")

    def scale(self) -> None:
        """Scale by a message, and follow the events until each node's worker has obeyed."""
        heading(f"3. Tell the workers to scale: Scale('default', {SLOTS})")
        self.client.dispatcher.tell(Scale("default", SLOTS))

        heading("4. Follow the actors' events")
        waiting = set(NAMES)
        for event in self.client.events(event="worker.scaled", follow=True):
            say(f"{event['node']} {event['actor']}: {event['event']} from {event['before']} to {event['slots']} slots")
            waiting.discard(event["node"])
            if not waiting:
                break

    def kill_leader(self) -> str:
        """Kill the leader while jobs run, and return its name."""
        heading(f"5. Push {JOBS} jobs, and kill the leader")
        job_ids = self._push_many()
        self.client.queue.result(job_ids[0], timeout=WAIT_S)
        leader = self.client.dispatcher.ask(AskStatus())
        os.kill(leader.pid, signal.SIGKILL)
        say(f"kill -9 {leader.pid} ({leader.node})")
        del self.nodes[leader.node]

        wait_until(lambda: self.client.status().leader in self.nodes, "another node leads")
        say(f"{self.client.status().leader} leads")
        self._check_results(job_ids)
        return leader.node

    def change_backend(self, cluster: str, first: str) -> None:
        """Move the election while jobs run, beginning with the node `first`, which is not running."""
        heading(f"6. Push {JOBS} jobs, and move the election to another backend: a SQLite file")
        others = list(self.nodes)
        self.cluster = cluster
        self._start(first)
        job_ids = self._push_many()

        adopt = ["cluster", "adopt", "--yes", "--store", self.store, "--cluster", cluster]
        subprocess.run([sys.executable, "-m", "callboard", *adopt], check=True, stdout=subprocess.DEVNULL)  # noqa: S603 - our own words
        self.client = self.cleanup.enter_context(callboard.Client(self.store, cluster))
        wait_until(lambda: self.client.status().leader == first, f"{first} leads")
        say(f"the store has adopted the new backend, and {first} leads")

        for name in others:
            self.nodes[name].stop()
            self._start(name)
        self._check_results(job_ids)

    def _start(self, name: str) -> None:
        config = callboard.DistributedConfig(
            node_id=name,
            store=self.store,
            cluster=self.cluster,
            election_timeout=5,
            worker_count=2,
            worker=callboard.WorkerConfig(log_level="critical", restarts=0),  # a killed node stays dead
        )
        self.nodes[name] = self.cleanup.enter_context(callboard.DistributedQueue(config))
        say(f"{name} has started")

    def _push_many(self) -> tuple[str, ...]:
        return self.client.dispatcher.ask(PushJobs([square.bind(number) for number in range(JOBS)])).ids

    def _check_results(self, job_ids: tuple[str, ...]) -> None:
        results = [self.client.queue.result(job_id, timeout=WAIT_S) for job_id in job_ids]
        if results != [number * number for number in range(JOBS)]:
            raise callboard.QueueError(f"the results are wrong: {results}")
        say(f"all {JOBS} jobs have completed")


def heading(text: str) -> None:
    """Print the title of a step."""
    click.secho(f"\n{text}", bold=True)


def say(text: str) -> None:
    """Print a line of a step."""
    click.echo(f"   {text}")


def wait_until(is_true: Callable[[], bool], what: str) -> None:
    """Poll for a condition. Raises QueueError if it takes too long."""
    deadline_s = time.monotonic() + WAIT_S
    while not is_true():
        if time.monotonic() > deadline_s:
            raise callboard.QueueError(f"waited {WAIT_S} s in vain until {what}")
        time.sleep(POLL_S)


def in_own_namespace(cluster: str) -> str:
    """Return the address with a new namespace, so that these nodes can't win the election of a real cluster there."""
    address, _, query = cluster.partition("?")
    options = [option for option in query.split("&") if option and not option.startswith("name=")]
    return f"{address}?{'&'.join([*options, f'name=tour{secrets.token_hex(4)}'])}"


@click.command(help=__doc__)
@click.option("--cluster", envvar="CALLBOARD_CLUSTER", help="Address of Redis, etcd, Consul or ZooKeeper.")
def main(cluster: str | None) -> None:
    """Take the steps in a temporary folder."""
    if cluster and not cluster.startswith(SERVICES):
        raise click.UsageError(f"the backend must be one of {', '.join(SERVICES)}, as in etcd://localhost:2379")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
            tour = Tour(f"sqlite:///{folder}/jobs.db", in_own_namespace(cluster) if cluster else None, cleanup)
            tour.start_nodes()
            tour.push_one()
            tour.scale()
            killed = tour.kill_leader()
            tour.change_backend(f"sqlite:///{folder}/election.db", killed)
    except KeyboardInterrupt:
        sys.exit(130)
    except callboard.QueueError as error:
        click.echo(f"error: {error.message}", err=True)
        sys.exit(error.exit_code)


if __name__ == "__main__":
    main()
