"""A retry goes to another pool than the one in which it failed."""

from __future__ import annotations

import pytest
from assignmentkit import session

from callboard.core.execution.run_reports import Retry
from callboard.core.leader.outliers import open_pools
from callboard.core.leader.placement import ReadyRetry, _place_retries
from callboard.core.leader.retry_placement import WAIT_S, FailedRun
from callboard.core.records import Assignment, Plan, Token


def place(planned, failed_on, held, *, is_failing=False, now_s=0.0):
    """Return each job's node. All arguments have a digit for each job or node; a node has two slots."""
    pools = open_pools(session(n, ({"a": 1}, 2, 4, int(jobs))) for n, jobs in enumerate(held, 1))
    may_wait = FailedRun((1, "a"), Retry(0, "a", Token(1, 1), 0.0), is_failing).may_wait(now_s)
    retries = [ReadyRetry(str(at), at, (int(n), "a"), may_wait) for at, n in enumerate(failed_on) if n != "-"]
    plan = _place_retries(Plan(tuple(Assignment(int(n), "a", "a", 1) for n in planned)), "a", retries, pools)
    nodes = [str(one.session) for one in plan.assignments for _ in range(one.jobs)]
    for job in plan.named:
        nodes.insert(int(job.job_id), str(job.session))
    return "".join(nodes)


@pytest.mark.parametrize(
    ("planned", "failed_on", "held", "placed"),
    [
        ("1", "1", "010", "3"),
        ("1", "2", "000", "1"),
        ("12", "1-", "11", "21"),
        ("12", "12", "11", "21"),
        ("12", "11", "00", "22"),
        ("12", "11", "01", "21"),
        ("1", "1", "02", "1"),
        ("1", "-1", "00", "1"),
    ],
)
def test_a_retry_changes_places_or_takes_a_free_slot(planned, failed_on, held, placed):
    assert place(planned, failed_on, held) == placed


def test_a_retry_briefly_waits_for_another_node_while_its_own_keeps_failing():
    assert place("11", "-1", "02", is_failing=True) == "1"
    assert place("11", "-1", "02", is_failing=True, now_s=WAIT_S) == "11"
    assert place("1", "1", "0", is_failing=True) == "1"
