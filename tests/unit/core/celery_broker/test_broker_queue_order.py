"""The order of a Celery worker's queues."""

from __future__ import annotations

import pytest

from callboard.core.celery_broker.queue_order import shares_of


@pytest.mark.parametrize(
    ("priorities", "is_ordered", "expected"),
    [
        ({}, False, "a1 b1 c1"),
        ({}, True, "a1 b0 c0"),
        ({"a": -5, "b": -5}, False, "a1 b1 c1"),
        ({"a": -9, "b": -3}, False, "b1 c1 a0"),
        ({"a": -9, "b": -3, "c": 0}, True, "c1 b0 a0"),
    ],
)
def test_priority_goes_before_the_order_of_queues(priorities, is_ordered, expected):
    shares = shares_of(["a", "b", "c"], priorities, is_ordered=is_ordered)
    assert " ".join(f"{queue}{weight}" for queue, weight in shares) == expected
