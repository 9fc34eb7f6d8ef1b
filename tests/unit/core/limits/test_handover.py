"""A pool's jobs that wait for their keys, and the handovers to them."""

import pytest

from callboard.core.limits.handover import OVERTAKE_MAX_S, PoolKeys
from callboard.core.storage.key_spec import KeySpec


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


def test_a_handover_looks_only_at_the_jobs_that_need_its_keys_and_takes_the_oldest(monkeypatch):
    keys, compared = PoolKeys(), []
    monkeypatch.setattr("callboard.core.limits.handover._covers", lambda _held, needs: compared.append(needs) or True)
    keys.holds("holder", spec("yz"))
    for at, key in enumerate("abcdzy"):
        keys.follows(key, spec(key), at / 100)
    assert (keys.ended("holder", 0.1), len(compared)) == ("z", 1)
