"""Opening hours: what people type, when a queue is open, and what is kept."""

from __future__ import annotations

import random
from contextlib import closing
from datetime import UTC, datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest

from callboard.backends.store.memory import MemoryStore
from callboard.core.codec import encode
from callboard.core.errors import InvalidArgument
from callboard.core.kv.values import Change, Put
from callboard.core.records import IsolatedJob, Survey
from callboard.core.scheduling.opening_hours import (
    HOURS,
    Hours,
    asked_for,
    opening_at,
    openings,
    parse,
    set_hours,
    waiting_since,
    without_closed,
)
from callboard.testing import FakeClock

MINUTE_MS = 60_000


def ms(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("22:00-06:00", "22:00-06:00"),
        ("22-6", "22:00-06:00"),
        (" 9:00 - 17:00 ", "09:00-17:00"),
        ("9:00\u201317:30", "09:00-17:30"),
        ("9 \u2014 17", "09:00-17:00"),
        ("18:00-24:00", "18:00-24:00"),
        ("18-0", "18:00-24:00"),
        ("24:00-6", "00:00-06:00"),
        ("0900-1730", "09:00-17:30"),
        ("930-1700", "09:30-17:00"),
        ("9.30 to 17h", "09:30-17:00"),
        ("9am-5:30 PM", "09:00-17:30"),
        ("12am-12pm", "00:00-12:00"),
        ("14-17, 9-12;9-12", "09:00-12:00,14:00-17:00"),
    ],
)
def test_hours_are_read_as_people_type_them(typed, meant):
    assert parse(typed).text == meant
    assert parse(meant) == parse(typed)


@pytest.mark.parametrize(
    ("typed", "message"),
    [
        ("", "22:00-06:00"),
        ("22", "22:00-06:00"),
        ("night", "22:00-06:00"),
        ("9-12,", "22:00-06:00"),
        ("9:5-12", "22:00-06:00"),
        ("1-2," * 200, "at most 500"),
        (22, "a text"),
        ("9-25", "to 24:00"),
        ("9:60-12", "to 24:00"),
        ("9-24:01", "to 24:00"),
        ("13pm-2am", "11:59pm"),
        ("1-5pm", "both ends"),
        ("9-9", "--open always"),
        ("0-24", "--open always"),
        ("22-6,6-22", "whole day"),
        ("0-13,12-1", "whole day"),
        (",".join(f"1:{n:02}-2" for n in range(25)), "1 to 24 windows"),
    ],
)
def test_invalid_hours_are_refused_with_the_remedy(typed, message):
    with pytest.raises(InvalidArgument, match=message):
        parse(typed)


def test_a_zone_is_read_in_any_case_and_is_utc_unless_given():
    assert [parse("1-2", zone).zone for zone in ("EUROPE/berlin", " america/new york", "utc")] == [
        "Europe/Berlin",
        "America/New_York",
        "UTC",
    ]
    assert asked_for("1-2").zone == "UTC"
    assert asked_for(" Always") is asked_for(None) is None


@pytest.mark.parametrize(
    ("text", "zone", "message"),
    [
        ("1-2", "Berlin", "did you mean 'Europe/Berlin'"),
        ("1-2", "", "IANA"),
        ("1-2", "Europe", "IANA"),
        ("1-2", "../etc", "IANA"),
        ("1-2", "a\0b", "IANA"),
        ("1-2", 2, "IANA"),
        (None, "UTC", "give both"),
    ],
)
def test_a_zone_that_is_of_no_use_is_refused(text, zone, message):
    with pytest.raises(InvalidArgument, match=message):
        asked_for(text, zone)


@pytest.mark.parametrize(
    ("text", "at", "closed", "until"),
    [
        ("22-6", "2026-01-10T21:59:59.999+01:00", True, "2026-01-10T22:00+01:00"),
        ("22-6", "2026-01-10T22:00+01:00", False, "2026-01-11T06:00+01:00"),
        ("22-6", "2026-01-11T06:00+01:00", True, "2026-01-11T22:00+01:00"),
        ("9-12,11-14,14-15", "2026-01-11T10:00+01:00", False, "2026-01-11T15:00+01:00"),
        ("9-17,10-12", "2026-01-11T13:00+01:00", False, "2026-01-11T17:00+01:00"),  # one within the other
        ("22-6", "2026-03-28T23:00+01:00", False, "2026-03-29T06:00+02:00"),
        ("2:30-4", "2026-03-29T01:00+01:00", True, "2026-03-29T03:00+02:00"),  # at the end of the gap
        ("2-3", "2026-03-29T01:00+01:00", True, "2026-03-30T02:00+02:00"),  # left out
        ("22-2:30", "2026-10-25T02:15+01:00", True, "2026-10-25T22:00+01:00"),  # it does not open a second time
        ("2:30-4", "2026-10-25T02:15+01:00", False, "2026-10-25T04:00+01:00"),
    ],
)
def test_when_it_opens_and_closes_in_berlin(text, at, closed, until):
    found = opening_at(parse(text, "Europe/Berlin"), ms(at))
    assert (found.closed, found.until_ms) == (closed, ms(until))


CHANGES = (
    ("Europe/Berlin", "2026-03-29"),
    ("Europe/Berlin", "2026-10-25"),
    ("America/New_York", "2026-03-08"),
    ("America/Santiago", "2026-09-06"),
    ("America/Havana", "2026-11-01"),
    ("Australia/Lord_Howe", "2026-04-05"),
    ("Antarctica/Troll", "2026-10-25"),
    ("Pacific/Apia", "2011-12-30"),
    ("Asia/Kathmandu", "2026-06-01"),
)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "day"), CHANGES)
def test_queue_is_open_when_the_latest_clock_time_is_in_a_window(name, day):
    rng, zone = random.Random(f"{name} {day}"), ZoneInfo(name)
    instants = [datetime.fromisoformat(day).replace(tzinfo=UTC) + timedelta(minutes=15 * n) for n in range(-150, 200)]
    for _ in range(15):
        ends = rng.sample(rng.choice((range(0, 1440, 15), range(0, 300, 15))), 2 * rng.randint(1, 3))
        ends.sort()
        ends = ends[1:] + ends[:1] if rng.random() < 0.5 else ends
        windows = tuple((opens, closes or 1440) for opens, closes in zip(ends[::2], ends[1::2], strict=True))
        latest, found = None, []
        for instant in instants:
            shown = instant.astimezone(zone).replace(tzinfo=None)
            latest = max(latest or shown, shown)
            minute = latest.hour * 60 + latest.minute
            found.append(opening_at(Hours(windows, name), round(instant.timestamp() * 1000)))
            assert found[-1].closed != any((minute - a) % 1440 < (b - a) % 1440 for a, b in windows), (windows, instant)
        for one, after in pairwise(found):
            assert one.since_ms <= one.at_ms < one.until_ms
            assert (one.closed != after.closed) == (one.until_ms == after.at_ms == after.since_ms), (windows, one)


@pytest.mark.parametrize(
    ("text", "at", "excused"),
    [
        ("22-6", "12:00", True),
        ("22-6", "22:14", True),
        ("22-6", "22:15", False),
        ("22-22:20", "22:04", True),
        ("22-22:20", "22:05", False),
    ],
)
def test_waiting_jobs_alarm_nobody_while_it_is_closed_and_right_after(text, at, excused):
    assert opening_at(parse(text), ms(f"2026-01-10T{at}Z")).excused is excused


def test_a_wait_counts_from_the_opening():
    now_ms = ms("2026-01-10T22:03Z")
    found = {"open": opening_at(parse("22-6"), now_ms), "closed": opening_at(parse("9-17"), now_ms)}
    assert waiting_since({"open": 5, "closed": 5, "plain": 5}, found) == {"open": now_ms - 3 * MINUTE_MS, "plain": 5}


def test_the_leader_sees_no_job_of_a_closed_queue():
    alone = IsolatedJob(1, "j", "a"), IsolatedJob(2, "k", "b")
    assert without_closed(Survey((), {"a": 1, "b": 2}, alone), {"a"}) == Survey((), {"b": 2}, alone[1:])


@pytest.fixture
def store():
    with closing(MemoryStore(max_jobs=10, clock=FakeClock(datetime(2026, 1, 10, 12, tzinfo=UTC)))) as made:
        yield made


def test_hours_are_kept_and_lifted_and_go_by_the_stores_clock(store):
    set_hours(store, "a", parse("22-6", "Europe/Berlin"))
    set_hours(store, "b", parse("11-13"))
    assert {queue: one.describe(queue) for queue, one in openings(store).items()} == {
        "a": "closed until 22:00 Europe/Berlin: it opens in 9 h (hours: 22:00-06:00)",
        "b": "open until 13:00 UTC: it closes in 60 min (hours: 11:00-13:00)",
    }
    set_hours(store, "a", None)
    assert openings(store, ["a"]) == {}


def test_fields_appended_by_a_newer_version_are_ignored(store):
    store.apply_changes([Change([Put(HOURS, "a", encode([[[660, 780, "more"]], "UTC", "more"]))])])
    assert not openings(store)["a"].closed


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        *map(
            encode,
            (
                7,
                [[], "UTC"],
                [[[1, 1]], "UTC"],
                [[[0, 1440]], "UTC"],
                [[[-1, 5]], "UTC"],
                [[[1, 9999]], "UTC"],
                [["ab"], "UTC"],
                [[[660, 780]], "Mars/Olympus"],
            ),
        ),
    ],
)
def test_hours_that_can_not_be_read_close_the_queue_and_excuse_nothing(store, data):
    store.apply_changes([Change([Put(HOURS, "a", data)])])
    found = openings(store)["a"]
    assert (found.closed, found.excused) == (True, False)
    assert "callboard limit a --open" in found.describe("a")
    assert waiting_since({"a": 5}, {"a": found}) == {"a": 5}


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("9-5", "09:00-17:00"),
        ("8:30 to 4:30", "08:30-16:30"),
        ("09:00-5:00", "09:00-17:00"),
        ("9am-5", "09:00-17:00"),
        ("12-1", "12:00-13:00"),
        ("1pm-5", "13:00-17:00"),
        ("930-530", "09:30-17:30"),
        ("9-12,1-5", "13:00-17:00"),
        *(
            (typed, None)
            for typed in (
                "9-17",
                "09:00-05:00",
                "22-6",
                "14-6",
                "9pm-5",
                "9am-5am",
                "9-5h",
                "1-5",
                "1-5,9-12",
                "9-12,01-05",
                "9-0",
                "11:00-10:00",
                "14-17,9-11",
                "12:30-12:15",
            )
        ),
    ],
)
def test_hours_that_are_probably_of_a_12_hour_clock_are_refused(typed, meant):
    if meant:
        with pytest.raises(InvalidArgument, match=f"write {meant} ") as refused:
            asked_for(typed)
        typed = refused.value.message.rpartition(" ")[2]
    hours = asked_for(typed)
    assert asked_for(hours.text) == hours
