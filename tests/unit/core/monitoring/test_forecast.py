"""core/monitoring/forecast.py: until when a backlog lasts, by arithmetic that one push of thousands does not upset."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.forecast import Pace, ends_ms, growth, minutes_left, pace


def test_a_steady_backlog_ends_when_it_says():
    waiting = [1_000 - 60 * minute for minute in range(16)]
    assert pace([80] * 16, waiting) == Pace(80, 20)
    assert minutes_left(600, Pace(80, 20)) == 10


def test_one_push_of_many_does_not_make_it_endless():
    waiting = [0] * 10 + [5_000 - 80 * minute for minute in range(6)]
    fast = pace([0] * 10 + [80] * 6, waiting)
    assert fast == Pace(80, 0)
    assert minutes_left(4_600, fast) == pytest.approx(57.5)


def test_idle_minutes_do_not_estimate_a_queues_speed():
    fast = pace([3] * 13 + [90, 90, 90], [0] * 13 + [900, 810, 720])
    assert fast is not None
    assert fast.ended == 90


def test_three_minutes_in_a_row_change_the_trend():
    rising = pace([80] * 16, [2_000 - 60 * minute for minute in range(13)] + [1_610, 1_940, 2_270])
    assert (growth(rising), minutes_left(2_270, rising)) == (330, None)
    falling = pace([80] * 16, [100 * minute for minute in range(13)] + [1_140, 1_080, 1_020])
    assert (growth(falling), minutes_left(1_020, falling)) == (0, 17)


def test_a_standstill_that_is_over_is_left_out():
    burst_after_outage = pace([0, 0, 0, 1, 340, 20, 8, 8, 46], [1, 1, 1, 0, 0, 0, 0, 0, 104])
    assert burst_after_outage == Pace(46, 14)
    first_minute_after_outage = pace([0] * 10 + [60], [*range(10, 110, 10), 50])
    assert first_minute_after_outage == Pace(60, 10)


def test_a_standstill_that_lasts_counts():
    assert growth(pace([60] * 12 + [0] * 4, [100] * 12 + [110, 120, 130, 140])) == 10


def test_the_gaps_between_long_jobs_are_no_standstill():
    ended = [int(minute % 5 == 0) for minute in range(16)]
    rates = pace(ended, [20 - minute // 5 for minute in range(16)])
    assert minutes_left(17, rates) == pytest.approx(85)


def test_forecast_does_not_guess_without_data():
    assert pace([5] * 16, [None] * 16) is None
    assert pace([], []) is None
    assert minutes_left(10, None) is None
    assert minutes_left(0, Pace(5, 0)) is None


def test_a_queue_that_gets_more_than_it_ends_has_no_end_unless_it_gets_slots():
    assert minutes_left(100, Pace(10, 12)) is None
    assert minutes_left(100, Pace(10, 12), factor=2) == 12.5
    assert minutes_left(10**9, Pace(1, 0)) is None, "years are no forecast"


@pytest.mark.parametrize(("fraction", "ends"), [(0.25, 5_000), (1.0, 2_000), (None, None), (0.0, None), (1.5, None)])
def test_end_is_extrapolated_from_progress(fraction, ends):
    assert ends_ms(1_000, 2_000, fraction) == ends


def test_the_first_burst_of_a_young_cluster_is_no_growth():
    assert pace([0, 20, 50], [0, 0, 392]) is None
    falling = pace([0, 50, 244], [0, 900, 656])
    assert (growth(falling), minutes_left(488, falling)) == (0, 2)
    assert growth(pace([50] * 4, [0, 56, 112, 168])) == 56


def test_a_backlog_grows_only_if_it_has_lately_grown():
    ended, rising = [50] * 16, [64 + 8 * minute for minute in range(16)]
    assert growth(pace(ended, rising, now=190)) == 8
    assert growth(pace(ended, rising, now=64)) == 0
    assert growth(pace(ended, [*rising[:-1], 120])) == 0
    assert growth(pace(ended, [*rising[:-2], 168, 168])) == 0
