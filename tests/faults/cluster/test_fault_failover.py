"""One of two nodes is killed -9 at any moment: the other one assigns within the lease's ttl and a second."""

import faultjobs
import pytest
from faultclusters import PAIRS
from faulthistory import bit, hold
from faultkit import FULL, READY_S, boot_s, tell, within
from faultstores import SHORT, on_short_stores, with_mutants

pytestmark = [pytest.mark.faults, pytest.mark.timeout(600 if FULL else 120), pytest.mark.slow]

KILLS = 30 if FULL else 2
LEASE_TTL_S = 1.5
BOUND_S = LEASE_TTL_S + 1.0
SESSION_TTL_S = 6.0
DOUBTED_TTL_S = 8.0
NOTICED_S = 6.0  # on a quiet machine it is doubted after half of its ttl at most


def first_start(nodes, jobs):
    """When the first of these jobs started, waited for; some may have gone to the dead node, whose session goes on."""
    hold(within(lambda: jobs & nodes.history().by_job.keys(), 3 * BOUND_S), "G7", "nobody assigns any more")
    return min(run.start_s for run in nodes.history().runs if run.job in jobs)


def kill_one(nodes, node):
    """Kill it amid a trickle of jobs; seconds from then to the start of a job that was pushed after it."""
    ids = nodes.queue.push_many(faultjobs.work.bind(0.01) for _ in range(30))
    nodes.kill(node)
    del nodes.nodes[node.name]
    killed_s = boot_s()
    after = nodes.queue.push_many(faultjobs.noop.bind() for _ in range(8))
    took_s = first_start(nodes, set(after)) - killed_s
    nodes.start_all(f"{node.name}x")
    return [*ids, *after], took_s


@on_short_stores
def test_kill_9_of_either_node_and_the_other_assigns_in_time(fleet, kind):
    nodes = fleet(kind=kind, slots=4, lease_ttl_s=LEASE_TTL_S)
    nodes.start_all("n1", "n2")
    ids, leaders, followers = [], [], []
    for _ in range(KILLS):
        pushed, took_s = kill_one(nodes, nodes.leader())
        ids += pushed
        leaders.append(took_s)
    for _ in range(max(1, KILLS // 3)):
        leader = nodes.leader()
        pushed, took_s = kill_one(nodes, next(node for node in nodes.nodes.values() if node is not leader))
        ids += pushed
        followers.append(took_s)
    hold(nodes.settle(20), "G2", "not everything ended")
    history = nodes.history()
    history.check_finished("G2", ids)
    history.check_ran("G3")
    history.check_charges("G3")
    history.check_tokens("G6")
    leaders.sort()
    p50_s, p95_s = leaders[len(leaders) // 2], leaders[min(len(leaders) - 1, int(len(leaders) * 0.95))]
    tell(
        f"kill -9 of the leader, {KILLS} times, ttl {LEASE_TTL_S:g} s: another assigns after {p50_s:.2f} s (p50), "
        f"{p95_s:.2f} s (p95), {leaders[-1]:.2f} s (max); of a follower: {max(followers):.2f} s (max)"
    )
    bit(len({event["epoch"] for event in history.named("dispatcher.term_begun")}) > KILLS, "leadership never changed")
    bound_s = BOUND_S if kind == "sqlite" else BOUND_S + 1.0  # the table of promises: ttl + 2 s, less on one machine
    hold(leaders[-1] < bound_s, "G7", f"the other assigned only after {leaders[-1]:.2f} s")


@pytest.mark.commit
@pytest.mark.parametrize(("kind", "cluster"), PAIRS, ids=map("-".join, PAIRS))
def test_job_pushed_after_the_leaders_death_does_not_wait_for_its_session_to_end(fleet, kind, cluster):
    """Its membership and its session outlive its lease by far: the next leader must not count on it."""
    nodes = fleet(kind=kind, cluster=cluster, slots=1, lease_ttl_s=LEASE_TTL_S, session_ttl_s=60.0)
    nodes.start_all("n1", "n2")
    dead = nodes.kill(nodes.leader())
    killed_s = boot_s()
    ids = set(nodes.queue.push_many(faultjobs.noop.bind() for _ in range(20)))  # more than the other one has room for

    def all_ran():
        return ids <= {run.job for run in nodes.history().runs}

    # A leader resigns when its store stalls. Then the dead node is not the previous leader, and may get jobs.
    bit(within(all_ran, 10.0) or not nodes.history().named("elector.stepped_down"), "a leader resigned")
    done = within(all_ran, 20.0)
    bit(not nodes.file.ended(dead.session), "its session was over")
    hold(done, "G7", "jobs wait for a leader that is dead")
    last_s = max(run.start_s for run in nodes.history().runs if run.job in ids) - killed_s
    tell(f"leader killed on {kind} and {cluster}, lease ttl {LEASE_TTL_S:g} s: 20 jobs ran within {last_s:.2f} s")


def kill_and_push(nodes, node):
    """Kill it; once its death is suspected, or another leads, push: nobody may wait for the end of its session."""
    session = nodes.file.held_by(node).session

    def suspected():
        seen = nodes.history()
        doubted, trusted = (
            sum(event["session"] == session for event in seen.named(f"dispatcher.session_{name}"))
            for name in ("suspected", "trusted")
        )
        return doubted > trusted

    # A node that has just started may be suspected for a moment, until the leader reads its last heartbeat.
    hold(within(lambda: not suspected(), READY_S), "G7", "a living node stays suspected")
    dead = nodes.kill(node)
    del nodes.nodes[node.name]
    killed_s = boot_s()
    noticed = within(suspected, NOTICED_S)
    hold(noticed, "G7", "nobody suspects the dead node")
    suspected_s = boot_s() - killed_s
    epoch = nodes.queue.store.fence().epoch
    ids = set(nodes.queue.push_many(faultjobs.noop.bind() for _ in range(100)))
    left_s = killed_s + DOUBTED_TTL_S - 0.5 - boot_s()
    done = within(lambda: ids <= {run.job for run in nodes.history().runs}, left_s)
    bit(not nodes.file.ended(dead.session), "the dead node's session was over before the jobs could go to it")
    held = nodes.file.held_by(node).assigned
    bit(epoch == nodes.queue.store.fence().epoch, "another leader began while the jobs were assigned")
    hold(not held, "G7", f"{len(held)} of 100 jobs were assigned to a node that is dead")
    hold(done, "G7", "the other nodes did not run the jobs in time")
    return suspected_s, dead.session


def bury(nodes):
    """A follower dies, then the leader; a third node works on."""
    nodes.start_all("n1", "n2", "n3")
    leader = nodes.leader()
    follower = next(node for node in nodes.nodes.values() if node is not leader)
    follower_s, session = kill_and_push(nodes, follower)
    # A new leader begins without doubts: it may give jobs to a follower that died just before, and is still a member.
    hold(within(lambda: nodes.file.ended(session), READY_S), "G2", "the session of the dead node does not end")
    leader_s, _ = kill_and_push(nodes, leader)
    tell(
        f"a dead node gets nothing new {follower_s:.2f} s after its death, the dead leader after {leader_s:.2f} s "
        f"(lease ttl {LEASE_TTL_S:g} s, session ttl {DOUBTED_TTL_S:g} s)"
    )


@with_mutants("nobody_suspected", kinds=SHORT)  # the actors suspect, not the store
def test_a_dead_node_gets_nothing_long_before_its_session_is_over(fleet, caught, kind, mutant):
    nodes = fleet(mutant, kind=kind, slots=4, lease_ttl_s=LEASE_TTL_S, session_ttl_s=DOUBTED_TTL_S)
    caught(mutant, lambda: bury(nodes))
