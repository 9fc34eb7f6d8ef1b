"""The throughput and cost of one leader: `benchmarks/leader.py [--nodes 1,10,100,1000]`.

Nodes are sessions in a Redis without processes: each has one pool of 10 slots for 10 of 100 queues. The leader's round
is the real one (survey, decision, assign), as fast as it goes; what the nodes do between two rounds (take, finish, as
many new jobs as went) is not timed. Then the calls that each node makes while nothing happens, by their cost to the
server. Writes its rows into leader.json, for the report. Last, and only printed: rounds for one job each, as a
cluster with little to do has them.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

from callboard.actors.leader.session_cache import SessionCache
from callboard.backends.clock import SystemClock
from callboard.config.stores import open_store
from callboard.core.config import NodeConfig
from callboard.core.leader.assignment import Credits, plan
from callboard.core.records import (
    Held,
    NewJob,
    NodeInfo,
    Outcome,
    OutcomeKind,
    PoolReport,
    QueueShare,
    SessionId,
    TermClaim,
)

if TYPE_CHECKING:
    from callboard.core.ports import JobStore

HERE = Path(__file__).parent
QUEUES, QUEUES_EACH, SLOTS, CAPACITY = 100, 10, 10, 20
WAITING = 50
"""Ready jobs of each queue at the start of a round."""
ROUNDS = 12
SINGLE_ROUNDS = 100
CALLS = 3_000
CONFIG = NodeConfig("n", ())


@dataclass(frozen=True)
class Round:
    """Seconds of one round's parts, the server's CPU time for it, and the jobs that it gave away."""

    survey_s: float
    decision_s: float
    assign_s: float
    server_s: float
    jobs: int

    @property
    def rate(self) -> float:
        """Jobs a second, if it did nothing else."""
        return self.jobs / (self.survey_s + self.decision_s + self.assign_s)


class Crowd:
    """Sessions on a store, and their leader."""

    def __init__(self, store: JobStore, nodes: int, server_pid: int) -> None:
        self.store = store
        self._server = Path(f"/proc/{server_pid}/schedstat")
        self.epoch = store.begin_term(TermClaim("leader", "bench", 1, "boot-leader"))
        self._session_cache = SessionCache(store)
        self._credits = Credits()
        self._pushed = 0
        self._pools: dict[SessionId, PoolReport] = {}
        for node in range(nodes):
            first = node * QUEUES_EACH % QUEUES
            shares = tuple(QueueShare(f"q{number:02}") for number in range(first, first + QUEUES_EACH))
            pool = PoolReport(shares[0].queue, shares, SLOTS, CAPACITY)
            session = store.open_session(NodeInfo(f"n{node}", f"boot-{node}"), 3_600.0, [pool])
            self._pools[session] = pool
        self._push({f"q{number:02}": WAITING for number in range(QUEUES)})

    def _push(self, wanted: dict[str, int]) -> None:
        jobs = [
            NewJob(f"j{self._pushed + at:08}", "work", queue, b"\x81\xa1n\x01")
            for at, queue in enumerate(queue for queue, count in wanted.items() for _ in range(count))
        ]
        self._pushed += len(jobs)
        self.store.push(jobs)

    def round(self, most: int = CONFIG.assign_batch_max) -> Round:
        """One of the leader's, for so many jobs at most; then the nodes do what they were given."""
        before_s, at_s = self.server_s(), [time.perf_counter()]
        survey = self._session_cache.read(self.epoch, most, counters=False)
        at_s.append(time.perf_counter())
        decided, self._credits = plan(survey, self._credits, max_batch=most)
        at_s.append(time.perf_counter())
        receipt = self.store.assign(self.epoch, decided)
        at_s.append(time.perf_counter())
        server_s = self.server_s() - before_s
        went: dict[str, int] = {}
        for session in receipt.assigned:
            taken = self.store.take(session, [share.queue for share in self._pools[session].queues])
            self.store.finish(
                session, [Outcome(Held(job.ref, job.id, job.token), OutcomeKind.COMPLETED) for job in taken]
            )
            for job in taken:
                went[job.queue] = went.get(job.queue, 0) + 1
        self._push(went)
        steps = [later - earlier for earlier, later in pairwise(at_s)]
        return Round(*steps, server_s, sum(receipt.assigned.values()))

    def server_s(self) -> float:
        """CPU seconds that the server's one thread of commands has used."""
        return int(self._server.read_text().split()[0]) / 1e9

    def idle(self, calls: int) -> None:
        """So many calls as idle nodes make: beats, looks for work, and comparisons, as often as each is due."""
        sessions, due = list(self._pools.items()), 0.0
        beat_share, heal_share = (rate / calls_per_s() for rate in (4 / CONFIG.session_ttl_s, 1 / CONFIG.heal_s))
        for number in range(calls):
            session, pool = sessions[number % len(sessions)]
            due = (number * 0.618_034) % 1.0  # evenly mixed
            if due < beat_share:
                self.store.beat(session, [pool])
            else:
                names = [share.queue for share in pool.queues]
                self.store.take(session, names, () if due < beat_share + heal_share else None)


def calls_per_s() -> float:
    """Calls that an idle node makes of its store in a second: beats, polls, comparisons."""
    return 4 / CONFIG.session_ttl_s + 1 / CONFIG.poll_s + 1 / CONFIG.heal_s


def row(crowd: Crowd, nodes: int) -> list[str]:
    """Measure one size."""
    crowd.round()  # of a cold cache
    rounds = [crowd.round() for _ in range(ROUNDS)]
    survey_s, decision_s, assign_s, server_s, jobs, rate = (
        median(getattr(one, name) for one in rounds)
        for name in ("survey_s", "decision_s", "assign_s", "server_s", "jobs", "rate")
    )
    before_s = crowd.server_s()
    crowd.idle(CALLS)
    call_s, calls = (crowd.server_s() - before_s) / CALLS, nodes * calls_per_s()
    return [
        f"{nodes:,}",
        f"{jobs:,.0f}",
        f"{decision_s * 1e3:.2f}",
        f"{jobs / decision_s:,.0f}",
        f"{survey_s * 1e3:.2f}",
        f"{assign_s * 1e3:.2f}",
        f"{rate:,.0f}",
        f"{server_s * 1e6 / jobs:.1f}",
        f"{calls:,.0f}",
        f"{calls * call_s * 100:.1f}",
    ]


def single_job_round(crowd: Crowd) -> str:
    """Describe the cost of a round that assigns one job."""
    rounds = [crowd.round(1) for _ in range(SINGLE_ROUNDS)]
    parts = {"survey": "survey_s", "decision": "decision_s", "assign": "assign_s", "Redis's CPU": "server_s"}
    took_s = {what: median(getattr(one, name) for one in rounds) for what, name in parts.items()}
    return ", ".join(f"{what} {seconds * 1e3:.3f} ms" for what, seconds in took_s.items())


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", default="1,10,100,1000")
    parser.add_argument("--output", type=Path, default=HERE, help="the folder of leader.json")
    options = parser.parse_args()
    import servers  # noqa: PLC0415 - from tests/, which is added to the path below

    rows = []
    with ExitStack() as cleanup:
        server = servers.redis(durable=False)
        cleanup.callback(server.close)
        server.start()
        for nodes in map(int, options.nodes.split(",")):
            store = open_store(f"{server.url}?name=leader{nodes}", SystemClock())
            cleanup.callback(store.close)
            crowd = Crowd(store, nodes, server.pid)
            rows.append(row(crowd, nodes))
            print(f"{nodes} nodes: {rows[-1]}\n  a round for one job: {single_job_round(crowd)}", flush=True)
    (options.output / "leader.json").write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    sys.path.insert(0, str(HERE.parent / "tests"))
    main()
