"""The cost of stored cron entries on SQLite: of an idle leader's check, a tick, a page and a tenant's list.

    python benchmarks/cron_entries.py 1000 100000

It prints the median CPU time of the thread that does the work, and the SQL statements that it has run.
"""

from __future__ import annotations

import sqlite3
import sys
import tempfile
import threading
import time
from collections import Counter
from queue import SimpleQueue
from statistics import median
from typing import TYPE_CHECKING, Any, Final
from unittest import mock

import callboard
from callboard.actors.scheduler import Scheduler
from callboard.config.settings import NodeSettings
from callboard.core.kv.values import Change
from callboard.core.scheduling.cron_format import entry_put
from callboard.core.scheduling.cron_reads import read_schedules, upcoming_schedules
from callboard.core.scheduling.cron_ticks import rebuild_index
from callboard.core.storage.job_states import in_parts
from callboard.pushes.cron_entries import with_name
from callboard.runtime.node import Node

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_SAMPLES: Final = 9
_statements: Final = Counter[int]()
_connect: Final = sqlite3.connect


@callboard.job
def sync(customer: str) -> None:
    """Do nothing."""


def _counting(*args: Any, **options: Any) -> sqlite3.Connection:
    connection: sqlite3.Connection = _connect(*args, **options)
    connection.set_trace_callback(lambda _: _statements.update([threading.get_ident()]))
    return connection


def _cost(call: Callable[[], object]) -> tuple[float, int]:
    statements, started_s = _statements[threading.get_ident()], time.thread_time()
    call()
    return (time.thread_time() - started_s) * 1000, _statements[threading.get_ident()] - statements


def _show(what: str, costs: Sequence[tuple[float, int]]) -> None:
    ms, statements = (median(column) for column in zip(*costs, strict=True))
    sys.stdout.write(f"  {what:<28}{ms:>10.2f} ms{statements:>10,.0f} statements\n")


def _fill(queue: callboard.Queue, size: int) -> None:
    """Store entries without their index, as the last release does, since one `put` each would wait for the disk."""
    queue.schedules.put("first", sync.bind("acme"), "0 6 29 2 *")
    (row,) = read_schedules(queue.store)
    for part in in_parts(range(size - 1)):
        queue.store.apply_changes([Change([entry_put(with_name(row, f"sync:{number}")) for number in part])])


def _lead(queue: callboard.Queue) -> None:
    """Measure a leader's checks, first with nothing due and then with one entry due at each."""
    costs: SimpleQueue[tuple[float, int]] = SimpleQueue()
    check = Scheduler.fire_cron

    def measured(actor: Scheduler) -> float:
        costs.put(_cost(lambda: check(actor)))
        return 1.0

    with mock.patch.object(Scheduler, "fire_cron", measured):
        node = Node(NodeSettings(app=(), store=queue.url, role="leader", log_style="off"))
        node.start()
        try:
            _show("an idle leader's check", [costs.get() for _ in range(_SAMPLES)])
            queue.schedules.put("often", sync.bind("acme"), "@every 1s")
            _show("a check with one tick", [costs.get() for _ in range(_SAMPLES)])
        finally:
            node.stop(5.0)
            node.wait()
            node.close()


def measure(size: int) -> None:
    """Print the costs with so many entries."""
    sys.stdout.write(f"{size:,} entries\n")
    with tempfile.TemporaryDirectory() as folder, callboard.connect(f"sqlite:///{folder}/jobs.db") as queue:
        _fill(queue, size)
        _show("indexing them, once", [_cost(lambda: list(rebuild_index(queue.store)))])
        calls: dict[str, Callable[[], object]] = {
            "put": lambda: queue.schedules.put("own", sync.bind(str(time.time())), "@yearly", tenant="acme"),
            "list(tenant=...)": lambda: queue.schedules.list(tenant="acme"),
            "reading a page of 100": lambda: upcoming_schedules(queue.store, 100),
        }
        for what, call in calls.items():
            _show(what, [_cost(call) for _ in range(_SAMPLES)])
        _lead(queue)


if __name__ == "__main__":
    with mock.patch.object(sqlite3, "connect", _counting):
        for entries in sys.argv[1:]:
            measure(int(entries))
