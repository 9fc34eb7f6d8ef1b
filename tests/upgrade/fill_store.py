"""Fills a store as its users do: two nodes, a program, an operator; both nodes are killed at their work.

Runs by callboard bd7c242; `make_stored.py` starts it, in an empty folder, with the store's address as
CALLBOARD_STORE. It takes a file's name, for what that version's commands tell of all this.
"""

from __future__ import annotations

import atexit
import io
import json
import os
import signal
import socket
import subprocess
import sys
import time
from contextlib import redirect_stdout
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

import upgrade_app as app

import callboard
from callboard import Unique
from callboard.cli.main import run

if TYPE_CHECKING:
    from collections.abc import Callable

# The machine's name is nobody's business: it is stored with each node.
RUN = "import socket; socket.gethostname = lambda: 'shop.example'; from callboard.__main__ import main; main()"
FOR_YEARS_S = 300_000_000  # until the summer of 2036
EVERYTHING = {
    "none": None,
    "yes": True,
    "small": -1,
    "large": 2**63,
    "part": 0.1,
    "text": "Grüße, 世界 \N{WAVING HAND SIGN}",
    "bytes": b"\x00\xff",
    "list": [1, [2, [3]]],
    "dict": {"a b": {"1": []}},
    "instant": datetime(2026, 2, 28, 23, 59, 59, 123456, tzinfo=UTC),
}


@callboard.job(name="of_a_later_version")
def later() -> None:
    """The nodes' app has no such job."""


def start_node(name: str, *queues: str, flags: tuple[str, ...] = ()) -> subprocess.Popen[bytes]:
    flags = (*flags, "--lease-ttl=2", "--session-ttl=2", *(f"--queue={queue}" for queue in queues))
    node = subprocess.Popen(
        [sys.executable, "-c", RUN, "node", "--app", "upgrade_app", "--node-id", name, *flags], start_new_session=True
    )
    atexit.register(node.kill)
    return node


def until(happened: Callable[[], object], what: str) -> None:
    end_s = time.monotonic() + 60
    while not happened():
        if time.monotonic() > end_s:
            raise SystemExit(f"this did not happen: {what}")
        time.sleep(0.05)


def command(*args: str) -> object:
    with redirect_stdout(io.StringIO()) as printed:
        code = run([*args, "--json"])
    if code:
        raise SystemExit(f"{args} ended with {code}")
    return json.loads(printed.getvalue())


class Shop:
    """The store while it is filled."""

    def __init__(self, url: str) -> None:
        self.client = callboard.Client(url)
        self.queue = callboard.configure(url)
        self.ids: list[str] = []

    def push(self, job_id: str, job: object, **options: object) -> str:
        self.ids.append(job_id)
        return self.queue.push(job, id=job_id, **options)

    def wait(self, job_id: str, state: str, *, begun: bool = False) -> None:
        def there() -> object:
            found = self.client.store.job(job_id)
            return found and found.state.name == state and (found.progress or not begun)

        until(there, f"{job_id} is {state}")

    def before(self) -> None:
        """For a later release: before the first node starts."""

    def early(self) -> None:
        """For a later release: before the first job here is pushed."""

    def meanwhile(self) -> None:
        """For a later release: while a node leads."""

    def without_leader(self) -> None:
        """For a later release: when both nodes are dead."""

    def questions(self) -> list[tuple[str, ...]]:
        """Commands that tell of all this."""
        return [*(("job", job_id) for job_id in self.ids), ("failed", "list"), ("schedule", "list"), ("status",)]

    def work(self) -> None:
        """What ended while nodes ran, and what was under way when they were killed."""
        Path("hold").touch()
        self.before()
        leader = start_node("node-1", "default:2", "orders:1", "held:2")
        self.early()
        self.push("completed", app.add.bind(2, b=3))
        self.wait("completed", "COMPLETED")
        other = start_node("node-2", "given:2")
        self.push("everything", app.echo.bind(EVERYTHING), headers={"request": "8b1f"}, tags=["all", "types"])
        self.push("failed", app.fail.bind("no such shop"))
        self.push("failed-order", app.Order(7, []))
        self.push("retried", app.fail_once.bind("the line was busy"))
        self.push("cancelled", app.add.bind(0, 0), delay=3600)
        self.client.cancel("cancelled")
        self.push("expired", app.add.bind(0, 0), queue="nobody", expires=0.1)
        self.push("unknown", later.bind())
        self.push("running", app.hold.bind(), queue="held")
        self.push("running-once", app.hold.bind(), queue="held", at_most_once=True)
        self.push("at-node-2", app.add.bind(1, 1), queue="given")
        for job_id, state in (
            ("everything", "COMPLETED"),
            ("failed", "FAILED"),
            ("failed-order", "FAILED"),
            ("retried", "DELAYED"),
            ("expired", "CANCELLED"),
            ("at-node-2", "COMPLETED"),
        ):
            self.wait(job_id, state)
        for job_id in ("running", "running-once"):
            self.wait(job_id, "RUNNING", begun=True)
        self.meanwhile()
        other.send_signal(signal.SIGSTOP)
        self.push("assigned", app.add.bind(4, 4), queue="given")
        self.wait("assigned", "ASSIGNED")
        for node in (leader, other):
            node.kill()
            node.wait()
        self.without_leader()

    def leave(self) -> None:
        """What waits, and an operator's orders."""
        self.push("delayed", app.add.bind(5, 5), delay=30)
        self.push("for-years", app.add.bind(6, 6), delay=FOR_YEARS_S)
        self.push("ready", app.Order(8, ["tea", "cups"]), timeout=20, max_attempts=5, retry_after=3)
        self.push("careful", app.add.bind(7, 7), at_most_once=True, expires=FOR_YEARS_S, result_ttl=0)
        for priority in (-5, 5, 0):
            self.push(
                f"priority{priority:+}", app.report.bind(f"priority {priority:+}"), queue="ranks", priority=priority
            )
        for job_id, key in (
            ("holds-key", "invoice:1"),
            ("holds-key-for-years", Unique("year", period=FOR_YEARS_S)),
            ("holds-key-until-started", Unique("next", until="started")),
        ):
            self.push(job_id, app.add.bind(8, 8), unique=key, queue="keys")
        self.client.pause("paused")
        self.push("in-paused-queue", app.report.bind("paused"), queue="paused")
        command("limit", "bounded", "--max-depth", "2", "--aging", "60")
        for number in (1, 2):
            self.push(f"in-bounded-queue-{number}", app.report.bind(f"bounded {number}"), queue="bounded")
        self.client.scale("default", 3)
        self.client.scale("orders", 2, "node-1")
        self.client.drain("node-9")
        with callboard.Scheduler(self.queue) as scheduler:
            scheduler.add(
                app.report.bind("cron"),
                "* * * * *",
                "every-minute",
                missed="once",
                window=FOR_YEARS_S,
                queue="cron",
                tags=["cron"],
            )
            scheduler.add(app.add.bind(9, b=9), "30 2 29 2 *", timezone="Europe/Berlin")


def main(kind: type[Shop], told: str) -> None:
    socket.gethostname = lambda: "shop.example"
    shop = kind(os.environ["CALLBOARD_STORE"])
    shop.work()
    shop.leave()
    lines = [json.dumps([" ".join(args), command(*args)], ensure_ascii=False) for args in shop.questions()]
    Path(told).write_text("[\n" + ",\n".join(lines) + "\n]\n")


if __name__ == "__main__":
    main(Shop, *sys.argv[1:])
