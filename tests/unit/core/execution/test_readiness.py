"""The count of a pool's ready slots."""

from __future__ import annotations

from callboard.core.execution.readiness import Readiness, ReadySlots


def test_a_quick_replacement_changes_nothing_and_a_slow_one_lowers_the_count():
    slots = ReadySlots()
    seen = [(slots.see(ready, 2, now_s), slots.count) for now_s, ready in ((0, 2), (5, 1), (5.1, 2), (9, 1), (10, 1))]
    assert seen == [(True, 2), (False, 2), (False, 2), (False, 2), (True, 1)]
    assert not slots.readiness(2, 10).is_notable
    assert slots.readiness(2, 14).is_notable


def test_a_failure_counts_at_once_and_until_all_slots_are_ready():
    slots = ReadySlots()
    slots.see(2, 2, 0)
    slots.failed("OSError: no model\nTraceback")
    assert slots.see(1, 2, 0)
    assert slots.readiness(2, 0) == Readiness(2, 1, 0, "OSError: no model")
    slots.see(2, 2, 1)
    assert slots.readiness(2, 1) == Readiness(2, 2)
