"""Beat entries: their zone, and what runs after a time without nodes."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest

from callboard import testing
from callboard.celery import Celery
from callboard.celery.beat import cron_of, declare_entries, due_s, timing
from callboard.celery.current import apps
from callboard.celery.exceptions import NotKept, Unsupported
from callboard.celery.schedules import crontab, maybe_schedule, schedule
from callboard.core.definitions.definition import BoundJob
from callboard.core.records import ScheduleRow
from callboard.core.registry import registry
from callboard.core.scheduling.schedule import overdue
from callboard.pushes.job_template import job_of_spec

HOUR_S = 3_600
DAY_S = 24 * HOUR_S
MONDAY_S = int(datetime(2024, 1, 1, tzinfo=UTC).timestamp())


@pytest.fixture(autouse=True)
def _own_entries(monkeypatch):
    """They would fire in each later test of this process."""
    monkeypatch.setattr(registry, "_jobs", dict(registry._jobs))


def declared(name, when, **settings):
    app = Celery("beat", set_as_current=False, namespace="CELERY", config_source=SimpleNamespace(**settings))
    app.conf.beat_schedule = {
        name: {"task": "beat.clean", "schedule": when},
        "cleanup": {"task": "celery.backend_cleanup", "schedule": 60},
    }
    declare_entries(app)
    assert registry.find("beat:cleanup") is None
    return next(spec for spec in registry.specs() if spec.name == f"beat:{name}")


@pytest.mark.parametrize(
    ("settings", "zone"),
    [
        ({}, "UTC"),
        ({"TIME_ZONE": "Asia/Tokyo"}, "Asia/Tokyo"),
        ({"CELERY_ENABLE_UTC": False}, "America/New_York"),
        ({"TIME_ZONE": "Asia/Tokyo", "CELERY_TIMEZONE": "Europe/Oslo", "CELERY_ENABLE_UTC": False}, "Europe/Oslo"),
    ],
)
def test_an_entry_goes_by_the_zone_that_celery_would_take(settings, zone, monkeypatch):
    monkeypatch.setenv("TZ", ":America/New_York")
    assert declared(zone, crontab(0, 3), **settings).cron[0].timezone == zone


def run_after_outage(name, when, begin_s, end_s, **settings):
    """The instants for which the task is pushed when a node comes back, by the scheduler's own decision."""
    spec = declared(name, when, **settings)
    row = ScheduleRow(*spec.cron[0], job_of_spec(spec, {}, {"id": name}), begin_s * 1000)
    ticks = [datetime.strptime(job.id[-16:], "%Y%m%dT%H%M%S%z") for job in overdue(row, end_s * 1000)]
    return [at_s for tick in ticks for at_s in due_s(when, "UTC", int(tick.timestamp()), end_s) if at_s <= end_s]


@pytest.mark.parametrize(
    ("name", "when", "away_s", "run_s"),
    [
        ("nightly", crontab(30, 2), 3 * DAY_S + 9 * HOUR_S, 3 * DAY_S + 9_000),
        ("monthly", crontab(0, 0, day_of_month=2), 20 * DAY_S, DAY_S),
        ("first-tuesday", crontab(0, "8,9", "tue", "1-7"), 10 * DAY_S, DAY_S + 9 * HOUR_S),
        ("ten-seconds", schedule(10), HOUR_S + 45, HOUR_S + 40),
        ("six-hours", schedule(6 * HOUR_S), 17 * HOUR_S + 600, 12 * HOUR_S),
    ],
)
def test_missed_tick_runs_once_however_late(name, when, away_s, run_s):
    assert run_after_outage(name, when, MONDAY_S, MONDAY_S + away_s) == [MONDAY_S + run_s]


@pytest.mark.parametrize(("late_s", "runs"), [(500, 1), (700, 0)])
def test_a_crontab_is_made_up_for_only_within_the_deadline(late_s, runs):
    assert (
        len(
            run_after_outage(
                f"late-{late_s}",
                crontab(0, 1),
                MONDAY_S,
                MONDAY_S + HOUR_S + late_s,
                CELERY_BEAT_CRON_STARTING_DEADLINE=600,
            )
        )
        == runs
    )
    assert cron_of(crontab(), "UTC", 0).window > 0, "a tick that is on time fires"


def test_a_tick_that_is_on_time_pushes_all_its_instants():
    assert due_s(schedule(1), "UTC", MONDAY_S, MONDAY_S + 2) == list(range(MONDAY_S, MONDAY_S + 60))


def test_countdown_and_expires_count_from_the_instant():
    options = {"expires": timedelta(seconds=10), "countdown": 2}
    assert timing(options, MONDAY_S, MONDAY_S - 50) == {
        "eta": datetime.fromtimestamp(MONDAY_S + 2, UTC),
        "countdown": 0,
        "expires": 60,
    }
    assert timing(options, MONDAY_S, MONDAY_S + 50)["expires"] == -40


@pytest.mark.parametrize("of_task", [False, True], ids=["entry", "task"])
def test_expires_counts_from_the_tick_even_if_the_entry_waits_for_a_slot(of_task, monkeypatch):
    monkeypatch.setattr(apps, "current", None)
    app, seen = Celery("late"), []
    app.task(name="late.tick", bind=True, expires=HOUR_S if of_task else None)(
        lambda self: seen.append(datetime.fromisoformat(self.request.expires).timestamp())
    )
    app.conf.beat_schedule = {
        "late": {"task": "late.tick", "schedule": crontab(), "options": {} if of_task else {"expires": HOUR_S}}
    }
    declare_entries(app)
    tick = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(minutes=10)
    with testing.as_default(testing.memory_queue(testing.FakeClock(tick), cron=False)) as queue:
        queue.push(BoundJob(registry.get("beat:late"), {}), id=f"late:{tick:%Y%m%dT%H%M%SZ}")
        testing.drain(queue).assert_no_failures()
    assert seen == [pytest.approx(tick.timestamp() + HOUR_S, abs=60)]


def test_an_operator_who_runs_an_entry_gets_its_task_once():
    spec = declared("by-hand", schedule(7 * DAY_S))
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        queue.store.push([job_of_spec(spec, {}, {})])
        testing.drain(queue)
        assert len(queue.jobs(name="beat.clean")) == 1


def test_unsupported_schedule_option_is_named():
    with pytest.warns(NotKept, match="nowfun"):
        crontab(nowfun=datetime.now)
    with pytest.warns(NotKept, match="every 3 s, not 2.75"):
        schedule(2.75)
    with pytest.raises(Unsupported, match=r"Workdays\.is_due"):
        maybe_schedule(type("Workdays", (crontab,), {"is_due": None})())
