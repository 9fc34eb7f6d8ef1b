"""The scan chooses what a pass over all rows would, without reading retained rows again."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from callboard.core.errors import InvalidArgument
from callboard.core.leader.batch_size import prune_pause_s
from callboard.core.storage.prune_scan import Ended, PruneScan
from callboard.core.storage.retention import (
    Retention,
    RetentionRule,
    RetentionSettings,
    as_default_ttl,
    check_rule,
    pinned_ms,
    stored_ttl_s,
)

DEFAULTS = Retention(finished_max=40, finished_age_s=30, finished_least_s=2)


def prune(scan, rows, now_ms, limit):
    """Prune `rows`, a dict by position, until nothing is due. Return the number of rows read."""
    read, scan.more = 0, True
    while scan.more:
        counts = Counter()
        for row in rows.values():
            counts[row.queue] += row.jobs
        lane, failed = scan.begin(DEFAULTS, counts, {}, now_ms, limit)
        found = [row for at, row in rows.items() if at > lane.query.after and at[0] <= lane.query.until_ms]
        read += min(len(found), lane.query.limit)
        failed.choose([])
        for one in lane.choose(found[: lane.query.limit]):
            rows[one.position] = one._replace(jobs=rows[one.position].jobs - one.jobs)
            if not rows[one.position].jobs:
                del rows[one.position]
        scan.commit()
    return read


def expected(settings, rows, now_ms):
    left = {}
    for rule, keep in settings.by_queue(DEFAULTS).items():
        own = [row for row in rows.values() if (row.queue if row.queue in settings.queues else "") == rule]
        excess = sum(row.jobs for row in own) - keep.finished_max
        for row in own:
            age_ms = now_ms - row.position[0]
            gone = row.jobs if age_ms > keep.finished_age_s * 1000 else max(0, min(excess, row.jobs))
            gone *= age_ms >= max(row.result_ttl_ms, keep.finished_least_s * 1000)
            excess -= gone
            if gone < row.jobs:
                left[row.position] = row._replace(jobs=row.jobs - gone)
    return left


@pytest.mark.ci
@pytest.mark.parametrize("seed", range(6))
def test_scan_agrees_with_a_full_pass(seed, monkeypatch):
    monkeypatch.setattr("callboard.core.storage.prune_scan._SEGMENT_ROWS", 5)
    draw, scan, rows, now_ms = random.Random(seed), PruneScan(), {}, 0
    for batch in range(400):
        if batch % 150 == 0:
            scan.settings = RetentionSettings(
                {queue: RetentionRule(draw.choice([3, 90]), draw.choice([0, 9, 99])) for queue in "ab"}
            )
        now_ms += draw.choice([0, 0, 100, 2_000])
        at = now_ms, batch, 1
        rows[at] = Ended(
            at,
            draw.randint(1, 3),
            draw.choice("abcd"),
            draw.choice([0, 0, 9_000, 50_000]),
            "",
            is_workflow=False,
            row=None,
        )
        if draw.random() < 0.2:
            wanted = expected(scan.settings, rows, now_ms)
            prune(scan, rows, now_ms, draw.choice([1, 3, 50]))
            assert rows == wanted


def test_retained_rows_are_read_once_until_they_are_due():
    scan = PruneScan()
    rows = {(ms, ms, 1): Ended((ms, ms, 1), 1, "q", 500_000, "", is_workflow=False, row=None) for ms in range(3_000)}
    assert [prune(scan, rows, now_ms, 500) for now_ms in (100_000, 130_000, 400_000)] == [3_000, 0, 0]
    assert prune(scan, rows, 500_009, 500) <= 500
    assert len(rows) == 2_990


def test_pruning_takes_more_time_only_to_outrun_the_jobs():
    assert [prune_pause_s(0.3, span_s) for span_s in (60, 2, 0.1)] == pytest.approx([2.7, 0.7, 0.0])


@pytest.mark.parametrize("ttl_s", [3_600.0, 86_400.0, 366 * 86_400.0])
def test_result_ttl_keeps_its_job_unless_it_is_a_default(ttl_s):
    assert pinned_ms(round(stored_ttl_s(ttl_s) * 1000)) == ttl_s * 1000 - 1
    assert stored_ttl_s(as_default_ttl(ttl_s)) == ttl_s
    assert pinned_ms(round(ttl_s * 1000)) == 0


@pytest.mark.parametrize(
    ("values", "queue", "key"),
    [
        ({"completed_s": 0}, None, None),
        ({"failed_s": float("nan")}, None, None),
        ({"failed_max": -1}, None, None),
        ({"ids_s": 5}, "q", None),
        ({"state_s": 5}, "q", None),
        ({"completed_s": 5}, None, "cart:*"),
    ],
)
def test_invalid_rule_is_refused(values, queue, key):
    with pytest.raises(InvalidArgument):
        check_rule(RetentionRule(**values), queue, key)


@pytest.mark.parametrize(
    ("key", "age_s"),
    [
        ("cart:1", 1),
        ("cart:$vip:1", 2),
        ("cart:$vip:7", 3),
        ("cart:$x", 1),
        ("card:1", None),
        ("cart:$vip:77", 2),
        ("cart:$vip:8", 4),
    ],
)
def test_state_is_kept_by_its_own_rule_or_its_longest_prefix(key, age_s):
    rules = {"cart:*": 1, "cart:$vip:*": 2, "cart:$vip:7": 3, "cart:$vip:8*": 5, "cart:$vip:8": 4}
    settings = RetentionSettings(keys={name: RetentionRule(state_s=one) for name, one in rules.items()})
    assert settings.state_age_s(key) == age_s
