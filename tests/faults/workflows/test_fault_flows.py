"""Workflows while nodes and leaders are killed -9: no step runs too early, none is missing, callbacks run once."""

import itertools
from dataclasses import dataclass

import faultjobs
import pytest
from faulthistory import COMPLETED, bit, hold
from faultkit import FULL, tell
from faultstores import KINDS
from kit import eventually

from callboard import chain, chord, result
from callboard.core.storage.ids import flow_of

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900 if FULL else 120), pytest.mark.slow]

PROMISE = "workflows"


@dataclass(frozen=True)
class Flows:
    """The pushed workflows."""

    chords: int
    wide: int
    chains: int
    long: int

    @property
    def jobs(self):
        return self.chords * (self.wide + 1) + self.chains * self.long


FLOWS = Flows(200, 100, 500, 5) if FULL else Flows(12, 10, 30, 4)
KILLS = 20 if FULL else 3
NODES = ("n1", "n2", "n3")
LINE_BYTES = 75
"""Of evidence, about; a run leaves two lines."""


def pushed(queue, flows):
    """Push all; the result that each workflow must have."""
    wide = chord([faultjobs.count.bind() for _ in range(flows.wide)], faultjobs.gather.bind(counts=result()))
    links = [faultjobs.count.bind(), *(faultjobs.count.bind(before=result()) for _ in range(flows.long - 1))]
    due = {queue.push(wide): flows.wide for _ in range(flows.chords)}
    return due | {queue.push(chain(*links)): flows.long for _ in range(flows.chains)}


def check_order(history, due):
    """No job began before those that its step waits for had finished: by evidence, whatever the store says."""
    accepted = {run.job: run for run in history.runs if run.token == history.rows[run.job].token}
    first = {job: runs[0] for job, runs in history.by_job.items()}
    steps = {}
    for job in accepted:
        steps.setdefault(flow_of(job), {}).setdefault(job.split("~")[1], []).append(job)
    for flow_id in due:
        for before, after in itertools.pairwise(sorted(steps[flow_id], key=_place)):
            ended_s = max(accepted[job].end_s for job in steps[flow_id][before])
            begun_s = min(first[job].start_s for job in steps[flow_id][after])
            hold(ended_s <= begun_s, PROMISE, f"{after} of {flow_id} began {begun_s - ended_s:.4f} s after {before}")


def _place(step):
    """Of a step in its workflow, by the name that chain and chord give."""
    name, _, number = step.partition("-")
    return name == "gather", int(number or 1)


def killed_on_the_way(nodes, jobs):
    """Kill a node after each part of the work, the leader every other time, and start another in its place."""
    for number in range(KILLS):
        part_bytes = jobs * 2 * LINE_BYTES * (number + 1) // (KILLS + 2)
        eventually(lambda due=part_bytes: _evidence_bytes(nodes.folder) > due, 120.0, "a part of the work is done")
        leader = nodes.leader()
        node = leader if number % 2 == 0 else next(one for one in nodes.nodes.values() if one is not leader)
        nodes.kill(node)
        del nodes.nodes[node.name]
        nodes.start(f"{node.name}x")


def _evidence_bytes(folder):
    return sum(path.stat().st_size for path in folder.glob("evidence-*.txt"))


@pytest.mark.ci("sqlite")
@pytest.mark.parametrize("kind", KINDS if FULL else ("sqlite", "redis"))
def test_workflows_lose_and_double_nothing_whoever_dies(fleet, kind):
    nodes = fleet(kind=kind, slots=2)
    nodes.start_all(*NODES)
    due = pushed(nodes.queue, FLOWS)
    killed_on_the_way(nodes, FLOWS.jobs)
    hold(nodes.settle(600.0 if FULL else 60.0), PROMISE, f"not everything ended: {nodes.file.states()}")
    history = nodes.history()
    history.check_one_record("G6")
    history.check_finished(PROMISE, due)
    hold(len(history.rows) == FLOWS.jobs + len(due), PROMISE, f"{len(history.rows)} jobs, not {FLOWS.jobs + len(due)}")
    failed = [row for row in history.rows.values() if row.state != COMPLETED]
    hold(not failed, PROMISE, f"{len(failed)} did not complete, such as {failed[:3]}")
    for flow_id in due:
        del history.rows[flow_id]  # the workflow's own job runs nowhere
    history.check_ran(PROMISE)
    history.check_tokens("G6")
    history.check_repeats("G3")
    check_order(history, due)
    wrong = {flow: got for flow, reported in due.items() if (got := nodes.queue.result(flow, timeout=5)) != reported}
    hold(not wrong, PROMISE, f"{len(wrong)} have another result, such as {list(wrong.items())[:3]}")
    again = sum(len(runs) > 1 for runs in history.by_job.values())
    leaders = len({event["epoch"] for event in history.named("dispatcher.term_begun")})
    tell(
        f"{kind}: {FLOWS.chords} chords of {FLOWS.wide}, {FLOWS.chains} chains of {FLOWS.long}, {KILLS} nodes "
        f"killed, {leaders} leaders: each callback ran once and none too early; {again} jobs ran again"
    )
    bit(leaders > 1, "no leader was killed")
