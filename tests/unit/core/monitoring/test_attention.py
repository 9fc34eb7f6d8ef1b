"""core/monitoring/attention.py: the problems that need an operator."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.attention import Stuck, burst, stuck


def test_paused_queue_needs_attention_only_while_jobs_wait():
    assert stuck({"idle": 0}, {}, []) == []
    (one,) = stuck({"exports": 23}, {}, [])
    assert (one.what, one.text) == ("exports is paused", "23 jobs wait")


def test_queue_is_listed_once_and_the_largest_comes_first():
    unknown = Stuck("unknown_job", "search", 12, "reindex@2")
    found = stuck({"exports": 1}, {"exports": 1, "old": 40}, [unknown])
    assert [(one.kind, one.queue) for one in found] == [
        ("unserved", "old"),
        ("unknown_job", "search"),
        ("paused", "exports"),
    ]
    assert found[1].what == "12 reindex@2 wait"
    assert found[2].text == "1 job waits"


@pytest.mark.parametrize(
    ("minutes", "calls"),
    [
        ([0] * 55 + [2] * 5, True),
        ([0] * 55 + [1] * 5, False),
        ([3] * 60, False),
        ([1] * 50 + [40] + [1] * 9, True),
        ([], False),
    ],
)
def test_burst_needs_attention_and_a_trickle_does_not(minutes, calls):
    assert burst(minutes) is calls
