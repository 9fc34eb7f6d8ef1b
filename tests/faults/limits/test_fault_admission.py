"""A key's limit while nodes and leaders are killed -9: never exceeded by what runs at once, and no slot is lost.

Nor a key's rate, by what starts.
"""

import bisect
import itertools
import time

import faultjobs
import pytest
from faulthistory import COMPLETED, LOSSES_MAX, bit, hold, read_evidence
from faultkit import FULL, boot_s, tell, within
from faultstores import KINDS
from kit import eventually

import callboard
from callboard.core.kv.values import InList
from callboard.core.limits.stored_admission import HOLDS, first_waiters
from callboard.core.storage.key_lists import KEY
from callboard.core.storage.permits import PREFETCHED

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 120), pytest.mark.slow]

PROMISE = "limits"
LIMIT = 3
KILLS = 50 if FULL else 3
JOB_S = 0.05
LAST_S = 0.5
"""Of the last jobs: a slow machine starts them one by one, and they still meet."""
RECENT_BYTES = 4_000
RATE, PER_S = 6, 1.0


def under_way(nodes, among=None):
    """The nodes that run a job now, or one of these."""
    labels = {
        run.node
        for run in read_evidence(nodes.folder, RECENT_BYTES)
        if run.end_s is None and (among is None or run.job in among)
    }
    return [node for node in nodes.nodes.values() if node.label in labels]


def most_at_once(runs, killed_s):
    """Return the peak concurrency; a run without an end counts until its node died."""
    ends = [(run.end_s or killed_s.get(run.node, boot_s()), -1) for run in runs]
    return max(itertools.accumulate(step for _, step in sorted([*ends, *((run.start_s, 1) for run in runs)])))


def push_limited(nodes, jobs, job_s=JOB_S):
    return nodes.queue.push_many((faultjobs.work.bind(job_s) for _ in range(jobs)), limit="three")


@pytest.mark.ci("sqlite")
@pytest.mark.parametrize("kind", KINDS if FULL else ("sqlite", "redis"))
def test_a_limit_holds_and_leaks_nothing_whoever_dies(fleet, kind):
    nodes = fleet(kind=kind, slots=4)
    with callboard.Client(nodes.url) as client:
        client.limit_key("three", running=LIMIT)
    nodes.start_all("n1", "n2", "n3")
    ids, killed_s, leaders = [], {}, 0

    def runs_one():
        if not nodes.file.unfinished():  # on a busy machine all of them may pass between two polls
            ids.extend(push_limited(nodes, 10))
        return next(iter(under_way(nodes)), None)

    for number in range(KILLS):
        ids += push_limited(nodes, 10)
        node = eventually(runs_one, 60.0, "a limited job runs")
        leader = nodes.leader()
        node = leader if number % 3 == 0 else node
        leaders += node is leader
        nodes.kill(node)
        killed_s[node.label] = boot_s()
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
    hold(nodes.settle(300.0 if FULL else 60.0), PROMISE, f"not everything ended: {nodes.file.states()}")
    last_s = boot_s()
    ids += push_limited(nodes, 18, LAST_S)
    hold(nodes.settle(60.0), PROMISE, f"the last did not end: {nodes.file.states()}")
    history = nodes.history()
    history.check_finished(PROMISE, ids)
    unlucky = [row for row in history.rows.values() if row.state != COMPLETED]
    hold(all(row.losses == LOSSES_MAX for row in unlucky), PROMISE, f"not complete, and not for its nodes: {unlucky}")
    most = most_at_once(history.runs, killed_s)
    hold(most <= LIMIT, PROMISE, f"{most} ran at once, not {LIMIT}")
    after = most_at_once([run for run in history.runs if run.start_s > last_s], killed_s)
    hold(after == LIMIT, PROMISE, f"after the kills only {after} run at once: slots are lost")
    cut_off = sum(run.end_s is None for run in history.runs)
    tell(
        f"{kind}: {len(ids)} jobs of a key for {LIMIT}, {KILLS} nodes killed, {leaders} of them leaders, with "
        f"{cut_off} jobs under way: never more than {most} at once, and {after} at the end"
    )
    bit(cut_off, "no killed node ran a job")


@pytest.mark.parametrize("kind", KINDS if FULL else ("sqlite", "redis"))
def test_limit_holds_during_key_handovers_whoever_dies(fleet, kind):
    """Nodes are killed and stopped only while prefetched jobs wait, and a job of the key runs on them."""
    nodes = fleet("all_jobs_are_brief", kind=kind, slots=4)
    with callboard.Client(nodes.url) as client:
        client.limit_key("three", running=LIMIT)
    nodes.start_all("n1", "n2", "n3")
    ids, killed_s = [], {}

    def waiting():
        return len(first_waiters(nodes.queue.store, f"{KEY}three", 10 * LIMIT))

    def admitted():
        return nodes.queue.store.read_entries([InList(HOLDS)]).entries[0]

    def hands_over():
        if waiting() < 10 * LIMIT:
            ids.extend(push_limited(nodes, 10 * LIMIT))
        return any(entry.position == PREFETCHED for entry in admitted()) and next(iter(under_way(nodes)), None)

    for number in range(KILLS):
        node = eventually(hands_over, 60.0, "a successor waits")
        if number % 5 == 1:  # for less than its session lasts
            node.stop()
            time.sleep(4 * JOB_S)  # the fault itself: its jobs end meanwhile, and it hears of that late
            node.resume()
            node = eventually(hands_over, 60.0, "a successor waits")
        node = nodes.leader() if number % 3 == 2 else node
        nodes.kill(node)
        killed_s[node.label] = boot_s()
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
    hold(
        within(lambda: not waiting() and not admitted(), 300.0 if FULL else 60.0),
        PROMISE,
        f"{waiting()} wait for the key, and {admitted()} have it",
    )
    history = nodes.history()
    history.check_finished(PROMISE, ids)
    most = most_at_once(history.runs, killed_s)
    hold(most <= LIMIT, PROMISE, f"{most} ran at once, not {LIMIT}")
    cut_off = sum(run.end_s is None for run in history.runs)
    tell(
        f"{kind}: {len(ids)} jobs of a key for {LIMIT}, {KILLS} nodes killed while successors waited, with {cut_off} "
        f"jobs under way: never more than {most} at once"
    )
    bit(cut_off, "no killed node ran a job")


def most_within(starts_s, span_s):
    """Return the largest number of these sorted instants in one window of this length."""
    return max(bisect.bisect_left(starts_s, first_s + span_s) - at for at, first_s in enumerate(starts_s))


@pytest.mark.parametrize("kind", KINDS if FULL else ("sqlite", "redis"))
def test_no_window_has_more_starts_than_the_rate_whoever_dies(fleet, kind):
    """Each start counts, also a job's second one. Now and then other jobs take all slots, and free them together."""
    nodes = fleet(kind=kind, slots=4)
    with callboard.Client(nodes.url) as client:
        client.limit_key("api", running=None, rate=RATE, per=PER_S)
    nodes.start_all("n1", "n2", "n3")
    ids, others = [], []
    for number in range(KILLS):
        if number % 5 == 1:
            others += nodes.queue.push_many(faultjobs.work.bind(2 * PER_S) for _ in range(12))
        ids.extend(nodes.queue.push_many((faultjobs.work.bind(LAST_S) for _ in range(2 * RATE)), limit="api"))
        node = eventually(lambda: next(iter(under_way(nodes, set(ids))), None), 60.0, "a job of the key runs")
        node = nodes.leader() if number % 3 == 2 else node
        nodes.kill(node)
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
    hold(nodes.settle(400.0 if FULL else 60.0), PROMISE, f"not everything ended: {nodes.file.states()}")
    history = nodes.history()
    history.check_finished(PROMISE, [*ids, *others])
    starts_s = sorted(run.start_s for job_id in ids for run in history.by_job.get(job_id, ()))
    most = most_within(starts_s, PER_S)
    hold(most <= RATE, PROMISE, f"{most} started within {PER_S} s, not {RATE}")
    again = sum(len(history.by_job.get(job_id, ())) > 1 for job_id in ids)
    tell(
        f"{kind}: {len(starts_s)} starts under a rate of {RATE} in {PER_S:g} s, {KILLS} nodes killed, {again} jobs "
        f"started again: never more than {most} in a window"
    )
    bit(again, "no job of the key started again")


@pytest.mark.parametrize("kind", KINDS if FULL else ("postgresql", "redis"))
def test_no_period_exceeds_its_cost_whoever_dies(fleet, kind):
    nodes, rate, costs = fleet(kind=kind, slots=4), 100, {}
    with callboard.Client(nodes.url) as client:
        client.limit_key("tokens", rate=rate, per=PER_S)
    nodes.start_all("n1", "n2", "n3")

    def runs_one():
        if nodes.file.unfinished() < LIMIT:
            for cost, tenant in zip((1, 45, 7, 70, 20, 30, 2), itertools.cycle((None, "a", "b"))):
                costs[nodes.queue.push(faultjobs.work.bind(2 * LAST_S), limit={"tokens": cost}, tenant=tenant)] = cost
        return next(iter(under_way(nodes)), None)

    for number in range(KILLS):
        node = eventually(runs_one, 60.0, "a job of the key runs")
        node = nodes.leader() if number % 3 == 1 else node
        nodes.kill(node)
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")
    hold(nodes.settle(400.0 if FULL else 60.0), PROMISE, f"not everything ended: {nodes.file.states()}")
    history = nodes.history()
    history.check_finished(PROMISE, list(costs))
    most = most_within(sorted(run.start_s for run in history.runs for _ in range(costs[run.job])), PER_S)
    hold(most <= rate, PROMISE, f"a cost of {most} started within {PER_S} s, not {rate}")
    tell(f"{kind}: {len(history.runs)} starts of {len(costs)} jobs, {KILLS} nodes killed: at most {most} of {rate}")
    bit(len(history.runs) > len(costs), "no job of the key started again")
