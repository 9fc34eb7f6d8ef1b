"""G2, G3: kill -9 of nodes and worker processes under load: all jobs run, repeats are explained, charges exact."""

import faultjobs
import pytest
from faulthistory import bit, hold
from faultkills import Killer, Load
from faultkit import FULL, LONG_LEASES, tell
from faultstores import KINDS, on_short_stores, on_stores, with_mutants
from kit import eventually

pytestmark = [pytest.mark.faults, pytest.mark.timeout(400 if FULL else 120), pytest.mark.slow]


# On a busy machine, a shorter job often ends before its process has followed its node into death.
NODES = Load(5_000, 0.02, 3, 1, 20, 3.0) if FULL else Load(200, 0.1, 3, 1, 3, 1.5)
"""Longer jobs: between two of 20 ms a node waits for the server's disk as long, and a kill often strikes nothing."""
SHARE = 4
"""One kill of so many must strike a node that holds something; on a durable server half of its time goes to waiting."""
CHILDREN = Load(10_000, 0.05, 2, 4, 5, 8.0, 1.0) if FULL else Load(900, 0.05, 2, 4, 3, 1.5, 0.6)
TOGETHER = 50
"""Jobs of one push."""
SMALL = Load(400, 0.02, 3, 1, 3, 1.0)
"""For mutants: they show at once."""


def run_under_kills(fleet, load):
    """Push everything, kill, wait for the end; the history."""
    names = [f"n{number}" for number in range(load.nodes)]
    fleet.start_all(*names)
    ids = []
    for start in range(0, load.jobs, TOGETHER):  # two batches, then jobs with ids of their own, which make none
        own = [f"own-{number}" for number in range(start, min(start + TOGETHER, load.jobs))]
        ids += fleet.queue.push_many(
            (faultjobs.work.bind(load.seconds) for _ in own), ids=own if start // TOGETHER % 3 == 2 else None
        )
    killer = Killer(fleet, load)
    eventually(killer.done, load.kills * load.every_s + 10, "all was killed")
    for death in fleet.deaths:
        hold(fleet.session_is_over(death), "G2", f"the session of {death.label} is not ended in time: no rescue")
    hold(fleet.settle(load.finish_s), "G2", f"not everything ended: {fleet.file.states()}")
    history = fleet.history()
    history.check_ran("G3")
    history.check_finished("G2", ids)
    history.check_tokens("G6")
    history.check_one_record("G6")
    history.check_repeats("G3")
    history.check_charges("G3")
    tell_of(load, killer, history)
    bit(sum(1 for death in history.deaths if death.running) * SHARE >= load.kills, "most of the killed held nothing")
    bit(any(run.end_s is None for run in history.runs if run.token in history.dropped), "no job ran on a killed node")
    return history, killer


def tell_of(load, killer, history):
    again = sum(len(runs) > 1 for runs in history.by_job.values())
    uncharged = sum(event["handed_back"] for event in history.named("dispatcher.session_ended"))
    started = {run.token for run in history.runs}
    doubts = history.dropped - history.lost
    tell(
        f"{load.jobs} jobs of {load.seconds * 1000:g} ms, {load.kills} nodes and {len(killer.children)} children "
        f"killed: {len(history.runs)} starts, {again} jobs ran again; {len(history.lost)} losses charged, all had "
        f"started; {len(doubts)} taken ones went back uncharged ({len(doubts & started)} had just started), "
        f"{uncharged} others"
    )


@pytest.mark.commit("sqlite")
@with_mutants("no_rescue", "acknowledged_before_run", kinds=KINDS if FULL else ("sqlite", "postgresql"))
def test_nodes_killed_under_load_lose_nothing_and_charge_exactly(fleet, caught, kind, mutant):
    load = SMALL if mutant else NODES
    caught(mutant, lambda: run_under_kills(fleet(mutant, kind=kind, slots=1), load))


@on_short_stores
def test_worker_processes_and_nodes_killed_under_load(fleet, kind):
    history, killer = run_under_kills(fleet(kind=kind, slots=CHILDREN.slots), CHILDREN)
    bit(len(killer.children) >= CHILDREN.kills, "hardly a child was killed")
    attempts = sum(row.attempts - 1 for row in history.rows.values())
    bit(attempts > 0, "no child was killed inside of a job")


@pytest.mark.commit("sqlite")
@on_stores("sqlite", "redis")
def test_without_faults_each_of_10000_jobs_runs_once_and_both_nodes_work(fleet, kind):
    nodes = fleet(kind=kind, slots=4, **LONG_LEASES)
    nodes.start_all("n1", "n2")
    nodes.wait_for_heartbeats()
    ids = nodes.queue.push_many(faultjobs.noop.bind() for _ in range(10_000))
    nodes.settle(60)
    history = nodes.history()
    history.check_finished("G2", ids)
    history.check_ran("G3")
    history.check_once("G3")
    history.check_charges("G3")
    history.check_one_record("G6")
    hold({run.node for run in history.runs} == {"n1.1", "n2.2"}, "G3", "one of the nodes did nothing")


def test_untaken_jobs_of_a_dead_node_are_not_charged(fleet, caught):
    """The leader goes on assigning to a node that was killed while it was idle, until that is suspected."""

    def check(mutant=""):
        nodes = fleet(mutant, slots=4, session_ttl_s=4.0)
        nodes.start_all("n1", "n2")
        follower = next(node for node in nodes.nodes.values() if node is not nodes.leader())
        nodes.wait_for_heartbeats()
        death = nodes.kill(follower)
        ids = nodes.queue.push_many(faultjobs.work.bind(0.2) for _ in range(20))
        eventually(lambda: nodes.file.held_by(follower).assigned, 5, "jobs are assigned to the dead node")
        nodes.settle(20)
        history = nodes.history()
        history.check_finished("G2", ids)
        history.check_charges("G3")
        history.check_once("G3")
        [ended] = history.named("dispatcher.session_ended")
        bit(ended["session"] == death.session and ended["handed_back"] > 0, "nothing was handed back")
        hold(ended["lost"] == 0, "G3", f"what never started was charged: {ended}")

    check()
    caught("charged_at_assign", lambda: check("charged_at_assign"))
