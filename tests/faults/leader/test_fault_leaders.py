"""G4 and G7 on whole nodes, wherever their election is held: leaders stopped, killed, and asked to leave."""

import signal

import pytest
from faultacts import caught_assigning, check_one_leader, first_assign, first_term, read_operations, refused
from faultclusters import on_clusters
from faulthistory import bit, hold
from faultkit import FULL, MARGIN_S, READY_S, Load, boot_s, tell, within
from kit import eventually

PAUSES = 20 if FULL else 2
KILLS, RESIGNS = (30, 40) if FULL else (1, 1)
TTL_S = 1.0
LATER_S = 1.0
"""The time that a failover may take beyond the granted ttl."""
LEFT_TTL_S = TTL_S if FULL else 2.0
LEFT_S = LEFT_TTL_S / 2
"""From the stop signal to the next term. A lease that is not given back lasts for two thirds of its ttl at least."""
NODES = ("n1", "n2", "n3")

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 120), pytest.mark.slow]


# G4 -------------------------------------------------------------------------------------------------------------------


def pause_leader(nodes, *, holding):
    """Stop the leader for 1.5 to 3 ttl, with an assign under way if `holding`; it goes on while another leads."""
    ready, epoch = eventually(
        lambda: caught_assigning(nodes) if holding else nodes.leader_and_epoch(), READY_S, "a leader to stop"
    )
    ready.stop()
    resume_s = boot_s() + TTL_S * nodes.chance.uniform(1.5, 3.0)
    hold(within(lambda: nodes.queue.store.fence().epoch > epoch, 3 * TTL_S + MARGIN_S), "G4", "no other node leads")
    eventually(lambda: boot_s() >= resume_s, READY_S, "the pause is over")
    resumed_s = boot_s()
    ready.resume()
    (nodes.folder / f"hold-{ready.label}").unlink(missing_ok=True)
    hold(
        within(lambda: first_assign(read_operations(nodes.folder), resumed_s), 3 * TTL_S + MARGIN_S),
        "G4",
        "nobody assigns after the old leader went on",
    )
    if holding:
        eventually(
            lambda: any(
                operation.label == ready.label and operation.sent_s > resumed_s and operation.name == "assign"
                for operation in read_operations(nodes.folder)
            ),
            READY_S,
            "what was under way comes out",
        )


@pytest.mark.commit
@on_clusters("redis", mutants=(("sqlite", "redis", "no_epoch_check"), ("sqlite", "store", "epoch_checked_apart")))
def test_stalled_leader_writes_only_in_its_own_epoch(fleet, caught, kind, cluster, mutant):
    def check():
        nodes = fleet("leader_operations", mutant, kind=kind, cluster=cluster, lease_ttl_s=TTL_S, session_ttl_s=10.0)
        nodes.start_all(*NODES)
        with Load(nodes) as load:
            for number in range(1 if mutant else PAUSES):
                pause_leader(nodes, holding=number % 2 == 0)
        hold(nodes.settle(20), "G4", "not everything ended")
        operations, history = read_operations(nodes.folder), nodes.history()
        check_one_leader(operations)
        begun = {event["epoch"]: event["label"] for event in history.named("dispatcher.term_begun")}
        hold(
            all(
                operation.label == begun.get(operation.epoch, operation.label)
                for operation in operations
                if operation.accepted
            ),
            "G4",
            f"an epoch's acts are not those of the node that says it leads: {begun}",
        )
        history.check_finished("G2", load.ids)
        history.check_ran("G3")
        history.check_once("G3")
        history.check_charges("G3")
        history.check_one_record("G6")
        stale = [operation for operation in refused(operations) if operation.name != "survey"]
        bit(stale, "no act of an old epoch reached the store")
        bit(len(begun) > PAUSES, "leadership never changed")
        tell(
            f"G4, jobs on {kind}, cluster {cluster}: leader stopped {PAUSES} x for 1.5 to 3 ttl ({TTL_S:g} s), amid "
            f"{len(load.ids)} jobs: {len(begun)} epochs, each of one node; {len(stale)} stale writes refused"
        )

    caught(mutant, check)


# G7 -------------------------------------------------------------------------------------------------------------------


def kill_leader(nodes):
    """Kill -9 of a leader at work; seconds until another gives jobs to nodes."""
    leader, epoch = nodes.leader_and_epoch()
    eventually(lambda: first_assign(read_operations(nodes.folder), 0.0, epoch), READY_S, f"{leader.label} assigns")
    before_s = boot_s()
    nodes.kill(leader)
    bound_s = 3 * TTL_S + MARGIN_S
    found = within(lambda: first_assign(read_operations(nodes.folder), before_s, epoch + 1), bound_s)
    hold(found, "G7", f"nobody assigns within {bound_s:g} s")
    took_s = first_assign(read_operations(nodes.folder), before_s, epoch + 1).answered_s - before_s
    replace(nodes, leader)
    return took_s


def ask_leader_to_leave(nodes):
    """SIGTERM; seconds until another one's term has begun."""
    leader, epoch = nodes.leader_and_epoch()
    asked_s = boot_s()
    leader.popen.send_signal(signal.SIGTERM)
    hold(within(lambda: first_term(read_operations(nodes.folder), epoch), 3 * LEFT_TTL_S), "G7", "no other node leads")
    took_s = first_term(read_operations(nodes.folder), epoch).answered_s - asked_s
    nodes.left(leader)
    replace(nodes, leader)
    return took_s


def replace(nodes, node):
    """Another in its place, under a new name: the old one's session may not have ended."""
    del nodes.nodes[node.name]
    nodes.start_all(f"{node.name.partition('x')[0]}x{nodes.lives}")


def figures(waits):
    """p50, p95 and the longest of some seconds; in words."""
    waits = sorted(waits)
    p50_s, p95_s = (waits[min(len(waits) - 1, int(len(waits) * share))] for share in (0.5, 0.95))
    return p95_s, f"{p50_s:.3f} s (p50), {p95_s:.3f} s (p95), {waits[-1]:.3f} s (max), {len(waits)} times"


def check_work(nodes, load):
    """No job is lost or charged, and one leader acts at a time; what leaders did."""
    hold(nodes.settle(20), "G2", "not everything ended")
    history = nodes.history()
    history.check_finished("G2", load.ids)
    history.check_ran("G3")
    history.check_charges("G3")
    operations = read_operations(nodes.folder)
    check_one_leader(operations)
    return operations


@on_clusters("consul")
def test_another_node_assigns_soon_after_the_leader_died(fleet, kind, cluster):
    nodes = fleet("leader_operations", kind=kind, cluster=cluster, lease_ttl_s=TTL_S)
    nodes.start_all(*NODES)
    with Load(nodes) as load:
        killed = [kill_leader(nodes) for _ in range(KILLS)]
    operations = check_work(nodes, load)
    granted_s = max(event["ttl_s"] for event in nodes.history().named("elector.elected"))
    p95_s, failover = figures(killed)
    tell(
        f"G7, jobs on {kind}, cluster {cluster}, ttl {TTL_S:g} s (granted: {granted_s:g} s): kill -9 of the leader to "
        f"the next first assign {failover}"
    )
    bit(len({operation.epoch for operation in operations if operation.accepted}) > KILLS, "leadership never changed")
    hold(p95_s < granted_s + LATER_S, "G7", f"the next leader assigned only after {failover}")


@on_clusters("consul", mutants=(("sqlite", "store", "keeps_its_lease"),))
def test_another_node_leads_soon_after_the_leader_left(fleet, caught, kind, cluster, mutant):
    def check():
        nodes = fleet("leader_operations", mutant, kind=kind, cluster=cluster, lease_ttl_s=LEFT_TTL_S)
        nodes.start_all(*NODES)
        with Load(nodes) as load:
            left = [ask_leader_to_leave(nodes) for _ in range(1 if mutant else RESIGNS)]
        operations = check_work(nodes, load)
        left_s, handover = figures(left)
        tell(f"G7, jobs on {kind}, cluster {cluster}, ttl {LEFT_TTL_S:g} s: SIGTERM to the next term {handover}")
        bit(
            len({operation.epoch for operation in operations if operation.accepted}) > len(left),
            "leadership never changed",
        )
        hold(left_s < LEFT_S, "G7", f"the next leader came only after {handover}")

    caught(mutant, check)
