"""A busy pool keeps a slot free for a moment, for a job that is about to get its key or rate."""

import math

from callboard.core.limits.slot_reservations import RESERVE_MAX_S, SlotReservations


def test_a_slot_is_kept_from_shortly_before_a_start_until_that_job_is_submitted():
    slots = SlotReservations()
    assert not slots.update([("a", 1.0)], 0, 0.8)
    assert slots.next_s == 1.0 - RESERVE_MAX_S
    assert slots.update([("a", 1.0)], 0, slots.next_s)
    assert (slots.jobs, slots.next_s) == (["a"], math.inf)
    assert slots.update([], 0, 1.0)
    assert not slots


def test_a_pool_with_frequent_ends_keeps_only_the_last_slot_before_a_start():
    slots = SlotReservations()
    slots.update([("a", 1.0)], 10, 0.98)
    assert (slots.jobs, slots.next_s) == ([], 1.0 - RESERVE_MAX_S / 10)


def test_an_ended_holders_slot_is_kept_until_a_job_is_permitted_or_the_time_is_up():
    slots = SlotReservations()
    slots.ended("ab", 1.0)
    slots.permitted(1)
    slots.update([], 0, 1.0)
    assert (slots.jobs, slots.next_s) == (["b"], 1.0 + RESERVE_MAX_S)
    slots.update([], 0, slots.next_s)
    assert not slots
