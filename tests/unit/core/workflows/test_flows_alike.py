"""Workflows at the same point of the same plan share one decision, which is the one that each would get alone."""

import random

import pytest

from callboard.core.records import FlowChanges, FlowRow, JobChange, JobState
from callboard.core.workflows import progress
from callboard.core.workflows.plan import At, StepPlan
from callboard.core.workflows.progress import move_of, moves_of, pack_body

BODY = pack_body(
    [
        StepPlan(name, after, always=name == "tell", many=jobs > 1, delay_s=0.0, jobs=bytearray([At.WAITS]) * jobs)
        for name, after, jobs in (("a", (), 1), ("b", ("a",), 3), ("c", ("b",), 1), ("tell", ("c",), 1))
    ]
)
ENDS = [JobState.COMPLETED] * 12 + [JobState.FAILED, JobState.CANCELLED]


@pytest.mark.ci
@pytest.mark.parametrize("limit", [4, 20, 1_000])
@pytest.mark.parametrize("seed", range(5))
def test_each_workflow_gets_the_update_that_it_would_get_alone(seed, limit):
    draw, numbers = random.Random(seed), iter(range(1, 10**6))
    rows = [FlowRow(f"flow-{n}", 0, b"", BODY) for n in range(30)]
    begun = {row.flow: [] for row in rows}
    for _ in range(8):
        feed = {
            flow: [JobChange(next(numbers), job_id, draw.choice(ENDS), None) for job_id in ids]
            + [JobChange(next(numbers), flow, JobState.CANCELLED, None)] * (draw.random() < 0.05)
            for flow, ids in begun.items()
        }
        more = draw.random() < 0.2
        changes = tuple(one for some in feed.values() for one in some)
        moves = moves_of(FlowChanges(changes, tuple(rows), more), {}, limit)
        left = limit
        for row, move in zip(rows, moves, strict=True):
            assert move == move_of(row, feed[row.flow], max(1, left), more=more)
            left -= len(move.begin) + len(move.cancel)
        rows = [FlowRow(move.flow, next(numbers), move.plan, None) for move in moves]
        begun = {move.flow: [job_id for job_id, _ in move.begin] for move in moves}


def test_a_backlog_of_equal_workflows_is_decided_once(monkeypatch):
    decided = []
    monkeypatch.setattr(progress, "move_of", lambda *args, **more: decided.append(args) or move_of(*args, **more))
    moves = moves_of(FlowChanges((), tuple(FlowRow(name, 0, b"", BODY) for name in "xyz"), more=False), {}, 100)
    assert ([move.begin for move in moves], len(decided)) == ([((f"{name}~a", 0.0),) for name in "xyz"], 1)
