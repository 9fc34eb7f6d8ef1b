"""Outlier detection on the real actors, with mixed queues, nodes of unequal size, and canaries. Nothing else fails."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.records import Backoff, ErrorRecord, JobState, NewJob
from callboard.core.scheduling.stored_cron import remove_schedule
from callboard.testing.simulation import jobs as simulated_jobs
from callboard.testing.simulation import node as simulated_node
from callboard.testing.simulation.executor import SimulatedExecutor
from callboard.testing.simulation.run import EVERY_MINUTE, Simulation
from callboard.testing.simulation.world import Sleep

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in (5, 10, 25))]  # no faults, no opening hours
pytestmark = pytest.mark.parametrize("seed", SEEDS)
DURATIONS_S = {"convert": 0.5, "mail": 0.03}
ERROR = ErrorRecord("FileNotFoundError", "ffmpeg")


class Cluster:
    """Nodes with these slots, of which the first leads. `convert` fails at once on those at the positions `broken`."""

    def __init__(self, monkeypatch, seed, slots, broken):
        self.simulation = simulation = Simulation(seed, 0, len(slots))
        self.world, self.names = simulation.world, [node.name for node in simulation.nodes]
        self.broken = {self.names[position] for position in broken}
        self.failures, self.completions, self.events = Counter(), Counter(), []
        self._pushed = 0
        remove_schedule(simulation.store, EVERY_MINUTE.name)
        monkeypatch.setattr(simulated_node, "has_outlier", lambda _seed: True)
        monkeypatch.setattr(simulated_jobs, "run", self._run)
        monkeypatch.setattr(simulation.checks.outage, "logged", lambda *event: self.events.append(event))
        for node, count in zip(simulation.nodes, slots, strict=True):
            node.pool = replace(node.pool, slots=count)
            node.start()
            self.wait(2.0)

    def _run(self, node, job, _alive):
        if job.name == "convert" and node.name in self.broken:
            yield Sleep(0.001)
            self.failures[node.name] += 1
            return RunEnd(job.token, EndKind.RAISED, ERROR)
        yield Sleep(DURATIONS_S[job.name])
        self.completions[node.name, job.name] += 1
        return RunEnd(job.token, EndKind.COMPLETED)

    def push(self, names, max_attempts=1):
        jobs = [
            NewJob(f"j{number}", name, "a", b"", max_attempts=max_attempts, backoff=Backoff(1.0))
            for number, name in enumerate(names, self._pushed)
        ]
        self._pushed += len(jobs)
        self.world.spawn(self.simulation.outside, self.simulation.push(jobs))

    def wait(self, seconds):
        self.world.run_until(lambda: False, seconds)

    def finish(self):
        self.wait(0.5)
        rows = self.simulation.checks.rows
        assert self.world.run_until(lambda: all(row.state >= JobState.COMPLETED for row in rows.values()), 120.0)

    def nodes_in(self, event):
        return [self.names.index(fields["of_node"]) for name, fields in self.events if name == f"dispatcher.{event}"]


@pytest.fixture
def start(monkeypatch, seed):
    clusters = []

    def start(slots, broken):
        clusters.append(Cluster(monkeypatch, seed, slots, broken))
        return clusters[-1]

    yield start
    for cluster in clusters:
        cluster.world.threads.close()


@pytest.mark.parametrize(
    ("slots", "broken"),
    [((4, 8, 2), 1), *(pytest.param(slots, 0, marks=pytest.mark.slow) for slots in [(4, 4, 4), (2, 8, 4)])],
)
def test_other_jobs_in_the_queue_do_not_hide_a_broken_node(start, slots, broken):
    cluster = start(slots, [broken])
    cluster.push(["convert", "mail"] * 100)
    cluster.finish()
    assert cluster.failures.total() <= 30
    assert (cluster.nodes_in("node_on_probation"), cluster.nodes_in("node_restored")) == ([broken], [])


@pytest.mark.ci
def test_a_broken_leader_is_not_freed_by_the_other_jobs_that_it_had_begun(start, monkeypatch):
    """The load of the cluster scenario `broken-leader`: a few other jobs, and then a backlog that fails."""

    def capacity(executor, _ahead_s):
        """A real pool prefetches 20 ms of work for each slot, which is hundreds of runs that fail at once."""
        return 3 + (200 if cluster.failures[executor._node.name] >= 5 else 0)

    monkeypatch.setattr(simulated_node, "BATCHES", (1_000,))
    monkeypatch.setitem(DURATIONS_S, "mail", 1.5)
    cluster = start((3, 3, 3), [0])
    monkeypatch.setattr(SimulatedExecutor, "capacity", capacity)
    cluster.push(["mail"] * 2)
    cluster.wait(0.05)
    cluster.push(["convert"] * 300)
    cluster.finish()
    assert cluster.failures.total() <= 30
    assert cluster.nodes_in("node_restored") == []


@pytest.mark.slow
def test_a_canary_with_a_fix_does_not_eject_the_fleet(start):
    cluster = start((16, 16, 2), [0, 1])
    for _ in range(15):
        cluster.push(["convert"] * 40)
        cluster.wait(1.0)
    cluster.push(["mail"] * 120)
    cluster.finish()
    assert cluster.completions[cluster.names[2], "mail"] <= 30
    assert len(cluster.nodes_in("node_ejected")) <= 1


@pytest.mark.slow
def test_a_node_that_is_too_large_to_spare_gets_one_warning(start):
    cluster = start((32, 2, 2), [0])
    for _ in range(12):
        cluster.push(["convert"] * 4, max_attempts=2)
        cluster.wait(1.0)
    assert [cluster.nodes_in(event) for event in ("ejection_skipped", "node_on_probation", "node_ejected")] == [
        [0],
        [],
        [],
    ]


@pytest.mark.slow
def test_a_broken_canary_is_ejected_and_restored_after_its_repair(start):
    cluster = start((2, 16, 16), [0])
    for second in range(60):
        if second == 15:
            assert cluster.nodes_in("node_ejected") == [0]
            cluster.broken.clear()
        cluster.push(["convert", "mail"] if second % 2 else ["mail", "convert"], max_attempts=3)
        cluster.wait(1.0)
    cluster.finish()
    assert cluster.nodes_in("node_restored") == [0]
    assert sum(cluster.completions[name, "convert"] for name in cluster.names) == 60


@pytest.mark.slow
def test_a_job_that_fails_everywhere_leaves_all_nodes_to_the_other_jobs(start):
    cluster = start((4, 8, 2), [0, 1, 2])
    cluster.push(["convert", "mail"] * 100)
    cluster.finish()
    cluster.wait(2.0)
    assert cluster.nodes_in("node_ejected") == []
    assert sorted(cluster.nodes_in("node_on_probation")) == sorted(cluster.nodes_in("node_restored"))
