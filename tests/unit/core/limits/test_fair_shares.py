"""Turns among wait lists that share capacity."""

from callboard.core.limits.waiting_jobs import FairShares


def test_a_wait_list_that_had_nothing_to_do_has_saved_nothing_up():
    shares = FairShares()
    shares.begins("busy")
    for _ in range(100):
        shares.had_turn("busy", 1.0)
    shares.begins("late")
    assert shares.turns({"busy": 100, "late": 100}, 20)["busy"] >= 9


def test_a_wait_list_gets_few_turns_until_its_weight_is_known_and_none_once_it_is_empty():
    shares, lengths = FairShares(), {"known": 1_000, "new": 1_000, "gone": 1_000}
    for line in lengths:
        shares.begins(line)
    shares.had_turn("known", 1.0)
    shares.ends("gone")
    assert shares.turns(lengths, 500) == {"known": 480, "new": 20}
