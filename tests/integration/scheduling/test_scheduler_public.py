"""callboard.Scheduler: what it writes into the store, when, and what it refuses."""

from __future__ import annotations

import logging
from datetime import UTC, datetime, timedelta
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import callboard
from callboard import InvalidSchedule, Scheduler, SchedulerConfig, testing
from callboard.core.checks import DELAY_MAX_S
from callboard.core.errors import InvalidArgument, UnknownOption, UsageError
from callboard.core.records import Backoff, JobState
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.stored_cron import put_schedule, remove_schedule


@callboard.job(queue="reports", max_attempts=5)
def sched_report(kind: str = "daily") -> None:
    """Never run here."""


class SchedProcess(callboard.Job):
    data_id: int
    extra: Any = None

    def handle(self) -> None:
        """Never run here."""


@pytest.fixture
def clock() -> testing.FakeClock:
    return testing.FakeClock(datetime(2026, 1, 1, 12, 0, 30, tzinfo=UTC))


@pytest.fixture
def queue(clock: testing.FakeClock) -> callboard.Queue:
    return testing.memory_queue(clock)


def test_an_entry_is_written_by_start_and_then_at_once(queue: callboard.Queue):
    scheduler = Scheduler(queue)
    scheduler.add(sched_report.bind(), "0 9 * * *", name="before")
    assert read_schedules(queue.store) == ()
    scheduler.start()
    assert [entry.name for entry in scheduler.list()] == ["before"]
    scheduler.add(sched_report.bind(), "0 9 * * *", name="after")
    assert [entry.name for entry in scheduler.list()] == ["after", "before"]


def test_an_entry_in_the_store_says_everything(queue: callboard.Queue):
    with Scheduler(queue, SchedulerConfig(timezone="Asia/Shanghai")) as scheduler:
        scheduler.add(
            SchedProcess(7),
            "0  9 * * *",
            "process",
            missed="once",
            window=timedelta(hours=2),
            priority=4,
            timeout=9,
            retry_after=Backoff(1, factor=2),
            headers={"by": "cron"},
        )
    (entry,) = scheduler.list()
    assert (entry.cron, entry.timezone, entry.missed, entry.window_s) == ("0 9 * * *", "Asia/Shanghai", "once", 7_200)
    assert (entry.job, entry.queue, entry.arguments) == ("SchedProcess", "default", {"data_id": 7, "extra": None})
    assert entry.last_tick == datetime(2026, 1, 1, 12, 0, 30, tzinfo=UTC)
    assert entry.next_tick == datetime(2026, 1, 2, 1, 0, tzinfo=UTC)
    (row,) = read_schedules(queue.store)
    assert (row.job.priority, row.job.timeout_s, row.job.backoff) == (4, 9, Backoff(1.0, 2.0))


@pytest.mark.parametrize(("missed", "window_s"), [("skip", 60), ("once", DELAY_MAX_S), ("all", 86_400)])
def test_each_policy_has_its_window(queue: callboard.Queue, missed: str, window_s: float):
    with Scheduler(queue) as scheduler:
        scheduler.add(sched_report.bind(), "0 9 * * *", missed=missed)
    assert scheduler.list()[0].window_s == window_s


def test_the_zone_of_an_entry_goes_before_the_config_s(queue: callboard.Queue):
    with Scheduler(queue, SchedulerConfig(timezone="Asia/Shanghai")) as scheduler:
        scheduler.add(sched_report.bind(), "0 9 * * *", timezone="Europe/Berlin")
    assert scheduler.list()[0].timezone == "Europe/Berlin"


@pytest.mark.parametrize(
    ("cron", "name"),
    [
        ("0 9 * * *", "sched_report@0_9_any_any_any"),
        ("*/5  * * * MON-FRI", "sched_report@any/5_any_any_any_MON-FRI"),
        ("0 0 1,15 * *", "sched_report@0_0_1+15_any_any"),
        ("0 0 * * MON#2", "sched_report@0_0_any_any_MONn2"),
        ("@daily", "sched_report@daily"),
    ],
)
def test_a_name_is_made_that_can_be_read(queue: callboard.Queue, cron: str, name: str):
    assert Scheduler(queue).add(sched_report.bind(), cron) == name


def test_a_newer_version_of_a_job_replaces_the_entry_of_the_older(queue: callboard.Queue):
    versions = [callboard.job(name="sched_counted", version=version)(lambda: None) for version in ("1", "2")]
    for number, versioned in enumerate(versions, 1):
        with Scheduler(queue) as scheduler:  # each in its own program
            assert scheduler.add(versioned.bind(), "0 9 * * *") == "sched_counted@0_9_any_any_any"
        assert [entry.job for entry in scheduler.list()] == [f"sched_counted@{number}"]


def test_two_adds_of_one_name_replace(queue: callboard.Queue, clock: testing.FakeClock):
    with Scheduler(queue) as scheduler:
        scheduler.add(sched_report.bind("old"), "0 9 * * *", name="report")
        clock.advance(60)
        scheduler.add(sched_report.bind("new"), "0 10 * * *", name="report")
        (entry,) = scheduler.list()
    assert (entry.cron, entry.arguments, entry.last_tick) == ("0 10 * * *", {"kind": "new"}, clock.now())


def test_a_restart_of_the_program_does_not_move_an_unchanged_entry(queue: callboard.Queue, clock: testing.FakeClock):
    seen = []
    for _ in range(2):
        with Scheduler(queue) as scheduler:
            scheduler.add(sched_report.bind(), "*/5 * * * *")
        seen.append(scheduler.list())
        clock.advance(200)  # the first tick comes 270 s after the first start
    assert seen[0] == seen[1]
    testing.assert_pushed(queue, sched_report, count=1)


def test_the_same_job_with_other_arguments_needs_a_name(queue: callboard.Queue):
    scheduler = Scheduler(queue)
    scheduler.add(SchedProcess(1), "*/5 * * * *")
    scheduler.add(SchedProcess(1), "*/5 * * * *")  # the same again: harmless
    with pytest.raises(InvalidSchedule, match="give each a name"):
        scheduler.add(SchedProcess(2), "*/5 * * * *")
    scheduler.add(SchedProcess(2), "*/5 * * * *", name="second")
    scheduler.remove("SchedProcess@any/5_any_any_any_any")
    scheduler.add(SchedProcess(3), "*/5 * * * *")


def test_the_same_time_in_another_zone_needs_a_name(queue: callboard.Queue):
    scheduler = Scheduler(queue)
    scheduler.add(sched_report.bind(), "CRON_TZ=Europe/Berlin 0 6 * * *")
    scheduler.add(sched_report.bind(), "0 6 * * *", timezone="Europe/Berlin")  # the same again: harmless
    with pytest.raises(InvalidSchedule, match="give each a name"):
        scheduler.add(sched_report.bind(), "CRON_TZ=Asia/Tokyo 0 6 * * *")
    scheduler.add(sched_report.bind(), "CRON_TZ=Asia/Tokyo 0 6 * * *", name="tokyo")
    scheduler.sync("shop")
    assert [entry.timezone for entry in scheduler.list()] == ["Europe/Berlin", "Asia/Tokyo"]

    next_release = Scheduler(queue)
    next_release.add(sched_report.bind(), "CRON_TZ=Europe/Lisbon 0 6 * * *")
    next_release.sync("shop")
    assert [entry.timezone for entry in scheduler.list()] == ["Europe/Lisbon"]


def test_a_time_zone_that_is_no_name_is_refused(queue: callboard.Queue):
    with pytest.raises(InvalidSchedule, match="not a ZoneInfo"):
        queue.schedules.put("report", sched_report.bind(), "@daily", timezone=ZoneInfo("Europe/Berlin"))


@pytest.mark.parametrize("write", [Scheduler.start, lambda one: one.sync(f"p{id(one)}")], ids=["start", "sync"])
@pytest.mark.parametrize("by", ["argument", "tenant"])
def test_a_generated_name_replaces_no_stored_entry_of_another_call(queue: callboard.Queue, write: Any, by: str):
    first, again, other = schedulers = [Scheduler(queue) for _ in range(3)]
    for scheduler, customer in zip(schedulers, ("acme", "acme", "initech"), strict=True):
        job = sched_report.bind(customer) if by == "argument" else sched_report.using(tenant=customer).bind()
        scheduler.add(job, "@daily", priority=len(customer) + (scheduler is again))
    write(first)
    write(again)  # the same call with another option
    before = first.list()
    with pytest.raises(InvalidSchedule, match="stored already"):
        write(other)
    assert first.list() == before


def test_a_program_s_sync_changes_the_arguments_of_its_own_entry(queue: callboard.Queue):
    for kind in ("old", "new"):
        scheduler = Scheduler(queue)
        scheduler.add(sched_report.bind(kind), "@daily")
        scheduler.sync("shop")
    assert [entry.arguments for entry in scheduler.list()] == [{"kind": "new"}]


def names_of(queue: callboard.Queue) -> list[str]:
    return [entry.name for entry in Scheduler(queue).list()]


def test_sync_takes_away_what_the_code_names_no_more_and_leaves_what_is_others(queue: callboard.Queue):
    with Scheduler(queue) as started:
        started.add(sched_report.bind(), "0 1 * * *", name="by-start")
    other = Scheduler(queue)
    other.add(sched_report.bind(), "0 2 * * *", name="theirs")
    assert other.sync("mail") == ()

    before = Scheduler(queue)
    for line in ("0 3 * * *", "0 4 * * *"):
        before.add(sched_report.bind(), line)
    before.add(SchedProcess(1), "* * * * *", name="minutely")
    assert before.sync("shop") == ()
    before.add(SchedProcess(2), "0 5 * * *", name="at-runtime")  # as an app does for its users

    after = Scheduler(queue)  # the next release: one line is edited, one entry deleted
    after.add(sched_report.bind(), "30 2 * * *")
    after.add(sched_report.bind(), "0 4 * * *")
    assert after.sync("shop") == ("minutely", "sched_report@0_3_any_any_any")
    assert names_of(queue) == [
        "at-runtime",
        "by-start",
        "sched_report@0_4_any_any_any",
        "sched_report@30_2_any_any_any",
        "theirs",
    ]
    assert {entry.program for entry in after.list()} == {"", "mail", "shop"}
    assert Scheduler(queue).sync("shop") == ("sched_report@0_4_any_any_any", "sched_report@30_2_any_any_any")


def test_old_and_new_code_that_sync_in_turn_leave_what_the_last_one_names(
    queue: callboard.Queue, clock: testing.FakeClock
):
    for minute in range(6):
        release = Scheduler(queue)
        release.add(sched_report.bind(), "0 * * * *", name="both")
        release.add(SchedProcess(1), "0 3 * * *", name="new" if minute % 2 else "old")
        release.sync("shop")
        clock.advance(60)
    assert names_of(queue) == ["both", "new"]
    clock.advance(3_600)
    testing.assert_pushed(queue, sched_report, count=1)


def test_entry_also_named_by_another_program_is_reported(queue: callboard.Queue, caplog: pytest.LogCaptureFixture):
    for program in ("mail", "shop"):
        scheduler = Scheduler(queue)
        scheduler.add(sched_report.bind(), "0 9 * * *", name="report")
        with caplog.at_level(logging.WARNING, "callboard.scheduler"):
            scheduler.sync(program)
    assert [record.getMessage() for record in caplog.records] == [
        "schedule report was program mail's, and is shop's now: give each its own name=..."
    ]


def test_earlier_expression_written_by_start_is_reported(queue: callboard.Queue, caplog: pytest.LogCaptureFixture):
    for line in ("0 9 * * *", "0 10 * * *", "0 10 * * *"):
        scheduler = Scheduler(queue)
        scheduler.add(sched_report.bind(), line)
        with caplog.at_level(logging.WARNING, "callboard.scheduler"):
            scheduler.start()
            scheduler.start()
    assert ["sched_report@0_9_any_any_any" in record.getMessage() for record in caplog.records] == [True, True]


@pytest.fixture
def alone(tmp_path) -> callboard.Queue:
    """A store that no node serves: what is due waits."""
    return callboard.connect(f"sqlite:///{tmp_path}/jobs.db")


def due_for(queue: callboard.Queue, minutes: int) -> None:
    """As if the entries had been written so long ago, and no leader had been there since."""
    for row in read_schedules(queue.store):
        remove_schedule(queue.store, row.name)
        put_schedule(queue.store, row._replace(last_tick_ms=row.last_tick_ms - minutes * 60_000))


@pytest.mark.ci
@pytest.mark.parametrize("write", [Scheduler.start, lambda scheduler: scheduler.sync("shop")], ids=["start", "sync"])
@pytest.mark.parametrize(
    ("given", "pushed"),
    [
        ({"cron": "* * * * *", "priority": 1}, 0),  # due as before: the next leader fires it
        ({"cron": "0 0 1 1 *"}, 3),
        ({"cron": "* * * * *", "timezone": "Asia/Tokyo"}, 3),
    ],
    ids=["option", "line", "zone"],
)
def test_a_change_loses_no_tick_that_is_due(alone: callboard.Queue, write: Any, given: dict[str, Any], pushed: int):
    first, second = Scheduler(alone), Scheduler(alone)
    first.add(sched_report.bind("old"), "* * * * *", name="report", missed="all")
    write(first)
    due_for(alone, 3)
    (before,) = first.list()
    second.add(sched_report.bind("new"), name="report", missed="all", **given)
    write(second)
    (after,) = second.list()
    waiting = alone.store.jobs(JobState.READY, None, 10)
    assert len(waiting) == pushed
    assert all(job.id.startswith("cron:report:") and b"new" in job.body for job in waiting)
    assert (after.last_tick == before.last_tick) == (pushed == 0)
    write(second)
    assert len(alone.store.jobs(JobState.READY, None, 10)) == pushed


def test_an_edited_line_without_a_name_loses_no_tick_that_is_due_and_a_deleted_entry_fires_no_more(
    alone: callboard.Queue,
):
    first, second = Scheduler(alone), Scheduler(alone)
    first.add(sched_report.bind(), "* * * * *", missed="all")
    first.add(SchedProcess(1), "* * * * *", missed="all")
    first.sync("shop")
    due_for(alone, 2)
    second.add(sched_report.bind(), "0 0 1 1 *", missed="all")
    second.sync("shop")
    assert [job.name for job in alone.store.jobs(JobState.READY, None, 10)] == ["sched_report"] * 2


def test_remove_takes_it_from_the_store_or_from_what_waits(queue: callboard.Queue, clock: testing.FakeClock):
    scheduler = Scheduler(queue)
    name = scheduler.add(sched_report.bind(), "*/5 * * * *")
    assert scheduler.remove(name) is True
    scheduler.start()
    assert scheduler.list() == ()
    scheduler.add(sched_report.bind(), "*/5 * * * *", name="x")
    assert Scheduler(queue).remove("x") is True
    assert scheduler.remove("x") is False
    clock.advance(3_600)
    testing.assert_not_pushed(queue, sched_report)


def test_stop_leaves_the_entries_and_holds_back_what_is_added(queue: callboard.Queue, clock: testing.FakeClock):
    scheduler = Scheduler(queue)
    scheduler.start()
    scheduler.add(sched_report.bind(), "*/5 * * * *", name="stays")
    scheduler.stop()
    scheduler.add(sched_report.bind(), "*/5 * * * *", name="waits")
    assert [entry.name for entry in scheduler.list()] == ["stays"]
    clock.advance(300)
    testing.assert_pushed(queue, sched_report, count=1)
    scheduler.start()
    assert [entry.name for entry in scheduler.list()] == ["stays", "waits"]


def test_ticks_go_to_the_job_s_queue_with_its_policy(queue: callboard.Queue, clock: testing.FakeClock):
    with Scheduler(queue.named("other")) as scheduler:
        scheduler.add(sched_report.bind(), "*/5 * * * *")
        scheduler.add(SchedProcess(1), "*/5 * * * *")
        scheduler.add(SchedProcess(2), "*/5 * * * *", name="third", queue="third", delay=30)
        clock.advance(300)
    assert sorted((job.queue, job.max_attempts, job.delay_s) for job in testing.pushed(queue)) == [
        ("other", None, 0),
        ("reports", 5, 0),
        ("third", None, 30),
    ]


@pytest.mark.parametrize(
    ("given", "error", "says"),
    [
        ({"cron": "0 9 * *"}, InvalidSchedule, "needs five"),
        ({"cron": "61 9 * * *"}, InvalidSchedule, "can't be read"),
        ({"cron": "0 0 30 2 *"}, InvalidSchedule, "never fires"),
        ({"cron": "@dayly"}, InvalidSchedule, "did you mean '@daily'"),
        ({"job": "0 9 * * *", "cron": SchedProcess(1)}, InvalidArgument, "str is not a job"),
        ({"timezone": "Europe/Berlinn"}, InvalidSchedule, "did you mean 'Europe/Berlin'"),
        ({"missed": "twice"}, InvalidSchedule, "policy"),
        ({"window": 0}, InvalidArgument, "window"),
        ({"name": "no spaces"}, InvalidArgument, "name"),
        ({"priorty": 3}, UnknownOption, "did you mean 'priority'"),
        ({"id": "x"}, UnknownOption, "each tick's job gets its own"),
        ({"priority": 1_000}, InvalidArgument, "priority"),
    ],
    ids=lambda value: next(iter(value)) if isinstance(value, dict) else None,
)
def test_invalid_entry_is_refused_at_add(queue: callboard.Queue, given: dict[str, Any], error: type, says: str):
    scheduler = Scheduler(queue)
    with pytest.raises(error, match=says):
        scheduler.add(**{"job": sched_report.bind(), "cron": "0 9 * * *", **given})
    scheduler.start()
    assert scheduler.list() == ()


@pytest.mark.parametrize(
    "job",
    [SchedProcess(1, extra=object()), SchedProcess, sched_report, "sched_report"],
    ids=["unserialisable", "class", "function", "name"],
)
def test_a_job_that_can_t_be_pushed_is_refused_at_add(queue: callboard.Queue, job: Any):
    with pytest.raises(UsageError):
        Scheduler(queue).add(job, "0 9 * * *")


@pytest.mark.parametrize(
    ("config", "error"),
    [
        (SchedulerConfig(timezone="Mars/Olympus"), InvalidSchedule),
        (SchedulerConfig(log_level="loud"), UnknownOption),
    ],
)
def test_a_wrong_config_is_refused(queue: callboard.Queue, config: SchedulerConfig, error: type):
    with pytest.raises(error):
        Scheduler(queue, config)


def test_store_without_nodes_is_reported_once(tmp_path, caplog: pytest.LogCaptureFixture, queue: callboard.Queue):
    alone = callboard.connect(f"memory://{tmp_path.name}")
    scheduler = Scheduler(alone)
    with caplog.at_level(logging.DEBUG, "callboard.scheduler"):
        scheduler.start()
        scheduler.stop()
        scheduler.start()
        Scheduler(queue).start()  # has a node: the test's
    assert [record.levelname for record in caplog.records] == ["WARNING"]
    assert "no node serves" in caplog.text


@pytest.mark.parametrize(("level", "expected"), [("info", ["INFO", "INFO"]), ("warning", [])])
def test_the_log_level_is_kept(
    queue: callboard.Queue, caplog: pytest.LogCaptureFixture, level: str, expected: list[str]
):
    config = SchedulerConfig(log_level=level)
    with caplog.at_level(logging.DEBUG, "callboard.scheduler"), Scheduler(queue, config) as scheduler:
        scheduler.remove(scheduler.add(sched_report.bind(), "0 9 * * *"))
    assert [record.levelname for record in caplog.records] == expected


def test_a_store_that_is_gone_keeps_what_waits_for_the_next_start(
    queue: callboard.Queue, monkeypatch: pytest.MonkeyPatch
):
    scheduler = Scheduler(queue)
    for name in ("a", "b"):
        scheduler.add(sched_report.bind(), "0 9 * * *", name=name)

    def away(_store: object, _row: object, _check: object) -> None:
        raise callboard.StoreUnavailable("away")

    with monkeypatch.context() as patch:
        patch.setattr("callboard.queue.scheduler.save_schedule", away)
        with pytest.raises(callboard.StoreUnavailable):
            scheduler.start()
    scheduler.start()
    assert [entry.name for entry in scheduler.list()] == ["a", "b"]
