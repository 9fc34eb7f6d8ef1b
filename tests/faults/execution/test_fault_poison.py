"""G11: a job that kills its process, and one that kills its node, end on the failed list; the others all finish."""

import math
import time
from contextlib import nullcontext
from datetime import UTC, datetime
from types import SimpleNamespace

import faultjobs
import pytest
from faulthistory import COMPLETED, FAILED, LOSSES_MAX, TERMINAL, Run, Violation, bit, hold
from faultkit import FULL, boot_s, tell, within
from faultstores import SHORT, with_mutants

from callboard.core.error_record import decode_error

pytestmark = [pytest.mark.faults, pytest.mark.timeout(300 if FULL else 120), pytest.mark.slow]

OTHERS = 1_000 if FULL else 300
"""So many jobs to begin with, and again whenever fewer are left while the poison job may still run: it needs company
when the last node dies of it, and how long that takes is the machine's affair."""
ATTEMPTS_MAX = 3
DOUBTS_MAX = 1
"""Starts that may cost a job nothing though its node died: the store had not heard of them."""
RUNS_MAX = DOUBTS_MAX + LOSSES_MAX, DOUBTS_MAX + LOSSES_MAX + ATTEMPTS_MAX - 1
"""Of the job that kills its node, and of the one that kills its process: nodes may die beside that one, too."""
DEATHS = ("child.died", "child.killed")
LONG_S = 0.4
KILLS_S = 0.1
"""From the start of a poison job to its kill: others run then, and its turn among the suspects (SUSPECT_S) has not
ended. Just when that ends its neighbour is marked, and a kill between the mark and the start is charged to both."""
AHEAD = 400
"""No-op jobs that each node takes ahead before one kills it."""
BEHIND = 2_500
"""No-op jobs behind that one: it waits for a slot of its own, and with 700 all of them had ended by then at times."""


class Supervised:
    """Two nodes of two slots each, restarted as soon as they are dead, under their names."""

    def __init__(self, fleet) -> None:
        self.fleet = fleet
        fleet.start_all("n1", "n2")

    def sample(self, poisons):
        """Restart who died; True when every job has ended. Raises Violation when a poison job runs too often."""
        dead = [(name, node) for name, node in self.fleet.nodes.items() if not node.alive]
        for name, node in dead:
            self.fleet.bury(node)
            self.fleet.start(name, ready=False)
        ended = self.fleet.file.unfinished() == 0
        runs_of = self.fleet.history().by_job if dead or ended else {}  # thousands of lines: not at each poll
        for job, most in zip(poisons, RUNS_MAX, strict=False):
            runs = runs_of.get(job, [])
            if len(runs) > most:
                raise Violation(f"G11: a poison job was started {len(runs)} times: {runs}")
        return ended


def poison(fleet):
    """Two poison jobs at the head of the queue, amid others that run when they kill, and many more behind."""
    nodes = Supervised(fleet)
    queue = fleet.queue
    queue.store.set_paused("default", paused=True)  # so that they are assigned in this order
    killers = queue.push_many([faultjobs.kills_its_node.bind(KILLS_S), faultjobs.kills_its_process.bind(0.05)])
    long = queue.push_many(faultjobs.work.bind(LONG_S) for _ in range(12))
    others = [*long, *queue.push_many(faultjobs.work.bind(0.02) for _ in range(OTHERS - len(long)))]
    queue.store.set_paused("default", paused=False)

    def ended():
        if fleet.file.unfinished() < OTHERS and queue.store.job(killers[0]).state not in TERMINAL:
            others.extend(queue.push_many(faultjobs.work.bind(0.02) for _ in range(OTHERS)))
        return nodes.sample(killers)

    hold(within(ended, 90), "G11", f"not everything ended: {fleet.file.states()}")
    history = fleet.history()
    history.check_tokens("G6")
    check_others(history, others)
    check_poison(history, *killers)
    check_alone(history, killers[0])
    return history, killers


def check_others(history, others):
    wrong = [history.rows[job] for job in others if history.rows[job].state != COMPLETED]
    hold(not wrong, "G11", f"{len(wrong)} innocent jobs did not finish: {wrong[:3]}")
    history.check_finished("G11", others)
    history.check_ran("G11")


def check_poison(history, kills_node, kills_process):
    row = history.rows[kills_node]
    hold((row.state, row.attempts, row.losses) == (FAILED, 0, LOSSES_MAX), "G11", f"the job that kills its node: {row}")
    hold(decode_error(row.error).kind == "NodeLost", "G11", f"it does not say why: {decode_error(row.error)}")
    row = history.rows[kills_process]
    # a node that died beside it may have cost it losses of its own; the sum of its runs is bounded all the same
    hold(row.state == FAILED and row.attempts <= ATTEMPTS_MAX and row.losses <= LOSSES_MAX, "G11", f"{row}")
    reason = decode_error(row.error)
    died = row.attempts == ATTEMPTS_MAX and reason.kind == "ChildDied" and "SIGKILL" in reason.message
    hold(died or row.losses == LOSSES_MAX, "G11", f"the job that kills its process: {row}, {reason}")


def died_of(history, label):
    """When a node logged its worker processes' deaths: a run that was killed has no end of its own."""
    to_boot_s = boot_s() - time.time()
    return {
        event["pid"]: datetime.fromisoformat(event["time"]).timestamp() + to_boot_s
        for event in history.events
        if event["label"] == label and event.get("event") in DEATHS
    }


def check_alone(history, job):
    """A job under which two nodes died runs alone on its node."""
    last = max(history.by_job[job], key=lambda run: run.start_s)
    died = died_of(history, last.node)
    beside = [
        run
        for run in history.runs
        if run.node == last.node
        and run.job != job
        and run.start_s <= last.start_s < (run.end_s or died.get(run.pid, math.inf))
    ]
    after = [run for run in history.runs if run.node == last.node and run.start_s > last.start_s]
    hold(not beside and not after, "G11", f"{last} ran beside {[*beside, *after][:3]}")


@pytest.mark.parametrize(("died_s", "alone"), [(15.0, True), (25.0, False)])
def test_a_run_is_beside_another_until_its_process_is_dead(died_s, alone):
    """The job that kills its process never says that it has ended."""
    killed, last = (
        Run(job, (1, number), "n1.1", number, start_s, None)
        for number, (job, start_s) in enumerate((("killed", 10.0), ("last", 20.0)))
    )
    at = datetime.fromtimestamp(died_s - boot_s() + time.time(), UTC).isoformat()
    history = SimpleNamespace(
        runs=[killed, last],
        by_job={"killed": [killed], "last": [last]},
        events=[{"event": "child.died", "label": "n1.1", "pid": killed.pid, "time": at}],
    )
    with nullcontext() if alone else pytest.raises(Violation):
        check_alone(history, "last")


@pytest.mark.commit
@with_mutants("losses_not_counted", "no_isolation", kinds=SHORT)
def test_poison_jobs_do_not_take_the_others_with_them(fleet, caught, kind, mutant):
    def check():
        history, killers = poison(fleet(mutant, kind=kind, slots=2, lease_ttl_s=1.0, session_ttl_s=1.5))
        bit(mutant != "no_isolation", "each node died before it ran a second job beside the poison job")
        history.check_charges("G11")
        bit(len(history.deaths) == LOSSES_MAX, f"{len(history.deaths)} nodes died")
        again = sum(len(runs) > 1 for job, runs in history.by_job.items() if job not in killers)
        others = len(history.by_job) - len(killers)
        tell(
            f"G11: {others} others finished beside two poison jobs; {len(history.deaths)} nodes died, {again} of the "
            f"others ran again, {max(row.losses for row in history.rows.values() if row.id not in killers)} losses at "
            "most"
        )

    caught(mutant, check)


@with_mutants("marked_at_take", kinds=SHORT)
def test_jobs_prefetched_with_a_poison_job_are_charged_only_if_started(fleet, caught, kind, mutant):
    """No-op jobs are taken ahead by the hundred: all of them lose the node, and who never started is not charged."""
    caught(mutant, lambda: poison_among_noops(fleet(mutant, kind=kind, slots=2, lease_ttl_s=1.0, session_ttl_s=1.5)))


def poison_among_noops(made):
    nodes, queue = Supervised(made), made.queue

    def known_to_be_short():  # where the machine stood still in one of them, the nodes believe it of all for a while
        queue.push_many(faultjobs.noop.bind() for _ in range(2_000))
        hold(made.settle(30), "G2", "not everything ended")
        return all(pool.report.capacity > AHEAD for view in queue.store.sessions() for pool in view.pools)

    bit(any(known_to_be_short() for _ in range(20)), "no-op jobs are not taken ahead by the hundred")
    queue.store.set_paused("default", paused=True)
    others = queue.push_many(faultjobs.noop.bind() for _ in range(AHEAD // 2))  # some of a batch have to be behind it
    killer = queue.push(faultjobs.kills_its_node.bind(0.0))
    others += queue.push_many(faultjobs.noop.bind() for _ in range(BEHIND))
    queue.store.set_paused("default", paused=False)
    hold(within(lambda: nodes.sample([killer]), 90), "G11", f"not everything ended: {made.file.states()}")
    history = made.history()
    check_others(history, others)
    history.check_charges("G3")
    row, doubts = history.rows[killer], queue.store.job(killer).doubts
    hold((row.losses, doubts <= DOUBTS_MAX) == (LOSSES_MAX, True), "G11", f"{row} has {doubts} doubts")
    doubted = history.dropped - history.lost
    unstarted = doubted - {run.token for run in history.runs}
    tell(
        f"G3: a poison job among no-op jobs: {len(history.deaths)} nodes died, {len(history.lost)} losses, all of "
        f"jobs that had started; {len(unstarted)} taken ones that had not were given back uncharged; the poison job "
        f"had {doubts} doubt(s) and {row.losses} losses"
    )
    bit(unstarted, "nothing was taken ahead")
