"""The history of weeks, on each store: minutes are folded once, read in few entries, and removed when they are old."""

from typing import TYPE_CHECKING

import pasts
import pytest

from callboard.core.kv.values import Change, InList, Put
from callboard.core.monitoring.minutes import record_minute
from callboard.core.monitoring.rollups import DAY, HOUR, SCALES, WEEK, KeyUse
from callboard.core.monitoring.runs import all_runs
from callboard.core.monitoring.stored_periods import PERIOD, fold, read_folded
from callboard.reads.periods import Periods, read_period

if TYPE_CHECKING:
    from storekit import Rig

pytestmark = pytest.mark.store_agnostic


class Counted:
    """Counts the entries that are read."""

    def __init__(self, store):
        self.store, self.read = store, 0

    def read_entries(self, asks):
        found = self.store.read_entries(asks)
        self.read += sum(map(len, found.entries))
        return found


def now_minute(rig: Rig) -> int:
    return rig.store.store_now_ms() // 60_000


def work(rig: Rig, minutes, nodes=("a", "b"), completed=10):
    pasts.write(
        rig.store,
        [
            entry
            for minute in minutes
            for entry in (
                *(
                    pasts.pools_minute(minute, [("pay", "charge", completed, 0.5, 1, "Timeout")], node)
                    for node in nodes
                ),
                pasts.leaders_minute(minute, {"pay": 7}),
                pasts.keys_minute(minute, {"stripe": KeyUse(3, 5)}),
            )
        ],
    )


def test_each_scale_has_the_same_sums_before_and_after_the_fold(rig: Rig):
    now = now_minute(rig)
    work(rig, [*range(now - 290, now - 60, 10), *range(now - 10, now)])
    work(rig, [now - 1_445], completed=4)
    unfolded = {name: read_period(rig.store, scale) for name, scale in SCALES.items()}
    pasts.fold_all(rig.store)
    assert {name: read_period(rig.store, scale) for name, scale in SCALES.items()} == unfolded
    hour, day, week = unfolded.values()
    assert [all_runs(one.total.jobs.values()).completed for one in (hour, day, week)] == [200, 660, 668]
    assert [all_runs(one.total_before.jobs.values()).completed for one in (hour, day, week)] == [8, 8, 0]
    assert day.total.by_name()["charge"].failures == {"Timeout": 66}
    assert all_runs(day.total.jobs.values()).took_s == 363.0
    assert (day.total.keys, day.total.waiting["pay"].ready, day.total.minutes) == ({"stripe": (99, 5)}, 7, 33)
    assert hour.before[hour.step_of(now - 5)].nodes == {"a": (5, 1), "b": (5, 1)}


def test_a_step_that_is_folded_in_parts_counts_each_minute_once(rig: Rig):
    for _ in range(8):
        rig.clock.advance(37 * 60.0)
        work(rig, range(now_minute(rig) - 37, now_minute(rig), 6), nodes="a")
        pasts.fold_all(rig.store)
    for scale in (DAY, WEEK):
        assert all_runs(read_period(rig.store, scale).total.jobs.values()).completed == 560


def test_of_two_leaders_one_folds(rig: Rig):
    work(rig, [now_minute(rig) - 5])
    folded = read_folded(rig.store)
    first, second = fold(rig.store, folded), fold(rig.store, folded)
    assert [rig.store.apply_changes([change]).done for change in (first, second)] == [(True,), (False,)]


def test_rollups_are_read_once_from_few_entries(rig: Rig):
    now = now_minute(rig)
    work(rig, range(now - 50, now), nodes="abcd")
    pasts.fold_all(rig.store)
    store, periods = Counted(rig.store), Periods()
    unfolded = 1 + 2 * 6
    assert all_runs(periods.read(store, WEEK).total.jobs.values()).completed == 2_000
    assert store.read <= unfolded + 14 + 4
    store.read = 0
    assert all_runs(periods.read(store, WEEK).total.jobs.values()).completed == 2_000
    assert store.read == unfolded


def test_rollup_outlives_an_older_leaders_sweep_and_expires_on_time(rig: Rig):
    then = now_minute(rig) - 5
    work(rig, [then])
    pasts.fold_all(rig.store)
    kept = []
    for days in (2, 5, 3, 5):
        rig.clock.advance(days * 86_400.0)
        record_minute(rig.store, "", 0, b"\x91\x80")
        work(rig, [now_minute(rig) - 200])
        pasts.fold_all(rig.store)
        lines = rig.store.read_entries([InList(PERIOD, name, last=then) for name in SCALES]).entries
        kept.append([len(entries) for entries in lines])
    assert kept == [[1, 1, 1], [0, 1, 1], [0, 0, 1], [0, 0, 0]]


def test_unreadable_entries_are_reported_as_skipped(rig: Rig):
    now = now_minute(rig)
    work(rig, [now - 9, now - 8])
    pasts.fold_all(rig.store)
    rig.store.apply_changes([Change([Put(PERIOD, f"hour:{now - 9}", b"\xc1", "hour", now - 9)])])
    record_minute(rig.store, "odd", 120_000, b"\x01")
    hour = read_period(rig.store, HOUR)
    assert (all_runs(hour.total.jobs.values()).completed, hour.left_out) == (
        20,
        ("History entries that can't be read are left out: 2.",),
    )
