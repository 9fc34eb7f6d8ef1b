"""A node is killed -9, and others of its machine see that: its name, jobs and leadership are taken over at once.

Leases and sessions last so long here that none of it can come by their end.
"""

import faultjobs
import pytest
from faultclusters import PAIRS
from faulthistory import hold
from faultkit import boot_s, tell, within

from callboard.backends.processes import Processes
from callboard.client import Client

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300), pytest.mark.slow]

LASTING = {"lease_ttl_s": 35.0, "session_ttl_s": 60.0, "slots": 3}
SOON_S = 20.0
"""At most, on a busy machine; the figures tell what it takes."""
every_pair = pytest.mark.parametrize(("kind", "cluster"), PAIRS, ids=map("-".join, PAIRS))


@pytest.fixture
def together(fleet):
    """Make a fleet whose nodes are on one machine."""

    def make(**settings):
        nodes = fleet(**settings, **LASTING)
        nodes.one_machine = True
        return nodes

    return make


def starts(nodes, job):
    """When each run of a job started."""
    return [run.start_s for run in nodes.history().runs if run.job == job]


def kill_at_work(nodes, node, jobs=1):
    """Kill a node once it runs a job, and push another one; both jobs, and when. With so many jobs it gets one."""
    for _ in range(5):  # for a moment after a node has joined, the leader's rules may name only the others
        ids = nodes.queue.push_many(faultjobs.work.bind(600.0) for _ in range(jobs))
        within(lambda ids=ids: nodes.file.held_by(node).marked or all(starts(nodes, one) for one in ids), SOON_S)
        if within(lambda: nodes.file.held_by(node).marked, 2.0):
            break
        for one in ids:
            nodes.queue.store.cancel(one)
    hold(within(lambda: nodes.file.held_by(node).marked, SOON_S), "G2", "its job never started")
    [job, *_] = nodes.file.held_by(node).marked
    node.kill()
    killed_s = boot_s()
    [new] = nodes.queue.push_many([faultjobs.noop.bind()])
    return job, new, killed_s


def check_goes_on(nodes, job, new, killed_s, what):
    """The interrupted job and the next one start soon."""
    hold(within(lambda: starts(nodes, new), SOON_S), "G7", "the next job does not start")
    hold(within(lambda: len(starts(nodes, job)) > 1, SOON_S), "G7", "the interrupted job does not start again")
    new_s, again_s = starts(nodes, new)[0] - killed_s, starts(nodes, job)[1] - killed_s
    hold(nodes.file.rows()[job].losses == 1, "G3", "the interrupted job has another number of losses than one")
    nodes.history().check_tokens("G6")
    tell(f"{what}: the next job started after {new_s:.2f} s, the interrupted one again after {again_s:.2f} s")


@every_pair
def test_a_killed_node_that_is_started_again_goes_on_at_once(together, kind, cluster):
    nodes = together(kind=kind, cluster=cluster)
    nodes.start_all("n1")
    epoch = nodes.queue.store.fence().epoch
    job, new, killed_s = kill_at_work(nodes, nodes.nodes["n1"])
    nodes.start("n1")
    check_goes_on(nodes, job, new, killed_s, f"killed and started again on {kind} and {cluster}")
    hold(nodes.queue.store.fence().epoch > epoch, "G4", "the dead leader's epoch was not ended")


@every_pair
def test_another_node_of_the_machine_takes_over_from_a_killed_leader(together, kind, cluster):
    nodes = together(kind=kind, cluster=cluster)
    nodes.start_all("n1", "n2")
    epoch = nodes.queue.store.fence().epoch
    job, new, killed_s = kill_at_work(nodes, nodes.leader(), 2)
    check_goes_on(nodes, job, new, killed_s, f"taken over by a neighbour on {kind} and {cluster}")
    hold(nodes.queue.store.fence().epoch > epoch, "G4", "the dead leader's epoch was not ended")


def test_a_killed_node_is_back_at_once_when_a_leader_elsewhere_can_not_see_its_death(together):
    nodes = together()
    nodes.start("n1", apart=True)
    nodes.leader()
    nodes.start_all("n2")
    job, new, killed_s = kill_at_work(nodes, nodes.nodes["n2"], 4)
    nodes.start("n2")
    check_goes_on(nodes, job, new, killed_s, "started again under a leader elsewhere")


@every_pair
def test_a_client_elsewhere_sees_that_the_only_node_is_dead_once_its_lease_is_over(fleet, kind, cluster, monkeypatch):
    """Its session stays in the store, as nobody leads who could end it."""
    monkeypatch.setattr(Processes, "has_ended", lambda *_: False)
    monkeypatch.setattr(Processes, "sees", lambda *_: False)
    nodes = fleet(kind=kind, cluster=cluster, session_ttl_s=60.0)
    nodes.start_all("n1")
    with Client(nodes.url, nodes.cluster.url if nodes.cluster else None) as client:
        # On a busy machine the short lease can lapse once, and then the status rightly names no leader.
        hold(within(lambda: client.status().leader == "n1", SOON_S), "G7", "the living leader is not seen")
        hold(len(client.living()) == 1, "G7", "the living node is not seen")
        death = nodes.kill(nodes.nodes["n1"])
        # Each call reads the lease itself. A renewal sent before the kill, or a failed read, can set two calls apart.
        is_gone = within(lambda: not client.status().nodes and client.living() == (), SOON_S)
        hold(is_gone, "G7", "a dead node is shown as a live one, or a job would be said to wait for it")
    hold(not nodes.file.ended(death.session), "G7", "somebody ended the session")


def test_no_node_is_taken_for_dead_that_is_elsewhere(together):
    """The fault tests' other fleets rest on that: there, only leases and heartbeats tell."""
    nodes = together()
    nodes.start("n1")
    leader = nodes.leader()
    nodes.start("n2", apart=True)
    leader.kill()
    hold(not within(lambda: nodes.file.leader_pid() != leader.pid, 3.0), "G5", "its lease was ended without a proof")
