"""Anomalies in the history, and the change most likely to have caused each."""

from __future__ import annotations

import pytest

from callboard.core.monitoring.anomalies import BACK_MS, LIKELY, Anomaly, Sort, anomalies_in, anomaly_at, suspects
from callboard.core.monitoring.changes import DEPLOY, LEADER, Changed
from callboard.core.monitoring.minutes import Waiting
from callboard.core.monitoring.rollups import HOUR, NodeRuns, Period, Rollup
from callboard.core.monitoring.runs import Runs, bucket_of

THEN_MS = 10 * 3_600_000


def step(completed=100, failed=0, took_s=0.4, ready=0, running=1):
    ended = completed + failed
    runs = Runs(completed, failed, buckets={bucket_of(took_s): ended})
    return Rollup(1, 1, {("pay", "charge"): runs} if ended else {}, {"pay": Waiting(ready, 0, running, 0.0)})


def hour(at, before=None):
    """The minutes 0 to 59."""
    return Period(HOUR, 59, tuple(map(at, range(60))), (before or Rollup(),) * 60)


def found(at, before=None):
    return [(one.sort, one.first, one.last) for one in anomalies_in(hour(at, before))]


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        (lambda m: step(70, 30) if m >= 45 else step(), [(Sort.FAILS, 45, 59)]),
        (lambda m: step(70, 30) if m > 45 else step(98, 2) if m == 45 else step(), [(Sort.FAILS, 45, 59)]),
        (lambda m: step(70, 30) if m >= 45 else step(99, 1), [(Sort.FAILS, 45, 59)]),
        (lambda m: step(0, 100) if m >= 45 else step(70, 30), [(Sort.FAILS, 45, 59)]),
        (lambda m: step(0, 19) if m in {10, 11, 40} else step(), [(Sort.FAILS, 10, 11), (Sort.FAILS, 40, 40)]),
        (lambda m: step(took_s=9.8) if m >= 45 else step(), [(Sort.SLOWS, 45, 59)]),
        (lambda m: step(0, ready=3, running=0) if m >= 45 else step(), [(Sort.STANDS, 45, 59)]),
        (lambda m: step(ready=max(5, (m - 44) * 330)), [(Sort.PILES, 45, 59)]),
    ],
    ids=["fails", "in its last seconds", "beside a trickle", "all of them now", "twice", "slow", "stands", "piles"],
)
def test_anomaly_is_found_at_its_minute(at, expected):
    assert found(at) == expected


@pytest.mark.parametrize(
    "at",
    [
        lambda _: step(),
        lambda _: Rollup(),
        lambda _: step(70, 30),
        lambda m: step(3, int(m == 30)),
        lambda m: step(1000, m % 9),
        lambda m: step(took_s=9.8 if m == 30 else 0.4),
        lambda m: step(took_s=0.1 if m > 30 else 0.01),
        lambda m: step(0, ready=3) if m > 30 else step(),
        lambda m: step(ready=max(0, 9000 - (m - 30) * 500) if m >= 30 else 0),
        lambda m: step(0, ready=3, running=0) if m > 30 else Rollup(),
    ],
    ids=[
        "calm",
        "unknown",
        "as ever",
        "one job",
        "a trickle",
        "one slow minute",
        "still quick",
        "long jobs",
        "a batch",
        "not seen to begin",
    ],
)
def test_normal_history_is_no_anomaly(at):
    assert found(at) == []


def test_rare_job_is_compared_with_yesterday():
    def at(minute):
        return step(0, 9) if minute == 30 else step(0)

    assert (found(at), found(at, step(0, 9))) == ([(Sort.FAILS, 30, 30)], [])


def test_minute_gets_the_most_severe_ongoing_or_imminent_anomaly():
    period = hour(lambda m: step(0, 100) if 10 <= m < 20 else step(ready=max(0, (m - 44) * 330)))
    troubles = [anomaly_at(period, minute) for minute in (5, 7, 15, 25, 50, None)]
    assert [one and one.first for one in troubles] == [None, 10, 10, None, 45, 45]


def ago(minutes, what, fields, about="", **more):
    return Changed(what, about, "ada", fields, at_ms=THEN_MS - minutes * 60_000, **more)


def likeliest(sort, *changes, nodes=None):
    trouble = None if sort is None else Anomaly(sort, "charge", ("pay",), 600, 610, 9)
    return suspects(sorted(changes, key=lambda one: one.at_ms), THEN_MS, THEN_MS + 60_000, trouble, nodes or {})


DEPLOYED = ago(10, DEPLOY, {"version": "2"}, number=1, nodes=("new",))
LIMITED = ago(7, "SetKeyLimit", {"rate": 60}, "stripe")
PAUSED = ago(20, "SetPaused", {"queue": "pay", "paused": True}, "pay")
ELSEWHERE = ago(1, "SetPaused", {"queue": "mail", "paused": True}, "mail")
LED = ago(2, LEADER, {"leader": "n2"})


@pytest.mark.parametrize(
    ("sort", "expected"),
    [
        (Sort.FAILS, [DEPLOYED, LIMITED, PAUSED, LED, ELSEWHERE]),
        (Sort.STANDS, [PAUSED, LIMITED, DEPLOYED, LED, ELSEWHERE]),
        (None, [ELSEWHERE, LED, LIMITED, DEPLOYED, PAUSED]),
    ],
)
def test_the_likeliest_comes_first(sort, expected):
    beyond = ago(-1, DEPLOY, {}), ago(BACK_MS // 60_000 + 1, DEPLOY, {})
    assert [one.change for one in likeliest(sort, *expected, *beyond)] == expected


def test_change_reverted_earlier_is_not_named():
    resumed = ago(19, "SetPaused", {"queue": "pay", "paused": False}, "pay")
    assert likeliest(Sort.STANDS, PAUSED, resumed, LIMITED)[0].change == LIMITED
    assert likeliest(Sort.FAILS, LED)[0].weight < LIKELY


@pytest.mark.parametrize(
    ("new", "old", "first", "sign"),
    [
        ((100, 30), (100, 0), DEPLOYED, "Only jobs that ran there fail."),
        ((100, 30), (100, 3), DEPLOYED, "Jobs fail there 10 times as often as elsewhere."),
        ((100, 30), (100, 30), LIMITED, "Jobs fail on the other nodes no less."),
        ((100, 30), (3, 0), DEPLOYED, ""),
    ],
)
def test_where_jobs_fail_speaks_for_or_against_a_deploy(new, old, first, sign):
    both = likeliest(Sort.FAILS, DEPLOYED, LIMITED, nodes={"new": NodeRuns(*new), "old": NodeRuns(*old)})
    assert (both[0].change, "".join(one.sign for one in both)) == (first, sign)
