"""The sentence that sums up a cluster."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.minutes import History
from callboard.core.monitoring.overview import Situation, Total, is_failing, summary


@pytest.mark.parametrize(
    ("facts", "sentence"),
    [
        ({}, "All queues keep up."),
        ({"queues": 0}, "There are no jobs yet."),
        ({"long_waits": True}, "No queue is behind."),
        ({"failed": 1}, "1 job has failed."),
        ({"failing": True}, "Most recent runs failed."),
        ({"failed": 1, "store_warnings": 1}, "1 job has failed, and the store needs attention."),
        ({"approvals": Total(1)}, "1 approval is open."),
        ({"failed": 9, "approvals": Total(1_000, at_least=True)}, "9 jobs have failed, and 1,000+ approvals are open."),
        (
            {"failed": 100_000, "blocked": ["a", "b"], "behind": ["pictures"], "approvals": Total(2)},
            "100,000 jobs have failed, 2 queues are blocked, and pictures is behind.",
        ),
        ({"nodes": 0, "waiting": 3, "blocked": ["a"]}, "No node runs, and 3 jobs wait."),
        ({"has_leader": False, "failed": 7}, "No node leads, and 7 jobs have failed."),
    ],
)
def test_summary_names_the_gravest_facts(facts, sentence):
    assert summary(Situation(nodes=1, has_leader=True, queues=3)._replace(**facts)) == sentence


@pytest.mark.parametrize(("completed", "minute", "failing"), [(0, -1, True), (7, -1, False), (0, 0, False)])
def test_retried_runs_count_as_failing_while_recent_and_the_majority(completed, minute, failing):
    history = History([], 0, 15)
    history.queue("q").retried[minute], history.queue("q").completed[minute] = 7, completed
    assert is_failing(history) is failing
