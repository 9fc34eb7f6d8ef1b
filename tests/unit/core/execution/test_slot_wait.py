"""A parent waits in its slot for children that were short, and ever more rarely for others."""

from callboard.core.durable.slot_wait import SKIPS_MAX, WAIT_MAX_S, SlotWait, aligned_s


def tries_among(wait, children):
    tried = []
    for number in range(children):
        if wait.is_due():
            tried.append(number)
            wait.failed()
    return tried


def test_waits_for_long_children_become_rare_but_never_end():
    assert tries_among(SlotWait(), 200) == [0, 2, 6, 14, 30, 62, 62 + SKIPS_MAX + 1, 62 + 2 * (SKIPS_MAX + 1)]


def test_short_child_resets_the_backoff():
    wait = SlotWait()
    tries_among(wait, 62)
    wait.succeeded(0.01)
    assert tries_among(wait, 3) == [0, 2]


def test_the_first_poll_comes_shortly_before_the_last_child_had_ended():
    wait = SlotWait()
    for _ in range(10):
        wait.succeeded(0.02)
    assert 0.01 < wait.pause_s(0.0) < 0.02
    assert wait.pause_s(0.02) < 0.005
    assert wait.pause_s(WAIT_MAX_S) is None


def test_one_slow_child_hardly_delays_the_first_poll_for_the_next():
    wait = SlotWait()
    for waited_s in (*[0.005] * 10, WAIT_MAX_S):
        wait.succeeded(waited_s)
    assert wait.pause_s(0.0) < 0.006


def test_parents_with_similar_pauses_poll_at_one_instant():
    assert {aligned_s(100 + n / 1000, 0.025 + n / 10_000) for n in range(10)} == {100 + 1 / 32}


def test_long_waits_in_the_past_delay_no_poll_beyond_the_time_of_a_wake_up():
    wait = SlotWait()
    for _ in range(100):
        wait.succeeded(2.0)
    assert wait.pause_s(0.0, 5.0) == 0.025
