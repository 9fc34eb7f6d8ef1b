"""The table of options: what is made of a row, and what a push may say of its time."""

from __future__ import annotations

import datetime as dt
import inspect
import re
from dataclasses import fields, replace
from zoneinfo import ZoneInfo

import pytest

import callboard
from callboard.core.cluster.command_check import check_job
from callboard.core.definitions import option_keywords
from callboard.core.definitions.options import (
    CARRIED,
    JOB_OPTIONS,
    NOT_RESERVED,
    OPTIONS,
    STORED,
    JobOptions,
    JobSettings,
    PushOptions,
    due_in,
)
from callboard.core.errors import InvalidArgument, UnknownOption
from callboard.core.job import RESERVED
from callboard.core.records import Backoff, NewJob
from callboard.testing import FakeClock, as_default, assert_pushed, drain, memory_queue

BERLIN = ZoneInfo("Europe/Berlin")


@callboard.job(name="unit.log_call", max_attempts=1)
def log_call(text):
    return text


def test_each_part_has_every_option():
    """A field, a column or a type that was forgotten would lose an option on its way."""
    merged = {option.field for option in OPTIONS.values() if option.field}
    assert merged | {"eta_ms", "costs", "retry_delays_s", "holds", "aliases"} == {
        field.name for field in fields(JobOptions)
    }
    assert {option.field for option in STORED} <= {field.name for field in fields(NewJob)}
    assert len({option.body for option in CARRIED} - set("acipruyzT")) == len(CARRIED), "a body key is taken"
    assert set(JobSettings.__annotations__) == set(JOB_OPTIONS)
    assert set(PushOptions.__annotations__) == {name for name, option in OPTIONS.items() if option.of_push}
    assert set(JOB_OPTIONS) - NOT_RESERVED <= RESERVED
    assert not NOT_RESERVED & RESERVED, "programs may have fields of these names"


@pytest.mark.parametrize("name", OPTIONS)
def test_option_is_documented_and_has_a_scope_in_workflows(name):
    option = OPTIONS[name]
    assert (option.workflow is not None) == option.of_push, "give its row a workflow="
    if option.of_push:
        assert re.search(rf"(?m)^ +{name}: |`{name}` is an alias", callboard.Queue.push.__doc__), "see Queue.push"
    if option.of_job and name != "retry_after":  # a method of Job
        assert re.search(rf"(?m)^ +(job_)?{name}: ", callboard.Job.__doc__), "see Job"


@pytest.mark.parametrize(
    "change",
    [
        {"queue": "no spaces"},
        {"priority": 101},
        {"delay_s": -1.0},
        {"max_attempts": 0},
        {"timeout_s": 0.0},
        {"backoff": Backoff(-1.0)},
        {"unique": ""},
        {"expires_s": 0.0},
        {"result_ttl_s": -1.0},
        {"unique_period_s": 0.0},
        {"id": ""},
        {"name": " "},
        {"eta_ms": 1 << 60},
    ],
)
def test_a_job_that_another_process_made_is_checked_in_each_option(change):
    good = NewJob("id", "name", "q", b"\x81\xa1a\x80", backoff=Backoff(1.0), unique="k", expires_s=1.0)
    check_job(good)
    with pytest.raises(InvalidArgument):
        check_job(replace(good, **change))


def test_unknown_setting_gets_a_suggestion():
    with pytest.raises(UnknownOption, match="did you mean 'max_attempts'"):
        callboard.job(name="unit.typo", max_atempts=3)(print)


def test_a_push_says_when_its_job_is_due():
    clock = FakeClock(dt.datetime(2026, 7, 1, 6, tzinfo=dt.UTC))
    queue = memory_queue(clock)
    queue.push(log_call.bind("x"), eta=dt.datetime(2026, 7, 1, 9, tzinfo=BERLIN))  # 7:00 in UTC
    clock.advance(3599)
    assert not drain(queue).runs
    clock.advance(1)
    assert drain(queue).completed


def test_later_takes_an_instant_as_well():
    when = dt.datetime(2026, 7, 1, 9, tzinfo=BERLIN)
    with as_default(memory_queue(FakeClock(when - dt.timedelta(minutes=5)))) as queue:
        queue.later(when, log_call.bind("a"))
        log_call.later(when, "b")
        queue.push_many([log_call.bind("c")], eta=when)
        for text in "abc":
            assert [job.delay_s for job in assert_pushed(queue, log_call, text=text)] == [300.0]


def test_a_time_that_has_passed_is_now():
    queue = memory_queue()
    queue.push(log_call.bind("x"), eta=dt.datetime(2020, 1, 1, tzinfo=dt.UTC))
    assert drain(queue).completed


@pytest.mark.parametrize("past", [-0.001, -3600, dt.timedelta(microseconds=-1)])
def test_a_delay_that_has_passed_is_now(past):
    """As `when - now` gives it."""
    asked = []

    @callboard.job(name="unit.asks", max_attempts=3, retry_after=lambda _attempt: past)
    def asks():
        asked.append(callboard.current_job().attempt)
        raise [callboard.Snooze(past), callboard.RetryLater(past), KeyError(), ValueError()][len(asked) - 1]

    queue = memory_queue()
    queue.push(asks.bind(), delay=past)
    assert [run.outcome for run in drain(queue).runs] == ["snoozed", "retried", "retried", "failed"]
    queue.later(past, log_call.bind("x"))
    assert drain(queue).completed


def test_a_push_s_instant_goes_before_the_class_s_delay():
    @callboard.job(name="unit.patient", delay=60, expires=90)
    def patient():
        """Nothing."""

    clock = FakeClock()
    queue = memory_queue(clock)
    queue.push(patient.bind(), eta=clock.now() + dt.timedelta(seconds=30))
    assert [job.delay_s for job in assert_pushed(queue, patient)] == [30.0]
    with pytest.raises(InvalidArgument, match="would expire"):
        queue.push(patient.bind(), eta=clock.now() + dt.timedelta(seconds=90))


@pytest.mark.parametrize(
    ("given", "says"),
    [
        ({"eta": dt.datetime(2026, 7, 1, 8)}, r"eta must say its time zone.*ZoneInfo.*astimezone"),  # noqa: DTZ001 - that is the case
        ({"eta": 60}, r"eta must be a datetime.*delay"),
        ({"eta": dt.date(2026, 7, 1)}, "eta must be a datetime"),
        ({"eta": dt.datetime(2400, 1, 1, tzinfo=dt.UTC)}, "within ten years"),
        ({"eta": dt.datetime(2026, 1, 1, tzinfo=dt.UTC), "delay": 5}, "delay and eta both say"),
    ],
)
def test_invalid_instant_is_refused_with_the_remedy(given, says):
    with pytest.raises(InvalidArgument, match=says):
        memory_queue().push(log_call.bind("x"), **given)


def test_the_clock_is_asked_only_where_it_is_needed():
    assert due_in(given := {"delay": 5}, now_ms=pytest.fail) is given
    assert due_in({"eta": None, "priority": 1}, now_ms=pytest.fail)["priority"] == 1


@pytest.mark.parametrize("option", ["eta", "id"])
def test_a_cron_entry_has_no_single_instant_and_no_single_id(option):
    with pytest.raises(UnknownOption, match=f"no option '{option}'"):
        callboard.Scheduler(memory_queue()).add(log_call.bind("x"), "@daily", **{option: "x"})


def test_type_checkers_know_each_option_as_a_keyword_of_the_constructor():
    source = inspect.getsource(option_keywords)
    assert dict(re.findall(r'_option_(\w+): (.+) = _keyword\(\s*alias="\1"', source)) == {
        name: kind.__forward_arg__.replace("'", '"') for name, kind in PushOptions.__annotations__.items()
    }
