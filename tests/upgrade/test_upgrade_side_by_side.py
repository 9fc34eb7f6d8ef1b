"""Neighbouring versions work side by side (G16): nodes and producers of the last release beside today's.

The leader is old, new, and old again; then the last old node stops. In each term both producers push each kind of
work, and leave some of it to the next leader. Queues and drains say which version runs a job, and files when it ends.
"""

from __future__ import annotations

import shutil
from functools import partial
from itertools import accumulate, count, product
from pathlib import Path

import old_version
import pytest
from kit import eventually
from side_cluster import BOTH, DEADLINE_S, NEW, OLD, OTHER, PROGRAMS, Cluster
from upgradekit import reports

pytestmark = pytest.mark.slow

KEY, LIMIT = "licence", 2


@pytest.fixture
def cluster(source_of, empty_url):  # noqa: ARG001 - the environment names the store
    for program in PROGRAMS:
        shutil.copy(old_version.HERE / program, ".")
    with Cluster(source_of(old_version.LAST)) as made:
        yield made
    assert made.complaints() == []  # also after a failure, whose cause they may name


def holders():
    """Return the number of key holders after each start and each end."""
    return list(accumulate(1 if line[0] == "+" else -1 for line in reports() if line[0] in "+-"))


class Work:
    """The pushed jobs and their expected outcomes. A job's id says in which term, and by which version."""

    def __init__(self, cluster):
        self.cluster, self.producers = cluster, cluster.producers
        self.results = {}
        self.reports = []
        self.asleep = {}  # by id: who pushed it
        self.flows = {}  # likewise, of workflows that wait for their event
        self.behind_barrier = []
        self._numbers = count()

    def name(self, kind, producer):
        return f"{self.cluster.leader}.{kind}-by-{producer}.{next(self._numbers)}"

    def expect(self, what, worker):
        """A job is to report this, once."""
        self.reports.append(f"{what} on {worker}")
        return self.reports[-1]

    def finish(self, ids):
        """Wait for their ends; both versions read the right results."""
        for producer in self.producers.values():
            assert producer("results", list(ids), DEADLINE_S) == [self.results[job_id] for job_id in ids]

    def wait_asleep(self, job_id):
        def state():
            found = self.producers[NEW]("state", job_id)
            assert found != "failed", self.producers[NEW]("ends", [job_id])
            return found

        eventually(lambda: state() == "delayed", DEADLINE_S, f"{job_id} sleeps")

    def run_plain_jobs(self):
        """Single ones, and batches."""
        ids = []
        for by, worker in product(BOTH, self.cluster.workers):
            single, *batch = names = [self.name("plain", by) for _ in range(4)]
            self.producers[by]("push", "echo", single, {}, {"queue": worker})
            self.producers[by]("push_many", batch, worker)
            self.results |= {name: [self.expect(name, worker), None] for name in names}
            ids += names
        self.finish(ids)

    def check_the_limit(self):
        """Jobs with another key pass the leader and each worker: a wrongly admitted job has started by then."""
        ids = []
        for by, worker in product(BOTH, self.cluster.workers):
            name = self.name("keyed", by)
            self.producers[by]("push", "echo", name, {}, {"queue": worker, "limit": name})
            self.results[name] = [self.expect(name, worker), None]
            ids.append(name)
        self.finish(ids)
        assert (max(holders()), holders()[-1]) == (LIMIT, LIMIT), "holders of the key: at most, and now"

    def fill_the_key(self, workers):
        """Two jobs hold it. Six wait, more than can be prefetched, so that some are in its wait list."""
        for by, worker in list(product(BOTH, workers)) * (4 // len(workers)):
            name = self.name("holder", by)
            self.producers[by]("push", "hold", name, {"gate": "open"}, {"queue": worker, "limit": KEY})
            self.expect(f"+{name}", worker)
            self.results[name] = self.expect(f"-{name}", worker)
            self.behind_barrier.append(name)
        eventually(lambda: holders() and holders()[-1] >= LIMIT, DEADLINE_S, "the key is full")
        self.check_the_limit()

    def empty_the_key(self):
        self.check_the_limit()
        Path("open").touch()
        self.finish(self.behind_barrier)
        Path("open").unlink()
        self.behind_barrier = []

    def begin_workflows(self, later_workers):
        """Results go from each version to the other, before the event and after it."""
        before = [*self.cluster.workers, self.cluster.workers[0]]
        after = [later_workers[-1], *later_workers]
        for by in BOTH:
            name, given = self.name("flow", by), None
            self.producers[by]("push_workflow", name, before, after)
            for number, worker in enumerate(before):
                given = [[self.expect(f"{name}/before{number}/{part}", worker), given] for part in range(2)]
            given = [given, f"sent by {OTHER[by]}"]
            for number, worker in enumerate(after):
                given = [self.expect(f"{name}/after{number}", worker), given]
            self.results[name], self.flows[name] = given, by
        for name in self.flows:
            self.wait_asleep(f"{name}~go")

    def wake(self, waiting):
        """The event comes from the version that did not push."""
        for name, by in waiting.items():
            assert self.producers[OTHER[by]]("send", name, "go", f"sent by {OTHER[by]}")
        self.finish(waiting)
        waiting.clear()

    def wake_sleepers(self, worker):
        for name in self.asleep:
            self.results[name].append(self.expect(f"{name}/ship", worker))
        self.wake(self.asleep)

    def take_turns(self, *workers):
        """Each in turn is the only one that gets jobs: it wakes those that sleep, and others go to sleep on it."""
        for worker in workers:
            self.cluster.give_jobs_to(worker)
            self.wake_sleepers(worker)
            for by in BOTH:
                name = self.name("sleeper", by)
                self.producers[by]("push", "sleeper", name, {}, {"queue": "shared"})
                steps = [self.expect(f"{name}/{step}", worker) for step in ("reserve", "charge")]
                self.results[name], self.asleep[name] = [*steps, f"sent by {OTHER[by]}"], by
            for name in self.asleep:
                self.wait_asleep(name)
        self.cluster.give_jobs_to(*BOTH)

    def term(self, turns, later_workers):
        """End what the leader before has left, and leave the same for the next one, who has these workers."""
        if self.behind_barrier:
            self.empty_the_key()
        self.wake(self.flows)
        self.run_plain_jobs()
        self.fill_the_key(later_workers)
        self.begin_workflows(later_workers)
        self.take_turns(*turns)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", [pytest.param("postgresql", marks=pytest.mark.ci), "redis"])
def test_two_versions_share_all_work_while_the_leader_changes(cluster):
    # As in an upgrade, the old version makes the store, and is there first.
    cluster.start_producer(OLD)
    cluster.start_candidate(OLD, "old-1")
    cluster.start_worker(OLD)
    cluster.start_producer(NEW)
    cluster.start_worker(NEW)
    work = Work(cluster)

    cluster.producers[NEW]("limit", KEY, LIMIT)
    cluster.hand_over_to("old-1")
    cluster.start_candidate(NEW, "new-2")
    work.term(turns=(OLD, NEW, OLD), later_workers=BOTH)

    cluster.producers[OLD]("limit", KEY, LIMIT)  # so each version's leader reads the other's numbers
    cluster.hand_over_to("new-2")
    cluster.start_candidate(OLD, "old-3")
    work.term(turns=(NEW, OLD, NEW), later_workers=BOTH)

    cluster.hand_over_to("old-3")
    cluster.start_candidate(NEW, "new-4")
    work.term(turns=(OLD, NEW, OLD), later_workers=(NEW,))

    # A form that only new nodes read may begin now; old work is still under way, and the old producer goes on.
    cluster.stop(OLD)
    cluster.hand_over_to("new-4")
    work.term(turns=(NEW,), later_workers=(NEW,))
    work.empty_the_key()
    work.wake(work.flows)
    work.wake_sleepers(NEW)
    cluster.stop(NEW)
    cluster.stop("new-4")

    work.finish(work.results)
    for producer in cluster.producers.values():
        assert producer("ends", list(work.results)) == {name: ["completed", 0, ""] for name in work.results}
    assert sorted(reports()) == sorted(work.reports), "each job and each step ran once, on the version meant"
    assert max(holders()) == LIMIT


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_clients_of_both_versions_reach_nodes_of_both_from_another_machine(cluster):
    for version in BOTH:
        cluster.start_producer(version)
        cluster.start_worker(version)
    slots = count(5)
    for version in BOTH:
        cluster.start_candidate(version, leader := f"{version}-leader")
        cluster.hand_over_to(leader)
        nodes = sorted([leader, *BOTH])
        for producer in cluster.producers.values():
            ask, expected = partial(producer, "from_another_machine", next(slots)), [leader, nodes, sorted(BOTH), nodes]
            eventually(lambda ask=ask, expected=expected: ask() == expected, DEADLINE_S, f"it sees {expected}")


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kind", ["postgresql", "redis"])
def test_either_version_leads_and_resumes_a_parent_of_gathered_children(cluster):
    for version in BOTH:
        cluster.start_producer(version)
        cluster.start_worker(version)
    for leader in BOTH:
        cluster.start_candidate(leader, f"{leader}-leader")
        cluster.hand_over_to(f"{leader}-leader")
        for first in BOTH:
            cluster.give_jobs_to(first)
            cluster.producers[NEW]("push", "gatherer", name := f"{leader}-{first}", {}, {"queue": "shared"})
            eventually(
                lambda name=name: sum(line.startswith(f"+{name}/") for line in reports()) == 3,
                DEADLINE_S,
                "all children have begun",
            )
            cluster.give_jobs_to(OTHER[first])
            Work(cluster).wait_asleep(name)
            Path(name).touch()
            ((results, last),) = cluster.producers[NEW]("results", [name], DEADLINE_S)
            assert [line.lstrip("-").split()[0] for line in results] == [f"{name}/{n}" for n in range(6)]
            assert last == OTHER[first]
    assert len(reports()) == 4 * (3 + 2 * 3), "each child ran once"
