"""The sentence that sums up a cluster."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.overview import Situation, Total, summary


@pytest.mark.parametrize(
    ("facts", "sentence"),
    [
        ({}, "All queues keep up."),
        ({"queues": 0}, "There are no jobs yet."),
        ({"long_waits": True}, "No queue is behind."),
        ({"failed": 1}, "1 job has failed."),
        ({"failing": ["charge"]}, "charge keeps failing."),
        ({"failing": ["a", "b"], "cron": 1}, "2 job types keep failing, and 1 cron run did not complete."),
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
