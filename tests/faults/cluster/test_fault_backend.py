"""G8 for a cluster's service: it alone is down, or cut off, for longer than every ttl; the job store is there."""

import time

import faultjobs
import pytest
from faultclusters import on_clusters
from faulthistory import READY, bit, hold
from faultkit import FULL, boot_s, rss_bytes, tell, within
from kit import eventually
from servers.proxy import BACK, THERE

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 120), pytest.mark.slow]

OUTAGES, OUTAGE_S = (10, 15.0) if FULL else (1, 2.2)
WORK_S = OUTAGE_S * 0.6
LEASE_TTL_S = SESSION_TTL_S = 1.0
SLACK_S = 0.5
"""Between an operation's last trust check and the store's commit, on a busy machine."""
AGAIN_S = 10.0
RSS_MAX_BYTES = 20 << 20
SLOTS = 2
SERVICES = ("etcd", "consul", "redis", "zookeeper")
MODES = ("killed", "stopped", "cut off", "cut from its clients", "unheard by its clients")


class Outage:
    """Takes the service away, in one of five ways by turns; each service begins with another."""

    def __init__(self, nodes, number) -> None:
        self.server, self.proxy = nodes.cluster.server, nodes.cluster.proxy
        self.mode = MODES[(number + SERVICES.index(nodes.cluster.kind)) % len(MODES)]
        self.late = nodes.chance.random() < 0.5

    def begin(self):
        """From now on nobody hears of it."""
        if self.mode == "killed":
            self.server.kill()
        elif self.mode == "stopped":
            self.server.pause()
        else:
            self.proxy.cut(*{"cut off": (THERE, BACK), "cut from its clients": (THERE,)}.get(self.mode, (BACK,)))

    def end(self):
        """It is there again; what a cut held comes late, or never."""
        if self.mode == "killed":
            self.server.start()
        elif self.mode == "stopped":
            self.server.resume()
        else:
            self.proxy.heal(late=self.late)


def newest(nodes):
    """The last assignment that the store has accepted, and how many jobs wait for one."""
    first, rows = nodes.file.rows().values(), nodes.file.rows().values()  # a job that is given back hides from one read
    return max(row.token[::-1] for row in [*first, *rows] if row.token), sum(row.state == READY for row in rows)


def wait_until(nodes, at_s):
    """The outage's own length, not a wait for something."""
    while boot_s() < at_s:
        hold(all(node.alive for node in nodes.nodes.values()), "G8", "a node ended because the service was away")
        time.sleep(0.05)


def play(nodes, number):
    """One outage under jobs that run on; what was pushed, and seconds from its end until a node led again."""
    leader = nodes.leader()
    granted_s = max(event["ttl_s"] for event in leader.events("elector.elected"))
    assert granted_s + SLACK_S < OUTAGE_S, f"a term lasts {granted_s:g} s"
    ids = nodes.queue.push_many(faultjobs.work.bind(WORK_S) for _ in range(2 * SLOTS))
    ids += nodes.queue.push_many(faultjobs.work.bind(0.01) for _ in range(200))
    eventually(lambda: sum(run.end_s is None for run in nodes.history().runs) >= 2 * SLOTS, 10, "the slots are taken")
    terms = len(nodes.history().named("dispatcher.term_begun"))
    outage = Outage(nodes, number)
    outage.begin()
    end_s = boot_s() + OUTAGE_S
    wait_until(nodes, boot_s() + granted_s + SLACK_S)
    last, _ = newest(nodes)
    ids.append(nodes.queue.push(faultjobs.noop.bind(), id=f"during-{number}"))  # the store is there
    wait_until(nodes, end_s)
    now, waiting = newest(nodes)
    hold(now == last, "G8", f"a leader without its service still assigned: {last} to {now}")
    bit(waiting > 0, "there was nothing to assign meanwhile")
    outage.end()
    back_s = boot_s()
    again = within(lambda: len(nodes.history().named("dispatcher.term_begun")) > terms, AGAIN_S)
    hold(again, "G8", f"nobody led again within {AGAIN_S:g} s after the service was {outage.mode}")
    took_s = boot_s() - back_s
    hold(nodes.settle(60), "G8", f"not everything ended: {nodes.file.states()}")
    return ids, took_s


@on_clusters("etcd", services=True, mutants=(("sqlite", "etcd", "keeps_leading_on_error"),))
def test_a_cluster_service_that_is_away_pauses_work_and_nothing_else(fleet, caught, kind, cluster, mutant):
    def check():
        nodes = fleet(
            mutant,
            kind=kind,
            cluster=cluster,
            cluster_options={"own": True, "proxied": True},
            slots=SLOTS,
            lease_ttl_s=LEASE_TTL_S,
            session_ttl_s=SESSION_TTL_S,
        )
        nodes.start_all("n1", "n2")
        ids, waits = nodes.queue.push_many(faultjobs.work.bind(0.01) for _ in range(200 if FULL else 50)), []
        hold(nodes.settle(30), "G8", "not everything ended before the first outage")
        before = {node.pid: rss_bytes(node.pid) for node in nodes.nodes.values()}  # what loads late has been loaded
        for number in range(OUTAGES):
            pushed, took_s = play(nodes, number)
            ids += pushed
            waits.append(took_s)
        judge(nodes, ids)
        grown = max(rss_bytes(pid) - size for pid, size in before.items())
        hold(grown <= RSS_MAX_BYTES, "G8", f"a node grew by {grown:,} bytes")
        shown = ", ".join(f"{wait:.2f}" for wait in waits)
        tell(
            f"G8 on {cluster} beside {kind}: the service alone away for {OUTAGE_S:g} s, {OUTAGES} times (ttls "
            f"{LEASE_TTL_S:g} s): nothing lost, killed, rescued or run twice; a leader again after {shown} s; a node "
            f"grew by {grown / (1 << 20):.1f} MiB; {dict(nodes.cluster.proxy.did)}"
        )

    caught(mutant, check)


def judge(nodes, ids):
    """Check the invariants after all outages."""
    history = nodes.history()
    history.check_finished("G8", ids)
    history.check_ran("G8")
    history.check_once("G8")
    history.check_epochs("G8")
    hold(not history.named("dispatcher.session_ended"), "G8", "a session was ended because the service was away")
    wrong = [row for row in history.rows.values() if (row.attempts, row.losses) != (1, 0)]
    hold(not wrong, "G8", f"{len(wrong)} jobs are charged for an outage: {wrong[:3]}")
    bit(len(history.named("elector.stepped_down")) >= OUTAGES, "the leader did not lose its term each time")
