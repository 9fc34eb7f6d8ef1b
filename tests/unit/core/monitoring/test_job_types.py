"""The history of job types: what is counted and timed, its bounds, and the words that compare it with yesterday."""

from __future__ import annotations

import pasts
import pytest
from hypothesis import given
from hypothesis import strategies as st

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.execution.runs import EndKind, RunEnd
from callboard.core.monitoring.job_types import headline_of, job_types_of, percent, quicker_than
from callboard.core.monitoring.minutes import OTHERS, REPORT_MAX_BYTES, History, Tally, Waiting, pool_minute
from callboard.core.monitoring.rollups import (
    DAY,
    HOUR,
    NAMES_MAX,
    WEEK,
    KeyUse,
    Period,
    Rollup,
    by_minute,
    finest_at,
    in_steps,
    joined,
    pack,
    unpack,
)
from callboard.core.monitoring.runs import KINDS_MAX, Runs, all_runs, bucket_of
from callboard.core.monitoring.work_tally import COUNTED_MAX, Stopwatch, WorkTally
from callboard.core.records import AssignedRange, Completed, MinuteEntry, Outcome, OutcomeKind, Step, TakenJob, Token

NOW = 28_000_000


def recorded(tally: Tally, now_s: float = 60.0) -> Rollup:
    (found,) = by_minute([MinuteEntry(1, "pool", tally.report("n", "p", 2, now_s))])[0].values()
    tally.begin(now_s)
    return found


@pytest.mark.ci
@given(st.lists(st.floats(0.006, 1e6), min_size=1, max_size=60), st.integers(0, 60))
def test_a_percentile_of_parts_is_less_than_a_tenth_off(times_s: list[float], cut: int):
    whole = all_runs(
        all_runs(Runs(buckets={bucket_of(one): 1}) for one in part) for part in (times_s[:cut], times_s[cut:])
    )
    assert whole.p95_s == pytest.approx(sorted(times_s)[-(len(times_s) // 20) - 1], rel=0.1)


def test_older_versions_read_pool_entries_and_skip_key_entries():
    entry = pasts.pools_minute(1, [("q", "a", 5, 1.0, 2, "Boom"), ("q", "b", 1, 1.0)])
    assert pool_minute(entry.data).ended == {"q": (6, 2, 0, 0)}
    history = History([entry, pasts.keys_minute(1, {"stripe": KeyUse(1, 2)})], 1, 1)
    assert (list(history.queues), list(history.nodes)) == (["q"], ["app-1"])


def test_the_jobs_of_an_older_node_count_as_others_of_their_queue():
    old = Tally()
    old.add("q", OutcomeKind.COMPLETED, 4)
    assert recorded(old).jobs == {("q", OTHERS): Runs(completed=4)}


@pytest.mark.parametrize("width", [5, 250])
def test_names_are_bounded_and_sums_stay(width: int):
    tally = WorkTally()
    tally.count("q", "slow", OutcomeKind.COMPLETED)
    tally.took("q", "slow", 50.0)
    tally.waited("q", "late", 70.0)
    for number in range(KINDS_MAX + 60):
        tally.count("q", "broken", OutcomeKind.FAILED, 1, f"{number}".ljust(width * 9, "E"))
    for number in range(COUNTED_MAX + 50):
        tally.count(
            f"{number % 300}".ljust(width, "q"), f"{number}".ljust(width, "\N{SNOWMAN}"), OutcomeKind.COMPLETED, 100
        )
    one = recorded(tally)
    one.keys = {f"k{number}": KeyUse(1, 2) for number in range(500)}
    one.waiting = {f"q{number}": Waiting(number, 0, 0, 7) for number in range(500)}
    data = pack(one)
    again = unpack(data)
    assert len(data) <= REPORT_MAX_BYTES
    assert {"slow", "broken", "late"} < again.by_name().keys()
    assert max(map(len, (again.by_name(), again.keys, again.waiting))) <= NAMES_MAX + 1
    total = all_runs(again.jobs.values())
    assert (total.completed, total.took_s) == (100 * (COUNTED_MAX + 50) + 1, 50.0)
    errors = again.by_name()["broken"].errors
    assert (len(errors), sum(errors.values())) == (KINDS_MAX + 1, KINDS_MAX + 60)
    assert (sum(use.began for use in again.keys.values()), again.waiting[OTHERS].wait_s) == (500, 7)


GOOD = ["q", "a", [1, 0, 0, 0, 5], [3, 1], {}, {}, [4, 1], 10]


@pytest.mark.parametrize(
    ("at", "value"),
    [
        (0, 1),
        (2, [1, 0]),
        (2, [1, 0, 0, 0, -5]),
        (2, [1, 0, 0, 0, 1.5]),
        (3, [3]),
        (3, [10**9, 1]),
        (3, [[], 1]),
        (4, []),
        (4, {b"E": 1}),
        (5, {"E": "1"}),
        (6, "x"),
        (6, [10**9, 1]),
        (7, -1),
        (7, 0.5),
    ],
)
def test_invalid_job_type_row_is_refused(at: int, value: object):
    for row in ([*GOOD, "newer"], GOOD[:6]):
        assert all_runs(unpack(encode([1, 0, [row], {}, {}, {}, "newer"])).jobs.values()).completed == 1
    with pytest.raises(CodecError):
        unpack(encode([1, 0, [[*GOOD[:at], value, *GOOD[at + 1 :]]], {}, {}, {}]))


def test_numbers_that_another_program_wrote_can_not_break_a_fold():
    most = (1 << 64) - 1
    one = unpack(
        encode(
            [
                most,
                most,
                [["q", "a", [most] * 5, [3, most], {"E": most}, {}]],
                {"q": [most] * 4},
                {"k": [most] * 2},
                {"n": [most] * 2},
            ]
        )
    )
    assert decode(pack(joined([one, one])))


def test_period_is_read_at_its_stored_resolution():
    assert [finest_at(NOW - days * 1_440, NOW) for days in (0, 2, 3, 7, 9, 99)] == [HOUR, HOUR, DAY, DAY, WEEK, WEEK]


# Timing ---------------------------------------------------------------------------------------------------------------

JOB = TakenJob(
    1,
    "000000000000f0000000000000000000",
    Token(1, 0),
    "work",
    "q",
    b"",
    1,
    0,
    Step.HANDLE,
    None,
    None,
    None,
    None,
    has_failed_hook=False,
    pushed_ms=0,
)
DONE = Outcome(JOB.held, OutcomeKind.COMPLETED)


def watch(assignment: AssignedRange) -> tuple[WorkTally, Stopwatch]:
    tally, held = WorkTally(), HeldJobs()
    held.add(assignment)
    return tally, Stopwatch(tally, held)


def test_a_long_run_counts_in_each_minute_and_its_whole_time_at_its_end():
    tally, stopwatch = watch(AssignedRange.of(JOB))
    stopwatch.sample({JOB.token: 40.0}, 40.1)
    minutes = []
    for end_s in (60.0, 120.0, 180.0):
        if end_s == 180.0:
            stopwatch.ended([DONE], [], 130.0)
        stopwatch.lap(end_s)
        minutes.append(all_runs(recorded(tally, end_s).jobs.values()))
    assert [(one.took_s, one.buckets) for one in minutes] == [(20, {}), (60, {}), (10, {bucket_of(90): 1})]


def test_run_keeps_its_time_when_a_sample_misses_it_before_its_outcome():
    tally, stopwatch = watch(AssignedRange.of(JOB))
    stopwatch.sample({JOB.token: 1.0}, 1.1)
    stopwatch.sample({}, 9.0)
    stopwatch.ended([DONE], [], 12.0)
    assert all_runs(recorded(tally).jobs.values()).took_s == 8.0


@pytest.mark.parametrize(("busy_s", "took_s"), [(0.7, 0.7), (50.0, 1.0)])
def test_runs_too_short_to_be_seen_share_the_busy_time_that_is_left_over(busy_s: float, took_s: float):
    assignment = AssignedRange(JOB, (b"",) * 101)
    tally, stopwatch = watch(assignment)
    tally.see(1, 0.0)
    stopwatch.sample({assignment.at(2).token: 0.1}, 0.2)
    stopwatch.ended([Completed(JOB.held, 101)], [], 0.6)
    tally.see(0, busy_s)
    runs = all_runs(recorded(tally).jobs.values())
    assert (runs.took_s, runs.buckets, quicker_than(runs)) == (took_s, {0: 100, bucket_of(0.5): 1}, "< 5 ms")


@pytest.mark.parametrize(
    ("step", "kind", "took_s", "timed"),
    [
        (Step.HANDLE, EndKind.RAISED, 3.0, 1),
        (Step.FAILED_HOOK, EndKind.COMPLETED, 3.0, 0),
        (Step.HANDLE, EndKind.NOT_STARTED, 0.0, 0),
    ],
)
def test_only_a_run_of_the_job_itself_counts_for_its_percentile(step: Step, kind: EndKind, took_s: float, timed: int):
    tally, stopwatch = watch(AssignedRange.of(JOB._replace(step=step)))
    stopwatch.ended([], [RunEnd(JOB.token, kind, duration_s=3.0)], 5.0)
    runs = all_runs(recorded(tally).jobs.values())
    assert (runs.took_s, runs.timed) == (took_s, timed)


def waits_in(tally: WorkTally) -> tuple[dict[int, int], float]:
    runs = all_runs(recorded(tally).jobs.values())
    return runs.waits, runs.longest_wait_s


def test_wait_counts_once_in_the_minute_of_the_start():
    tally, stopwatch = watch(AssignedRange.of(JOB._replace(due_ms=1_030_000)))
    stopwatch.ahead_ms = 1_000_000
    for now_s in (40.1, 41.0):
        stopwatch.sample({JOB.token: 40.0}, now_s)
    stopwatch.lap(60.0)
    assert waits_in(tally) == ({bucket_of(10): 1}, 10.0)
    stopwatch.sample({}, 70.0)
    stopwatch.ended([DONE], [], 71.0)
    assert waits_in(tally) == ({}, 0.0)


def test_runs_too_short_to_be_seen_waited_until_their_end():
    assignment = AssignedRange(JOB._replace(due_ms=1_000), (b"",) * 101)
    tally, stopwatch = watch(assignment)
    stopwatch.sample({assignment.at(2).token: 2.0}, 2.1)
    stopwatch.ended([Completed(JOB.held, 101)], [], 8.0)
    assert waits_in(tally) == ({bucket_of(1): 1, bucket_of(7): 100}, 7.0)


@pytest.mark.parametrize(
    ("kind", "took_s", "due_ms", "waits"),
    [
        (EndKind.RAISED, 3.0, 1_000, {bucket_of(1): 1}),
        (EndKind.RAISED, 3.0, 9_000, {0: 1}),
        (EndKind.NOT_STARTED, 0.0, 1_000, {}),
        (EndKind.CANCELLED, 0.0, 1_000, {}),
    ],
)
def test_wait_excludes_the_run_and_needs_a_start(kind: EndKind, took_s: float, due_ms: int, waits: dict[int, int]):
    tally, stopwatch = watch(AssignedRange.of(JOB._replace(due_ms=due_ms)))
    stopwatch.ended([], [RunEnd(JOB.token, kind, duration_s=took_s)], 5.0)
    assert waits_in(tally)[0] == waits


def test_slow_reading_of_the_stores_clock_spoils_no_good_estimate():
    _, stopwatch = watch(AssignedRange.of(JOB))
    stopwatch.compare_clocks(51_000, 1.0, 1.0)
    stopwatch.compare_clocks(53_000, 2.0, 9.0)
    assert stopwatch.ahead_ms == 50_000
    stopwatch.compare_clocks(40_000, 10.0, 10.0)
    assert stopwatch.ahead_ms == 30_001


# Words ----------------------------------------------------------------------------------------------------------------


def hour(today, yesterday) -> Period:
    """Ten minutes of today, five of yesterday: what counts is a minute's."""

    def steps(last, minutes, jobs):
        entries = [pasts.pools_minute(last - ago, jobs) for ago in range(minutes if jobs else 0)]
        return in_steps(HOUR, last, by_minute(entries)[0].items())

    return Period(HOUR, NOW, steps(NOW, 10, today), steps(NOW - 1_440, 5, yesterday))


@pytest.mark.parametrize(
    ("today", "yesterday", "text", "worse"),
    [
        ((100, 0.4), (90, 0.45), "as yesterday", False),
        ((100, 6.4), (100, 0.4), "16 times as long as yesterday", True),
        ((100, 0.8), (100, 0.4), "twice as long as yesterday", True),
        ((100, 0.4), (100, 1.6), "4 times as quick as yesterday", False),
        ((100, 0.04), (100, 0.01), "as yesterday", False),
        ((70, 0.4, 30, "E"), (100, 0.4), "none failed yesterday", True),
        ((70, 0.4, 30, "E"), (98, 0.4, 2, "E"), "only 2 % failed yesterday", True),
        ((970, 0.4, 30, "E"), (1_000, 0.4), "none failed yesterday", True),
        ((970, 0.4, 30, "E"), (980, 0.4, 20, "E"), "as yesterday", False),
        ((70, 0.4, 30, "E"), (70, 0.4, 30, "E"), "as yesterday", False),
        ((200, 0.4), (100, 0.4), "twice as many as yesterday", False),
        ((28, 0.4), (100, 0.4), "72 % fewer than yesterday", False),
        ((100, 0.4), None, "none yesterday", False),
        (None, (100, 0.4), "none, unlike yesterday", False),
    ],
)
def test_the_comparison_with_yesterday(today, yesterday, text: str, *, worse: bool):
    both = ([("q", "steady", 1, 0.1), *([("q", "a", *one)] if one else [])] for one in (today, yesterday))
    assert {one.name: one.verdict for one in job_types_of(hour(*both))}["a"] == (text, worse)


@pytest.mark.parametrize("yesterday", [[], [("q", OTHERS, 500, 0.4)], [("q", "a", 9, 0.4), ("q", OTHERS, 500, 0.4)]])
def test_unknown_yesterday_is_not_compared(yesterday):
    assert [one.verdict.text for one in job_types_of(hour([("q", "a", 100, 0.4)], yesterday))] == [""]


def test_costliest_job_type_comes_first_and_others_last():
    types = job_types_of(
        hour([("x", OTHERS, 1, 30.0), ("x", "mail", 100, 0.09), ("y", "charge", 2, 20.0), ("x", "charge", 1, 21.0)], [])
    )
    assert [(one.name, one.queues, percent(one.share), one.a_minute) for one in types] == [
        ("charge", ("y", "x"), "61 %", 3),
        ("mail", ("x",), "9 %", 100),
        (OTHERS, ("x",), "30 %", 1),
    ]
    assert list(map(headline_of, (types, types[2:], []))) == ["charge takes 61 % of all job time", "", ""]


def test_a_part_is_never_rounded_to_all_or_nothing():
    assert list(map(percent, (0, 0.00001, 0.003, 0.9999, 1))) == ["0 %", "< 0.1 %", "0.3 %", "99 %", "100 %"]


def test_waits_that_are_counted_together_give_the_same_report():
    waits_s = [number * 7 % 100 / 50 for number in range(150)]
    singly, together = WorkTally(), WorkTally()
    for wait_s in waits_s:
        singly.waited("default", "mail", wait_s)
    together.waited_each("default", "mail", waits_s)
    assert together._jobs == singly._jobs
