"""G9: the links of nodes to their store, or to their cluster's service, are bad; the servers themselves are well.

Each node has a link of its own, so that one can be cut off while the others go on; the test speaks to the server
directly. With the cluster in the store itself, one bad link is in the way of both.
"""

import time
from urllib.parse import urlsplit

import faultjobs
import pytest
from faulthistory import COMPLETED, bit, hold
from faultkit import FULL, READY_S, SEED, boot_s, tell, within
from faultstores import ON_SERVERS
from kit import eventually
from servers.proxy import BACK, THERE, Proxy, through

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600 if FULL else 120), pytest.mark.slow]

ROUNDS = 4 if FULL else 1
SLOTS = 2
SERVICES = ("redis", "etcd", "consul", "zookeeper")
CUTS = {"cut": (THERE, BACK), "unheard": (THERE,), "deaf": (BACK,)}
"""Nothing passes; the node hears and is not heard; it is heard and hears nothing."""
SHORT = {("redis", "store", "unheard"), ("sqlite", "consul", "reset")}
LEASE_TTL_S, SESSION_TTL_S = 1.0, 1.5
GIVEN_UP_S = 20.0
"""A server may let a cut transaction lock others out for 3 s, an unheard renewal may prolong the term once."""
WORK_S = 1.0
RESET_EVERY, RESETS, RESET_S = 100, 15 if FULL else 3, 60.0
ROUND_TRIP_S, JITTER_S, SLOW_S = 0.5, 0.4, 30.0
SLOW_LEASE_TTL_S = 10 * ROUND_TRIP_S
"""As docs/reference/servers.md asks for."""


class Links:
    """One proxy for each node, before the store (and the cluster in it) or before the service."""

    def __init__(self, nodes) -> None:
        self.nodes = nodes
        self.proxies = {}

    def start(self, *names):
        """Start nodes, each on a link of its own."""
        nodes, of_store = self.nodes, self.nodes.cluster is None
        url = nodes.url if of_store else nodes.cluster.url
        for name in names:
            proxy = self.proxies[name] = Proxy(urlsplit(url).port, SEED)
            if of_store:
                nodes.url = through(url, proxy.port)
            else:
                nodes.cluster.url = through(url, proxy.port)
            nodes.start(name, ready=False)
        if of_store:
            nodes.url = url
        for name in names:
            nodes.nodes[name].ready()
            eventually(lambda pid=nodes.nodes[name].pid: nodes.file.offers(pid), READY_S, f"{name} offers its slots")
        nodes.leader()

    def did(self, what):
        """Return their total count of that event."""
        return sum(proxy.did[what] for proxy in self.proxies.values())

    def close(self):
        """After the nodes."""
        for proxy in self.proxies.values():
            proxy.close()


def load(nodes, seconds, count):
    """Jobs, pushed over a good link."""
    return nodes.queue.push_many(faultjobs.work.bind(seconds) for _ in range(count))


def cut_one(nodes, links, fault, number):
    """Cut the leader off, or (in every other round) another node, until it is given up; what was pushed."""
    leader = nodes.leader()
    node = leader if number % 2 == 0 else next(one for one in nodes.nodes.values() if one is not leader)
    ids = load(nodes, WORK_S, SLOTS * len(nodes.nodes)) + load(nodes, 0.01, 60)
    eventually(
        lambda: any(run.end_s is None and run.node == node.label for run in nodes.history().runs),
        10,
        f"{node.label} runs something",
    )
    link, session, began_s = links.proxies[node.name], nodes.file.session_of(node.pid), boot_s()
    link.cut(*CUTS[fault])

    def given_up():
        if nodes.cluster is None:
            return nodes.file.ended(session)
        if node is leader:
            return nodes.file.leader_pid() != node.pid
        return boot_s() > began_s + 2 * LEASE_TTL_S

    hold(within(given_up, GIVEN_UP_S), "G9", f"{node.label} was cut off, and nobody took over")
    ids += load(nodes, 0.01, 60)
    time.sleep(nodes.chance.uniform(0.0, 0.5))  # it may hear again at any moment
    link.heal(late=number % 4 in (0, 3))  # what was held comes late in half of the rounds, else never
    eventually(lambda: nodes.file.offers(node.pid), READY_S, f"{node.label} works again")
    # Else a job could run on the node that is cut off in each of three rounds: three losses, and the failed list (G11)
    hold(nodes.settle(60), "G2", f"not everything ended within 60 s of a cut: {nodes.file.states()}")
    return ids


def cut(nodes, links, fault):
    """Several rounds of that."""
    ids = [job for number in range(ROUNDS) for job in cut_one(nodes, links, fault, number)]
    held = links.did(THERE) + links.did(BACK)
    bit(held >= ROUNDS, "nothing was on its way over a cut link")
    return ids


def reset(nodes, links, _fault):
    """All links are reset again and again."""
    for proxy in links.proxies.values():
        proxy.reset_every = RESET_EVERY
    ids, end_s = [], boot_s() + RESET_S
    while links.did("reset") < RESETS and boot_s() < end_s:
        ids += load(nodes, 0.02, 20)
        time.sleep(0.2)  # the rate of the load
    bit(links.did("reset") > 0, "nothing was reset")
    return ids


def slow(nodes, links, _fault):
    """All links are slow, each piece by another time."""
    for proxy in links.proxies.values():
        proxy.delay_s, proxy.jitter_s = ROUND_TRIP_S / 2, JITTER_S / 2
    ids, end_s = [], boot_s() + SLOW_S
    while boot_s() < end_s:
        ids += load(nodes, 0.05, 10)
        time.sleep(0.5)  # the rate of the load
    bit(links.did("late") > 20, "nothing came late")
    return ids


FAULTS = {**dict.fromkeys(CUTS, cut), "reset": reset, "slow": slow}
EVERY = [
    (kind, cluster, fault)
    for kind, cluster in [*((kind, "store") for kind in ON_SERVERS), *(("sqlite", service) for service in SERVICES)]
    for fault in FAULTS
]


@pytest.mark.commit("redis")
@pytest.mark.parametrize(("kind", "cluster", "fault"), [case for case in EVERY if FULL or case in SHORT])
def test_bad_links_lose_no_job_and_let_no_old_leader_or_node_in(fleet, kind, cluster, fault):
    lease_ttl_s, session_ttl_s = (
        (SLOW_LEASE_TTL_S, 2 * SLOW_LEASE_TTL_S) if fault == "slow" else (LEASE_TTL_S, SESSION_TTL_S)
    )
    nodes = fleet(kind=kind, cluster=cluster, slots=SLOTS, lease_ttl_s=lease_ttl_s, session_ttl_s=session_ttl_s)
    links = Links(nodes)
    try:
        links.start("n1", "n2", *(["n3"] if FULL else []))
        ids = load(nodes, 0.01, 100)
        ids += FAULTS[fault](nodes, links, fault)
        for proxy in links.proxies.values():
            proxy.heal()
        began_s = boot_s()
        hold(nodes.settle(60), "G2", f"not everything ended within 60 s of the last fault: {nodes.file.states()}")
        took_s = boot_s() - began_s
        judge(nodes, ids, fault)
    finally:
        links.close()
    history = nodes.history()
    did = {what: links.did(what) for what in ("late", "reset", THERE, BACK, "on", "lost") if links.did(what)}
    counts = {
        event: len(history.named(event))
        for event in ("dispatcher.term_begun", "dispatcher.session_ended", "job.stale_token")
    }
    tell(
        f"G9, {fault} links to {kind if cluster == 'store' else cluster} ({kind}): {len(ids)} jobs, all done "
        f"{took_s:.1f} s after; {len(history.runs) - len(ids)} ran again; {counts}; links: {did}"
    )


def judge(nodes, ids, fault):
    """Check the invariants after all links have recovered."""
    history = nodes.history()
    history.check_finished("G2", ids)
    history.check_ran("G2")
    undone = [row for row in history.rows.values() if row.state != COMPLETED]
    hold(not undone, "G2", f"{len(undone)} jobs did not complete: {undone[:3]}")
    history.check_epochs("G4")
    history.check_tokens("G6")
    history.check_one_record("G6")
    hold(all(node.alive for node in nodes.nodes.values()), "G9", "a node ended because of its link")
    ended = history.named("dispatcher.session_ended")
    given_up = {event["of_node"] for event in ended}
    wrong = [
        runs
        for job, runs in history.by_job.items()
        if {run.node.partition(".")[0] for run in runs if run.token != history.rows[job].token} - given_up
    ]
    hold(not wrong, "G3", f"{len(wrong)} jobs ran again though their node was never given up: {wrong[:3]}")
    charged = [row for row in history.rows.values() if row.attempts != 1 or row.losses > (len(ended) if ended else 0)]
    hold(not charged, "G3", f"{len(charged)} jobs were charged for a link: {charged[:3]}")
    if fault in CUTS and nodes.cluster is None:
        bit(ended, "no node that was cut off was given up")
        bit(history.named("job.stale_token") or not FULL, "nothing came too late")
    if fault in CUTS:
        bit(len({event["epoch"] for event in history.named("dispatcher.term_begun")}) > 1, "nobody else led")
