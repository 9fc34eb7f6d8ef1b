"""The history by minutes: what is counted, written, and put together again."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.codec import encode
from callboard.core.errors import CodecError
from callboard.core.monitoring.minutes import (
    OTHERS,
    QUEUES_MAX,
    REPORT_MAX_BYTES,
    Ended,
    History,
    Tally,
    leaders_minute,
    leaders_report,
    minute_of,
    pool_minute,
)
from callboard.core.records import MinuteEntry, OutcomeKind, QueueCounts


def counts(queue: str, ready: int = 0, delayed: int = 0, running: int = 0) -> QueueCounts:
    return QueueCounts(queue, delayed, ready, 0, running, 0, 0, 0, paused=False)


@given(st.integers(0, 60_000 * 100_000_000), st.integers(-29_999, 29_999))
def test_a_minute_is_the_same_by_clocks_that_differ_by_less_than_half_of_one(begun_ms: int, off_ms: int):
    begun_ms -= begun_ms % 60_000
    assert {minute_of(begun_ms + ago_ms + off_ms, ago_ms) for ago_ms in (0, 12_345, 60_000)} == {begun_ms // 60_000}


def test_pool_reports_its_work_and_utilization():
    tally = Tally()
    tally.begin(100.0)
    assert tally.idle
    tally.see(2, 110.0)
    tally.add("emails", OutcomeKind.COMPLETED, 5)
    tally.add("emails", OutcomeKind.FAILED)
    tally.add("emails", OutcomeKind.HANDED_BACK)
    tally.add("reports", OutcomeKind.RETRY, 2)
    tally.see(0, 140.0)
    entry = pool_minute(tally.report("app-1", "default", 4, 160.0))
    assert entry == ("app-1", "default", 4, 1.0, {"emails": Ended(5, 1, 0, 0), "reports": Ended(0, 0, 2, 0)})
    tally.begin(160.0)
    assert tally.idle


def test_a_pool_with_one_long_job_is_busy_in_each_minute():
    tally = Tally()
    tally.begin(0.0)
    tally.see(1, 0.0)
    for minute in (1, 2, 3):
        assert not tally.idle
        assert pool_minute(tally.report("n", "p", 1, 60.0 * minute)).busy == 1.0
        tally.begin(60.0 * minute)


def test_leader_reports_the_busiest_queues_and_sums_the_rest():
    rows = [counts(f"q{number}", ready=number) for number in range(QUEUES_MAX + 3)]
    seen = leaders_minute(leaders_report(rows, {"q1": 1_000, "q2": 5_000}, 10_000))
    assert len(seen) == QUEUES_MAX + 1
    assert seen[f"q{QUEUES_MAX + 2}"].ready == QUEUES_MAX + 2
    assert seen[OTHERS] == (1 + 2, 0, 0, 9)  # q0 has nothing


def test_no_entry_exceeds_its_limit():
    rows = [counts("q" * 250 + str(number), 10**12, 10**12, 10**12) for number in range(2_000)]
    assert len(leaders_report(rows, {}, 10**15)) < REPORT_MAX_BYTES


def test_entries_become_series():
    first = Tally()
    first.begin(0.0)
    first.see(3, 0.0)
    first.add("a", OutcomeKind.COMPLETED, 7)
    first.add("b", OutcomeKind.FAILED, 1)
    one, other = first.report("n1", "p", 3, 60.0), first.report("n2", "p", 3, 60.0)
    waiting = leaders_report([counts("a", 5)], {"a": 0}, 90_000)
    history = History(
        [
            MinuteEntry(11, "x:p", one),
            MinuteEntry(11, "y:p", other),
            MinuteEntry(10, "", waiting),
            MinuteEntry(12, "z", b"\xc1"),
            MinuteEntry(99, "", waiting),
        ],
        10,
        12,
    )
    a, b = history.queue("a"), history.queue("b")
    assert (a.completed, b.failed) == ([0, 14, 0], [0, 2, 0])
    assert (a.waiting, a.wait_s) == ([5, None, None], [90, None, None])
    assert b.waiting == [0, None, None]
    assert history.nodes == {"n1": [0.0, 3.0, 0.0], "n2": [0.0, 3.0, 0.0]}
    assert history.queue("unknown").completed == [0, 0, 0]


@pytest.mark.parametrize(
    "value",
    [
        None,
        [],
        ["n", "p", 1, 1.0, {"q": [1]}],
        ["n", "p", 1, 1.0, {"q": [1, 2, 3, -4]}],
        ["n", "p", 1, 1.0, {1: [1, 2, 3, 4]}],
        ["n", "p", 1, 1.0, {"q": [1, 2, 3, True]}],
    ],
)
def test_invalid_entry_is_refused(value: object):
    with pytest.raises(CodecError):
        pool_minute(encode(value))
    with pytest.raises(CodecError):
        leaders_minute(encode([value]))
