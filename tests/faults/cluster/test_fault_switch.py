"""A live installation changes its cluster backend, and changes back: it never stalls, and obeys one at a time."""

import itertools
import os
import subprocess
import sys

import pytest
from faultacts import caught_assigning, check_one_leader, first_assign, read_operations, refused
from faultclusters import Coordination
from faulthistory import bit, hold
from faultkit import FULL, MARGIN_S, READY_S, Load, boot_s, tell, within
from kit import eventually

TTL_S = 1.0
SOON_S = 3 * TTL_S + MARGIN_S
"""A term that the store refused is not tried again for up to 1.5 ttl; a ttl may have to end before."""
REMEDY = "callboard cluster adopt"
KINDS = ("sqlite", "postgresql") if FULL else ("sqlite",)
CASES = [(kind, "") for kind in KINDS] + [("sqlite", "any_cluster_leads")]

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300 if FULL else 120), pytest.mark.slow]


class Installation:
    """A fleet, and the clusters that its lives were in."""

    def __init__(self, nodes) -> None:
        self.nodes = nodes
        self.of = {}

    def begin(self, *names):
        """Start nodes on the fleet's cluster as it is now."""
        self.nodes.start_all(*names)
        self.record()

    def move(self, *names):
        """Restart these side by side on the cluster as it is now; the new ones."""
        moved = self.nodes.move(*(self.nodes.nodes[name] for name in names))
        self.record()
        return moved

    def record(self):
        """Every life is in one cluster."""
        for node in self.nodes.nodes.values():
            self.of.setdefault(node.label, self.nodes.cluster.kind)

    def adopt(self):
        """Run the operator's command; the addresses come from the environment."""
        environment = {**os.environ, "CALLBOARD_STORE": self.nodes.url, "CALLBOARD_CLUSTER": self.nodes.cluster.url}
        subprocess.run(
            [sys.executable, "-m", "callboard", *REMEDY.split()[1:], "--yes"],
            env=environment,
            check=True,
            stdout=subprocess.DEVNULL,
            timeout=READY_S,
        )
        return boot_s()

    def leads(self, kind, asked_s):
        """Wait until a node of that cluster leads and gives jobs; seconds since it was asked for."""

        def found():
            return next(
                (
                    operation
                    for operation in read_operations(self.nodes.folder)
                    if operation.accepted
                    and operation.jobs
                    and operation.sent_s > asked_s
                    and self.of.get(operation.label) == kind
                ),
                None,
            )

        hold(within(found, SOON_S), "G4", f"no node on {kind} leads")
        return found().answered_s - asked_s

    def refused(self, nodes, since_s=0.0):
        """Wait until one of them learns that the store obeys another cluster, and what to do; none of them leads."""
        labels = {node.label for node in nodes}

        def reported():
            led = [
                operation
                for operation in read_operations(self.nodes.folder)
                if operation.label in labels
                and operation.name == "begin_term"
                and operation.accepted
                and operation.sent_s > since_s
            ]
            hold(not led, "G4", f"a node leads though its cluster is not the store's: {led}")
            return any(REMEDY in event["reason"] for node in nodes for event in node.events("elector.stepped_down"))

        hold(within(reported, SOON_S), "G4", f"none of {labels} was refused, though their cluster is not the store's")

    def terms(self):
        """The clusters that terms began in, one behind the other."""
        begun = [
            operation
            for operation in read_operations(self.nodes.folder)
            if operation.accepted and operation.name == "begin_term"
        ]
        return [kind for kind, _ in itertools.groupby(self.of[operation.label] for operation in begun)]


def switch_in_time(here, kind):
    """One node is on the new cluster when the order comes; the old leader stands still in an assign, and goes on."""
    nodes = here.nodes
    follower = next(name for name, node in nodes.nodes.items() if node is not nodes.leader())
    nodes.cluster = Coordination(kind)
    (moved,) = here.move(follower)
    here.refused([moved])
    moved_s = boot_s()
    hold(
        within(lambda: any(run.node == moved.label and run.start_s > moved_s for run in nodes.history().runs), SOON_S),
        "G4",
        "a node that waits for the order gets no jobs",
    )
    old, _ = eventually(lambda: caught_assigning(nodes), READY_S, "a leader to stop")
    old.stop()
    took_s = here.leads(kind, here.adopt())
    resumed_s = boot_s()
    old.resume()
    (nodes.folder / f"hold-{old.label}").unlink()
    here.refused([node for node in nodes.nodes.values() if node is not moved], resumed_s)
    hold(
        within(lambda: first_assign(read_operations(nodes.folder), resumed_s), SOON_S), "G4", "nobody assigns any more"
    )
    for name, node in list(nodes.nodes.items()):
        if node is not moved:
            here.move(name)
    return took_s


def switch_too_late(here, kind):
    """Every node was restarted before the order comes: nobody leads until then, and then somebody does."""
    nodes = here.nodes
    nodes.cluster = Coordination(kind)
    here.refused(here.move(*nodes.nodes))
    return here.leads(kind, here.adopt())


@pytest.mark.parametrize(("kind", "mutant"), CASES, ids=["-".join(filter(None, case)) for case in CASES])
def test_from_redis_to_etcd_and_back_under_jobs(fleet, caught, kind, mutant):
    def check():
        nodes = fleet("leader_operations", mutant, kind=kind, lease_ttl_s=TTL_S, session_ttl_s=10.0)
        nodes.cluster = Coordination("redis")
        here = Installation(nodes)
        here.begin("n1", "n2", "n3")
        with Load(nodes) as load:
            there_s = switch_in_time(here, "etcd")
            back_s = switch_too_late(here, "redis")
        hold(nodes.settle(20), "G4", "not everything ended")
        operations, history = read_operations(nodes.folder), nodes.history()
        check_one_leader(operations)
        hold(here.terms() == ["redis", "etcd", "redis"], "G4", f"terms began in clusters by turns: {here.terms()}")
        history.check_finished("G2", load.ids)
        history.check_ran("G3")
        history.check_once("G3")
        history.check_charges("G3")
        stale = [operation for operation in refused(operations) if operation.name != "survey"]
        bit(stale, "no act of an old epoch reached the store")
        tell(
            f"another cluster for a live installation on {kind}, ttl {TTL_S:g} s: its leader assigns {there_s:.2f} s "
            f"after the order (Redis to etcd), {back_s:.2f} s (back, all nodes restarted before the order); "
            f"{len(load.ids)} jobs, each once; {len(stale)} stale writes refused"
        )

    caught(mutant, check)
