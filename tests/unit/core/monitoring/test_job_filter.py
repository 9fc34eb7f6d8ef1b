"""The conditions on times and results that select jobs."""

from __future__ import annotations

from datetime import datetime

import pytest

from callboard.core.errors import InvalidArgument
from callboard.core.monitoring.job_filter import filter_of


@pytest.mark.parametrize(
    ("condition", "match", "other"),
    [
        ("<0", -5, 0),
        (">= 1.5", "1.50", "many"),
        ("-5", -5.0, 5),
        ("1", 1, True),
        ("true", True, 1),
        ("null", None, "x"),
        ("declined*", "Declined: 51", "ok"),
        ("=a=b", "a=b", "b"),
        ("items.1=7", {"items": [0, 7]}, {"items": [7]}),
        ("total.currency!=EUR", {"total": {"currency": "USD"}}, {"total": 5}),
        ("[]", [], [0]),
        (0, 0, 1),
        (" != paid ", "open", "paid"),
        ('!="a, b"', "a", "a, b"),
        ("can't pay*", "Can't pay: 5", "ok"),
    ],
)
def test_result_condition_selects_by_value_order_pattern_and_field(condition, match, other):
    test = filter_of({"step": "amount", "result": condition}, int).result
    assert (test(match), test(other)) == (True, False)


@pytest.mark.parametrize("time", ["1h", "0H60M", 3600, "1970-01-01T01:00", "1970-01-01T03:00+02:00"])
def test_time_is_an_age_or_an_instant(time):
    assert filter_of({"since": time}, lambda: 7_200_000).since_ms == 3_600_000


@pytest.mark.parametrize(
    "conditions",
    [
        {"since": "yesterday"},
        {"until": datetime.fromisoformat("2026-01-01")},
        {"result": "5"},
        {"ids": "one"},
        {"step": "a", "result": "<many"},
        {"step": "a", "step_state": "passed"},
        {"step": ""},
        {"until": "6M"},
        {"since": "1767100112345"},
    ],
)
def test_invalid_condition_is_refused(conditions):
    with pytest.raises(InvalidArgument):
        filter_of(conditions, int)


@pytest.mark.parametrize(
    "condition",
    [
        "status!='paid'",
        "status!==paid",
        "status!=paid and cents>0",
        "cents!=1,500",
        "status!=",
        "status==declined",
        "status='declined'",
        "=<0",
        "status<>paid",
        "status=a or b",
        "status!=paid pending",
        "status=a,b",
        "!paid",
        "status!=\u201cpaid\u201d",
        "status in [1]",
        "status=~paid",
        "status!=$STATUS",
        'status="paid',
        "status=",
    ],
)
def test_result_condition_without_a_single_meaning_is_refused(condition):
    with pytest.raises(InvalidArgument, match="one comparison"):
        filter_of({"step": "a", "result": condition}, int)


@pytest.mark.parametrize("key", ["queue", "name", "tag", "tenant", "version", "since", "result"])
def test_empty_condition_is_refused(key):
    with pytest.raises(InvalidArgument, match=f"{key} is empty"):
        filter_of({"step": "a", key: " "}, int)
