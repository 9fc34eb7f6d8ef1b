"""A program for callboard 0.1.0 (commit bd7c242) that, with `every_node.py`, uses every public name: arguments by place
and by name, results with all their fields. It runs in an empty folder, by that version and by today's.

It changes only to use more of what 0.1.0 had.
"""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import callboard
from callboard import testing

STORE = "sqlite:///every.db"
AWAKE = Path("awake")


# Jobs -----------------------------------------------------------------------------------------------------------------


@callboard.job
def plain(number: int, *, times: int = 2) -> int:
    """Its doc stays."""
    return number * times


@callboard.job(
    name="named",
    version="7",
    queue="letters",
    delay=0,
    max_attempts=4,
    timeout=timedelta(minutes=1),
    retry_after=lambda attempt: 2.0**attempt,
    permanent=(LookupError, TypeError),
    priority=3,
    unique=None,
    at_most_once=None,
    expires=3600,
    result_ttl=timedelta(hours=2),
    tags=["a", "b"],
)
async def slow(text: str) -> str:
    await asyncio.sleep(0)
    return text.upper()


@callboard.job(at_most_once=True, unique=callboard.Unique("one", "started"), retry_after=None)
def once() -> None:
    pass


@callboard.job
def raises(what: str) -> None:
    attempt = callboard.current_job().attempt
    if what == "later":
        raise callboard.RetryLater(30, "busy") if attempt == 1 else callboard.RetryLater(after=None, message="m")
    if what == "snooze" and not AWAKE.exists():
        AWAKE.touch()
        raise callboard.Snooze(after=timedelta(seconds=5), message="z")
    if what == "permanent":
        raise callboard.PermanentError("no", job="j", cause=KeyError("k"))


class Base(callboard.Job, abstract=True):
    queue = "pictures"


class Resize(Base):
    path: str
    width: int = 800

    delay = None
    max_attempts = 1
    timeout = 60
    retry_after = callboard.Backoff(2, factor=2.0, cap_s=600, jitter=0.3)
    permanent = LookupError
    priority = -1
    unique = None
    at_most_once = None
    expires = None
    result_ttl = 0
    tags = ("picture",)
    job_name = "resize"
    job_version = None

    def handle(self) -> dict:
        context = self.context
        assert isinstance(context, callboard.JobContext)
        assert context is callboard.current_job()
        assert self.attempts == context.attempt == 1
        assert self.payload == {"path": self.path, "width": self.width}
        assert (context.name, context.queue, context.losses) == ("resize", "pictures", 0)
        assert context.job_id
        assert isinstance(context.token, tuple)
        assert context.timeout_s == 60 < context.deadline_boot_s
        assert context.tags == ("picture",)
        assert dict(context.headers) == {"from": "me"}
        context.progress(fraction=0.5, message="half")
        context.progress(None, "more")
        if self.width < 1:
            raise ValueError("too narrow")
        return {"width": self.width}

    def failed(self, error: Exception) -> None:
        assert isinstance(error, callboard.FailedJobError)
        assert (error.kind, "too narrow" in error.traceback) == ("ValueError", True)


def jobs() -> None:
    assert (plain(2), plain(2, times=3), plain.__doc__) == (4, 6, "Its doc stays.")
    assert isinstance(plain, callboard.FunctionJob)
    assert (plain.job_name, slow.job_name) == ("plain", "named@7")
    bound = plain.bind(1, times=5)
    assert isinstance(bound, callboard.BoundJob)
    assert bound.arguments == {"number": 1, "times": 5}
    assert Resize("a.png", width=2).payload == {"path": "a.png", "width": 2}
    assert Resize(path="a.png").attempts == 0
    assert callboard.Backoff(1.0, 2.0, 3.0, 0.5) == callboard.Backoff(base_s=1.0, factor=2.0, cap_s=3.0, jitter=0.5)
    unique = callboard.Unique("key", until="done", period=None)
    assert (unique.key, unique.until, unique.period) == ("key", "done", None)
    callboard.Unique(key="key", period=timedelta(minutes=10))


# Errors ---------------------------------------------------------------------------------------------------------------


@contextmanager
def refused(kind: type[BaseException], *also: type[BaseException]):
    found = None
    try:
        yield
    except kind as error:
        found = error
    assert found is not None, f"no {kind.__name__}"
    assert all(isinstance(found, one) for one in (callboard.QueueError, *also))
    assert str(found)


def errors() -> None:
    cause = KeyError("x")
    error = callboard.QueueError("what happened", "job-1", cause)
    assert (error.message, error.job, error.cause, error.exit_code) == ("what happened", "job-1", cause, 1)
    unknown = callboard.PushOutcomeUnknown("no answer", ("a", "b"), cause=None)
    assert (unknown.job_id, unknown.job_ids) == ("a", ("a", "b"))
    assert issubclass(callboard.PushOutcomeUnknown, callboard.StoreUnavailable)
    failed = callboard.JobFailed("m", "j", kind="ValueError", traceback="t")
    assert (failed.kind, failed.traceback) == ("ValueError", "t")
    for kind in (
        callboard.ClusterUnavailable,
        callboard.StoreUnavailable,
        callboard.StaleToken,
        callboard.NotFound,
        callboard.ResultLost,
        callboard.TimeLimitExceeded,
        callboard.AppImportFailed,
        callboard.CodecError,
        callboard.UnknownJob,
        callboard.InvalidJob,
        callboard.PayloadTooLarge,
        callboard.QueueFull,
    ):
        assert issubclass(kind, callboard.QueueError)
    queue = testing.memory_queue(max_jobs=1)
    with refused(callboard.UnknownOption, callboard.UsageError, ValueError):
        queue.push(plain.bind(1), no_such_option=1)
    with refused(callboard.InvalidArgument, ValueError):
        queue.push(plain.bind(1), priority=101)
    with refused(callboard.Unserialisable, callboard.InvalidArgument):
        queue.push(plain.bind(object()))
    with refused(callboard.PayloadTooLarge):
        queue.push(plain.bind(b"x" * (1 << 20)))
    with refused(callboard.InvalidSchedule):
        callboard.Scheduler(queue).add(plain.bind(1), "61 * * * *")
    with refused(callboard.QueueFull):
        queue.push_many(plain.bind(number) for number in range(2))


# Tests of one's own ---------------------------------------------------------------------------------------------------


def tests() -> None:
    clock = testing.FakeClock(start=datetime(2026, 1, 1, tzinfo=UTC))
    queue = testing.memory_queue(clock=clock, name="tests", max_jobs=100)
    queue.push(plain.bind(3))
    queue.push(Resize("a.png", 0), headers={"from": "me"})
    queue.push(raises.bind("later"))
    queue.push(raises.bind("snooze"))
    report = testing.drain(queue, max_jobs=None, delayed=False)
    assert isinstance(report, testing.Report)
    run = report.completed[0]
    assert isinstance(run, testing.Run)
    assert (run.name, run.queue, run.arguments, run.attempt, run.step, run.outcome) == (
        "plain",
        "tests",
        {"number": 3},
        1,
        "handle",
        "completed",
    )
    assert (run.delay_s, run.error, run.exception, run.progress) == (0.0, None, None, ())
    assert [
        len(runs)
        for runs in (report.runs, report.failed, report.failed_hooks, report.retried, report.snoozed, report.errors)
    ] == [5, 1, 1, 1, 1, 2]
    assert report.failed[0].progress == ({"fraction": 0.5, "message": "half"}, {"fraction": None, "message": "more"})
    clock.advance(timedelta(seconds=5))
    clock.advance(by=1)
    testing.drain(queue).assert_no_failures()
    assert clock.now() == datetime(2026, 1, 1, 0, 0, 6, tzinfo=UTC)
    assert clock.wall_s() - clock.now().timestamp() == 0 < clock.boot_s()
    (pushed,) = testing.assert_pushed(queue, plain, count=1, number=3)
    assert isinstance(pushed, testing.PushedJob)
    assert (
        pushed.name,
        pushed.queue,
        pushed.arguments,
        pushed.headers,
        pushed.delay_s,
        pushed.priority,
        pushed.unique,
        pushed.max_attempts,
        pushed.timeout_s,
        pushed.tags,
        pushed.at_most_once,
        pushed.expires_s,
    ) == ("plain", "tests", {"number": 3}, {}, 0.0, 0, None, None, None, (), False, None)
    testing.assert_not_pushed(queue, "plain", number=4)
    assert len(testing.pushed(queue)) == 4
    assert len(testing.pushed(queue, Resize, path="a.png")) == 1
    with testing.as_default(queue) as default:
        assert default is queue is callboard.driver()
    with testing.inline(allow_failures=True) as inline:
        assert isinstance(inline, testing.InlineQueue)
        assert inline.result(plain.push(4)) == 8
        assert inline.named("other").report is inline.report
    assert testing.simulate(seed=1, nodes=3, steps=50)


# Queues ---------------------------------------------------------------------------------------------------------------


def queues() -> None:
    queue = callboard.connect(url=STORE)
    assert callboard.configure(url=STORE) is queue is callboard.driver() is callboard.driver("default")
    assert callboard.connect("memory://names", queue="q", max_jobs=5).name == "q"
    assert callboard.driver("memory", queue="m").name == "m"
    assert (queue.name, queue.url.endswith("every.db")) == ("default", True)
    job_id = queue.push(
        plain.bind(1),
        queue="options",
        delay=0,
        max_attempts=2,
        timeout=30,
        retry_after=5,
        priority=7,
        unique="u",
        headers={"h": "1"},
        tags=["t"],
        at_most_once=False,
        expires=timedelta(days=1),
        result_ttl=60,
        id="first",
        connection=None,
    )
    assert job_id == "first" == queue.push(plain.bind(1), unique=callboard.Unique("u"))
    later = [queue.later(3600, plain.bind(2)), queue.later(delay=timedelta(hours=1), job=Resize("b.png"))]
    many = queue.push_many([plain.bind(3), Resize("c.png")], ids=["third", "fourth"], queue="many", connection=None)
    assert many == ["third", "fourth"]
    with closing(sqlite3.connect("every.db")) as connection:
        connection.execute("BEGIN")
        within = queue.push(plain.bind(5), connection=connection, queue="many")
        connection.rollback()
    assert queue.store.job(within) is None
    calls = [plain.push(6), plain.later(3600, 7), *asyncio.run(awaited(queue))]
    assert len({*later, *many, *calls}) == 11
    stats = queue.stats()
    assert (stats.total_jobs, stats.pending_jobs, stats.processing_jobs, stats.failed_jobs, stats.completed_jobs) == (
        12,
        12,
        0,
        0,
        0,
    )
    assert isinstance(stats, callboard.QueueStats)
    thresholds = callboard.Thresholds(failed_warning=1, failed_critical=2, pending=3, processing=4)
    health = queue.named("many").health(thresholds)
    assert isinstance(health, callboard.QueueHealth)
    assert (health.status, health.stats.pending_jobs) == ("healthy", 2)
    with refused(callboard.ResultTimeout, TimeoutError):
        queue.result("first", timeout=0)
    with refused(callboard.NotFound):
        queue.result("nobody")
    schedules(queue)
    checks(queue)


async def awaited(queue: callboard.Queue) -> list[str]:
    with refused(callboard.ResultTimeout):
        await queue.aresult("first", timeout=0)
    return [
        await queue.apush(plain.bind(8)),
        await queue.alater(3600, plain.bind(9)),
        *await queue.apush_many(jobs=[plain.bind(10)], ids=None),
        await plain.apush(11),
        await plain.alater(3600, 12),
    ]


def schedules(queue: callboard.Queue) -> None:
    config = callboard.SchedulerConfig(timezone="Europe/Berlin", log_level="error")
    scheduler = callboard.Scheduler(queue, config=config)
    name = scheduler.add(
        plain.bind(1),
        "0 9 * * 1",
        "weekly",
        timezone="UTC",
        missed="once",
        window=timedelta(hours=1),
        queue="cron",
        priority=1,
    )
    assert name == "weekly"
    assert scheduler.add(plain.bind(2), cron="@daily") == "plain@daily"
    with scheduler:
        daily, weekly = scheduler.list()
    assert (weekly.name, weekly.cron, weekly.timezone, weekly.missed, weekly.window_s) == (
        "weekly",
        "0 9 * * 1",
        "UTC",
        "once",
        3600.0,
    )
    assert (weekly.job, weekly.queue, weekly.arguments) == ("plain", "cron", {"number": 1})
    assert daily.last_tick < daily.next_tick
    assert scheduler.remove("weekly")
    assert not scheduler.remove(name="weekly")
    scheduler.start()
    scheduler.stop()


def checks(queue: callboard.Queue) -> None:
    told = []
    with callboard.HealthChecker(
        {"all": queue},
        on_alert=lambda *alert: told.append(alert),
        interval=300,
        thresholds=callboard.Thresholds(pending=5),
    ) as checker:
        found = checker.check_now()
    ((name, alert),) = found
    assert (name, alert.kind, alert.count, alert.threshold, alert.status) == ("all", "backlog", 12, 5, "warning")
    assert told


if __name__ == "__main__":
    for part in (jobs, errors, tests, queues):
        part()
