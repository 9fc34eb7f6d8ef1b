"""A pool's room for the jobs that wait for their keys, and its stock of them."""

import pytest

from callboard.core.limits.handover import OVERTAKE_MAX_S, PATIENCE_S, KeyWaiters, PoolKeys
from callboard.core.limits.key_spec import KeySpec


@pytest.mark.parametrize(
    ("waiters", "givers", "room"),
    [(0, 0, 0), (1, 1, 2), (1, 20, 40), (30, 20, 50), (70, 20, 80), (5, 0, 5)],
)
def test_room_grows_with_the_holders_and_not_only_with_the_jobs_that_found_room(waiters, givers, room):
    keys = KeyWaiters()
    keys.see(waiters, givers, 0.0)
    assert keys.capacity(26, 26) == 26 + room


def test_slots_without_a_holder_keep_their_prefetched_jobs():
    keys = KeyWaiters()
    keys.see(10, 5, 0.0)
    assert keys.capacity(20, 10) == 10 + 15 + 5


def test_room_stays_between_handovers_and_goes_when_the_key_is_idle():
    keys = KeyWaiters()
    assert keys.see(4, 2, 0.0)
    assert not keys.see(0, 0, PATIENCE_S / 2)
    assert keys.see(0, 0, PATIENCE_S)
    assert keys.capacity(8, 8) == 8


def test_room_does_not_fall_to_a_momentary_low():
    keys = KeyWaiters()
    keys.see(9, 0, 0.0)
    keys.see(8, 0, PATIENCE_S / 2)
    keys.see(1, 0, PATIENCE_S)
    assert keys.capacity(8, 8) == 8 + 8


def spec(keys, **fields):
    return KeySpec("q", tuple(keys), **fields)


def test_the_stock_is_the_fewest_jobs_of_its_own_key_that_follow_a_holder():
    keys = PoolKeys()
    assert keys.stock == 0
    keys.holds(1, spec("a"))
    keys.follows(2, spec("a"), 0.0)
    keys.follows(3, spec("a"), 0.0)
    assert keys.stock == 2
    assert keys.ended(1) == 2
    assert keys.stock == 1
    keys.holds(4, spec("b"))
    assert keys.stock == 0
    keys.follows(5, spec("b"), 0.0)
    assert keys.ended(2) == 3
    assert keys.stock == 0


def test_a_job_takes_over_only_from_a_holder_of_all_the_keys_and_costs_that_it_awaits():
    keys = PoolKeys()
    keys.holds(1, spec("a", costs=(("a", 2),)))
    keys.holds(2, spec("ab"))
    keys.holds(3, spec("abc", costs=(("a", 2),)))
    keys.follows(4, spec("abd", costs=(("a", 2),), awaited_keys=("a", "b")), 0.0)
    keys.follows(5, spec("d"), 0.0)
    assert keys.givers == {2, 3}
    assert [keys.ended(holder) for holder in (1, 2, 3, 4)] == [None, None, 4, 5]


def test_an_end_that_frees_another_key_does_not_wait():
    keys = PoolKeys()
    keys.holds(1, spec("ab"))
    keys.follows(2, spec("ac", awaited_keys=("a",)), 0.0)
    assert (keys.givers, keys.stock) == ({1}, 0)


def test_no_key_is_handed_to_a_job_before_its_rate_has_room():
    keys = PoolKeys()
    keys.holds(1, spec("a"))
    keys.holds(2, spec("a"))
    keys.follows(3, spec("a"), 0.0, not_before_s=5.0)
    assert (keys.ended(1, 4.9), keys.ended(2, 5.0)) == (None, 3)


@pytest.mark.parametrize(
    ("cost", "now_s", "taker"), [(1, 0.0, None), (2, 0.0, 1), (4, 0.0, 3), (5, 0.0, 2), (5, OVERTAKE_MAX_S, 1)]
)
def test_a_share_goes_to_the_job_that_uses_most_of_it_unless_another_is_late(cost, now_s, taker):
    keys = PoolKeys()
    keys.holds(0, spec("a", costs=(("a", cost),)))
    for token, needed in enumerate((2, 5, 3, 3), 1):
        keys.follows(token, spec("a", costs=(("a", needed),)), 0.0)
    assert keys.ended(0, now_s) == taker
