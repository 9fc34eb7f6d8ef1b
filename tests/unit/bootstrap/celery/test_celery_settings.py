"""Celery's settings by all their names, beat schedules as cron expressions, routes, and values on their way."""
# ruff: noqa: ARG001 - handlers, receivers and routers take what Celery gives them

from __future__ import annotations

import re
import uuid
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from types import SimpleNamespace

import pytest

from callboard.celery import Celery
from callboard.celery.exceptions import Unsupported
from callboard.celery.routes import queue_of, routed
from callboard.celery.schedules import crontab, maybe_schedule, schedule, solar
from callboard.celery.settings import Settings, name_now
from callboard.celery.values import original, plain
from callboard.core.errors import InvalidSchedule, Unserialisable


@pytest.mark.parametrize(
    ("name", "now"),
    [
        ("task_always_eager", "task_always_eager"),
        ("CELERY_ALWAYS_EAGER", "task_always_eager"),
        ("CELERY_TASK_ALWAYS_EAGER", "task_always_eager"),
        ("CELERYBEAT_SCHEDULE", "beat_schedule"),
        ("CELERY_BEAT_SCHEDULE", "beat_schedule"),
        ("BROKER_URL", "broker_url"),
        ("CELERY_BROKER_URL", "broker_url"),
        ("CELERY_RESULT_BACKEND", "result_backend"),
        ("CELERY_TASK_RESULT_EXPIRES", "result_expires"),
        ("CELERYD_CONCURRENCY", "worker_concurrency"),
        ("CELERY_ROUTES", "task_routes"),
        ("CELERY_TIMEZONE", "timezone"),
        ("CELERY_ACCEPT_CONTENT", "accept_content"),
        ("CELERY_IMPORTS", "imports"),
        ("CELERYD_TASK_SOFT_TIME_LIMIT", "task_soft_time_limit"),
        ("CELERY_DEFAULT_QUEUE", "task_default_queue"),
    ],
)
def test_a_setting_is_found_by_each_of_its_names(name, now):
    assert name_now(name) == now
    settings = Settings(lambda: {now: "x"})
    assert settings[name] == settings[now] == getattr(settings, now) == "x"


@pytest.mark.parametrize("name", ["CELERY_BEAT_SCHEDULE", "CELERY_TASK_ALWAYS_EAGER", "CELERY_TIMEZONE"])
def test_a_namespace_is_taken_off(name):
    assert name_now(name, "CELERY") == name.removeprefix("CELERY_").lower()


def test_settings_are_read_when_they_are_first_needed_and_what_is_set_goes_first():
    read = []
    settings = Settings(lambda: read.append(1) or {"timezone": "UTC", "mine": 5})
    settings.timezone = "Europe/Berlin"
    assert not read
    assert (settings.timezone, settings.mine, settings.task_default_queue) == ("Europe/Berlin", 5, "celery")
    assert len(read) == 1
    with pytest.raises(AttributeError, match="no setting 'other'"):
        settings.other  # noqa: B018 - asking is the test


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("task_serializer", "pickle", "never unpickled"),
        ("CELERY_RESULT_SERIALIZER", "pickle", "never unpickled"),
        ("broker_transport_options", {"queue_order_strategy": "priority"}, "queue_order_strategy"),
        ("beat_scheduler", "django_celery_beat.schedulers:DatabaseScheduler", "beat_schedule"),
        ("security_key", "/etc/key.pem", "Security"),
    ],
)
def test_unsupported_setting_is_refused_by_name(name, value, message):
    with pytest.raises(Unsupported, match=f"{name_now(name)}.*is not supported.*{message}"):
        Settings()[name] = value
    with pytest.raises(Unsupported, match="is not supported"):
        Settings(lambda: {name_now(name): value}).get("timezone")


def test_unneeded_setting_changes_nothing():
    settings = Settings()
    settings.update(
        broker_url="amqp://",
        broker_transport_options={"visibility_timeout": 3600},
        task_acks_late=True,
        worker_prefetch_multiplier=1,
        accept_content=["json", "pickle"],
        task_serializer="json",
    )
    assert settings.broker_url == "amqp://"


@pytest.mark.parametrize(
    ("given", "line"),
    [
        (crontab(), "* * * * *"),
        (crontab(minute=0, hour=0), "0 0 * * *"),
        (crontab(minute="*/15"), "*/15 * * * *"),
        (crontab(hour=7, minute=30, day_of_week=1), "30 7 * * 1"),
        (crontab(0, "8-10,20"), "0 8,9,10,20 * * *"),
        (crontab(minute=0, hour="*/3,8-17"), "0 0,3,6,8,9,10,11,12,13,14,15,16,17,18,21 * * *"),
        (crontab(0, 0, day_of_week="mon-fri"), "0 0 * * 1,2,3,4,5"),
        (crontab(0, 0, day_of_week="sat-mon"), "0 0 * * 0,1,6"),
        (crontab(0, 0, day_of_week="sunday"), "0 0 * * 0"),
        (crontab(0, 0, month_of_year="*/3"), "0 0 * */3 *"),
        (crontab(0, 0, day_of_month="1-7,15-21"), "0 0 1,2,3,4,5,6,7,15,16,17,18,19,20,21 * *"),
        (crontab(minute=[0, 30]), "0,30 * * * *"),
        (crontab.from_string("5 4 * * 1"), "5 4 * * 1"),
    ],
)
def test_a_crontab_is_a_cron_expression(given, line):
    assert given.line == line


def test_where_both_days_are_named_both_have_to_match():
    first_monday = crontab(0, 0, day_of_month="1-7", day_of_week="mon")
    assert (first_monday.line, first_monday.weekdays) == ("0 0 1,2,3,4,5,6,7 * *", {1})
    assert not crontab(0, 0, day_of_week="mon").weekdays


@pytest.mark.parametrize(
    ("every", "unit_s", "line"),
    [
        (10, 60, "* * * * *"),
        (90, 60, "* * * * *"),
        (timedelta(hours=5), 3_600, "0 * * * *"),
        (timedelta(days=1), 86_400, "0 0 * * *"),
    ],
)
def test_interval_in_seconds_ticks_as_seldom_as_possible(every, unit_s, line):
    made = maybe_schedule(every)
    assert (made.unit_s, made.line) == (unit_s, line)
    ticks = range(0, 10 * made.every_s, unit_s)
    assert [at for tick_s in ticks for at in made.instants_s(tick_s)] == list(
        range(0, ticks[-1] + unit_s, made.every_s)
    ), "each instant once"


@pytest.mark.parametrize(
    "make",
    [
        lambda: crontab(minute=60),
        lambda: crontab(day_of_week="mox"),
        lambda: crontab(hour="a b"),
        lambda: schedule(0.5),
        lambda: crontab(minute="*/0"),
        lambda: maybe_schedule("daily"),
        lambda: crontab.from_string("* *"),
    ],
)
def test_a_schedule_that_cant_be_read_says_so(make):
    with pytest.raises(InvalidSchedule):
        make()


def test_solar_schedule_is_refused():
    with pytest.raises(Unsupported, match=r"solar\(\)"):
        solar("sunset", 1, 2)


def by_function(name, args, kwargs, options, task=None, **_):
    return {"queue": "functions", "priority": 3} if name == "a.f" else None


@pytest.mark.parametrize(
    ("routes", "name", "queue"),
    [
        (None, "a.b", None),
        ({"a.*": "feeds"}, "a.b", "feeds"),
        ({"a.*": {"queue": "feeds"}}, "b.b", None),
        ([("a.*", {"queue": "one"}), ("*", "two")], "b.b", "two"),
        ({re.compile(r"a\.(b|c)"): "re"}, "a.c", "re"),
        (by_function, "a.f", "functions"),
        ([by_function, {"*": "rest"}], "a.b", "rest"),
        ({"a.b": {"routing_key": "keyed"}}, "a.b", "keyed"),
        ({"*": {"queue": SimpleNamespace(name="kombu")}}, "x", "kombu"),
        ({"*": "celery"}, "a.b", None),
    ],
)
def test_routes_choose_the_queue(routes, name, queue):
    assert queue_of(routed(routes, name, (), {}, {}, None), "celery") == queue


def test_call_options_override_routes_and_an_exchange_alone_is_refused():
    assert routed({"*": {"queue": "a", "priority": 1}}, "x", (), {}, {"queue": "b", "eta": None}, None) == {
        "queue": "b",
        "priority": 1,
    }
    assert queue_of({}, "own") == "own"
    with pytest.raises(Unsupported, match="exchange='media'"):
        queue_of({"exchange": "media"}, "celery")


class Colour(str, Enum):  # noqa: UP042 - as people write it
    RED = "red"


class Size(IntEnum):
    BIG = 3


class Shown:
    def __json__(self):
        return {"shown": (1, 2)}


@pytest.mark.parametrize(
    ("value", "arrives"),
    [
        (None, None),
        (1.5, 1.5),
        ((1, (2,)), [1, [2]]),
        ({2: "a", None: "b", True: "c", 1.5: "d"}, {"2": "a", "null": "b", "true": "c", "1.5": "d"}),
        (datetime(2020, 1, 2, 3), datetime(2020, 1, 2, 3)),  # noqa: DTZ001 - as people send it
        (datetime(2020, 1, 2, tzinfo=UTC), datetime(2020, 1, 2, tzinfo=UTC)),
        (date(2020, 1, 2), date(2020, 1, 2)),
        (Decimal("1.50"), Decimal("1.50")),
        (uuid.UUID(int=5), uuid.UUID(int=5)),
        (b"\xff", b"\xff"),
        (Colour.RED, "red"),
        (Size.BIG, 3),
        (Shown(), {"shown": [1, 2]}),
        ({"a": [date(2020, 1, 2)]}, {"a": [date(2020, 1, 2)]}),
    ],
)
def test_values_arrive_as_celerys_json_brings_them(value, arrives):
    sent = plain(value)
    assert original(sent) == arrives
    assert type(original(sent)) is type(arrives)


@pytest.mark.parametrize("value", [{1, 2}, object(), {(1, 2): 3}, [timedelta(1)]])
def test_values_refused_by_celerys_json_are_refused(value):
    with pytest.raises(Unserialisable):
        plain(value)


@pytest.mark.parametrize(
    "data",
    [
        {"__type__": "os.system", "__value__": "ls"},
        {"__type__": "date", "__value__": "x"},
        {"__type__": "date", "__value__": 5},
        {"__type__": ["date"], "__value__": "x"},
    ],
)
def test_data_that_names_no_type_of_ours_stays_data(data):
    assert original(data) == data


def test_app_provides_settings_that_packages_expect():
    own = SimpleNamespace(broker_url="redis://x", singleton_key="lock", SOCIAL_KEY=1)
    app = Celery("settings", set_as_current=False, config_source=own)
    assert (app.conf.singleton_key, app.conf.get("SOCIAL_KEY"), app.conf.get("singleton_none")) == ("lock", 1, None)
