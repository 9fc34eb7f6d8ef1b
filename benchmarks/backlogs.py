"""Does a long backlog behind keys or tenants slow admission down? `benchmarks/backlogs.py [--stores sqlite,redis]`.

One thread does the leader's rounds and a node's store calls, and runs no job. One server holds a tenth of the backlog,
and another all of it. They take turns, so that a busy machine slows both. A round admits and completes jobs of the
backlog, or plain jobs beside it. Writes its rows into backlogs.json, for the report.
"""

from __future__ import annotations

import argparse
import json
import time
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

import measure
from places import Places
from report import BACKLOGS_HEAD

from callboard.actors.leader.admission import AdmissionControl
from callboard.actors.leader.workflows import settle
from callboard.backends.clock import SystemClock
from callboard.config.stores import migrate_store, open_store
from callboard.core.limits.start_permits import take_permits
from callboard.core.records import (
    Assignment,
    LeaderWait,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    Plan,
    PoolReport,
    QueueShare,
    TermClaim,
)
from callboard.core.storage.key_spec import KeySpec, Tenant, pack_key_spec

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.ports import JobStore

LIMITED, PLAIN = "limited", "plain"
ROUNDS, WARM_ROUNDS, SLOTS, ROUND_MAX = 30, 5, 10, 20
PUSH_MAX = 2_000


class Backlog(NamedTuple):
    """Waiting jobs. `spec` gets a job's number."""

    title: str
    jobs: int
    spec: Callable[[int], KeySpec]


BACKLOGS = (
    Backlog("100,000 jobs behind 10 keys", 100_000, lambda n: KeySpec(LIMITED, (f"key {n % 10}",))),
    Backlog("20,000 tenants", 20_000, lambda n: KeySpec(LIMITED, tenant=Tenant(f"tenant {n}"))),
)


class Cluster:
    """A leader and one node, as calls to a store."""

    def __init__(self, store: JobStore) -> None:
        self._store, self._numbers = store, count()
        self._epoch = store.begin_term(TermClaim("leader", "bench", 1, "boot"))
        pools = [PoolReport(queue, (QueueShare(queue),), SLOTS, ROUND_MAX) for queue in (LIMITED, PLAIN)]
        self._session = store.open_session(NodeInfo("node", "boot"), 3_600.0, pools)
        self._admission = AdmissionControl(store)

    def push(self, jobs: int, backlog: Backlog | None = None) -> None:
        """Push jobs of a backlog, or plain ones."""
        for first in range(0, jobs, PUSH_MAX):
            numbers = [next(self._numbers) for _ in range(min(PUSH_MAX, jobs - first))]
            self._store.push(
                [
                    NewJob(
                        f"j{n:08}",
                        "work",
                        LIMITED if backlog else PLAIN,
                        b"\x81\xa1n\x01",
                        gate=backlog and pack_key_spec(backlog.spec(n)),
                    )
                    for n in numbers
                ]
            )

    def round_us(self, queue: str) -> float:
        """Admit, assign and complete some jobs of a queue, and return the microseconds for each."""
        if queue == PLAIN:
            self.push(ROUND_MAX)
        begun_s = time.perf_counter()
        settle(self._store, self._epoch, PUSH_MAX, self._admission)
        plan = Plan((Assignment(self._session, queue, queue, ROUND_MAX),), wait=LeaderWait.END)
        jobs = list(self._store.assign(self._epoch, plan, self._session).taken)
        take_permits(self._store, [job for job in jobs if job.limited])
        self._store.finish(self._session, [Outcome(job.held, OutcomeKind.COMPLETED) for job in jobs])
        return (time.perf_counter() - begun_s) * 1e6 / len(jobs)


@contextmanager
def filled(places: Places, kind: str, backlog: Backlog, jobs: int) -> Generator[Cluster]:
    """Yield a cluster in which so many jobs of a backlog wait."""
    url = places.fresh(kind)
    if kind not in {"sqlite", "redis"}:
        migrate_store(url)
    with closing(open_store(url, SystemClock())) as store:
        cluster = Cluster(store)
        cluster.push(jobs, backlog)
        yield cluster


def row(kind: str, backlog: Backlog, small: Places, big: Places) -> list[str]:
    """Measure one backlog on one store."""
    cells = [kind, backlog.title]
    with filled(small, kind, backlog, backlog.jobs // 10) as tenth, filled(big, kind, backlog, backlog.jobs) as whole:
        for queue in (LIMITED, PLAIN):
            rounds = [(tenth.round_us(queue), whole.round_us(queue)) for _ in range(WARM_ROUNDS + ROUNDS)]
            tenth_us, whole_us = map(median, zip(*rounds[WARM_ROUNDS:], strict=True))
            cells += f"{tenth_us:,.0f}", f"{whole_us:,.0f}", f"{whole_us / tenth_us:.2f}"
    return cells


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stores", default="sqlite,redis,postgresql,mariadb")
    parser.add_argument("--output", type=Path, help="a folder for backlogs.json")
    options = parser.parse_args()
    with Places() as small, Places() as big:
        rows = [row(kind, backlog, small, big) for kind in options.stores.split(",") for backlog in BACKLOGS]
    print(measure.table(BACKLOGS_HEAD, rows))
    if options.output:
        (options.output / "backlogs.json").write_text(json.dumps(rows))


if __name__ == "__main__":
    main()
