"""Sentry gets each attempt that fails, also by what is not an Exception, and no attempt that only pauses."""

from __future__ import annotations

import pytest
import sentry_sdk
from clikit import Place
from sentry_sdk.transport import Transport

import callboard
from callboard import sentry, testing
from callboard.core.definitions.hooks import hooks

APP = """
import asyncio, sys
import callboard, sentry_sdk
from callboard import sentry

sentry.instrument()
callboard.prefix_jobs(__name__, "failing")  # other tests define jobs of these names in the pushing process

class ToFile(sentry_sdk.transport.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            with open("reports", "a") as file:
                print(event["tags"]["job"], event["exception"]["values"][-1]["type"], file=file)

@callboard.on_child_start
def start():
    sentry_sdk.init(transport=ToFile(), default_integrations=False)

@callboard.job
def exits():
    sys.exit("no input")

@callboard.job
async def exits_async():
    sys.exit(3)

@callboard.job
async def awaits_cancelled():
    task = asyncio.create_task(asyncio.Event().wait())
    task.cancel()
    await task

@callboard.job(timeout=0.5)
async def hangs():
    await asyncio.Event().wait()

@callboard.job
async def sleeps():
    job = callboard.current_job()
    await asyncio.gather(job.asleep("short", 0.1), job.asleep("long", 1))
"""
REPORTS = {
    "exits": "SystemExit",
    "exits_async": "SystemExit",
    "awaits_cancelled": "CancelledError",
    "hangs": "TimeLimitExceeded",
}


@pytest.mark.slow
@pytest.mark.parametrize("executor", ["process", "thread", "asyncio"])
def test_each_failed_attempt_is_reported_once(executor, tmp_path):
    (tmp_path / "failing.py").write_text(APP)
    url = f"sqlite:///{tmp_path}/reported.db"
    with Place(tmp_path).node("--executor", executor, "--store", url, app="failing"), callboard.Client(url) as client:
        for name in (*REPORTS, "sleeps"):
            job_id = client.push_named(f"failing.{name}", {}, max_attempts=1)
            (outcome,) = client.queue.results([job_id], 60, return_exceptions=True)
            assert isinstance(outcome, callboard.JobFailed) == (name in REPORTS)
        client.queue.close()
    assert (tmp_path / "reports").read_text().splitlines() == [
        f"failing.{name} {kind}" for name, kind in REPORTS.items()
    ]


@pytest.fixture
def queue():
    with testing.as_default(testing.memory_queue(cron=False)) as queue:
        yield queue


@pytest.fixture
def events(monkeypatch):
    """Collect Sentry's events in a list instead of sending them."""
    reported = []

    class InMemory(Transport):
        def capture_envelope(self, envelope):
            reported.extend(filter(None, [envelope.get_event()]))

    monkeypatch.setattr(hooks, "around", [])
    monkeypatch.setattr(hooks, "child_stop", [])
    client = sentry_sdk.Client("http://key@127.0.0.1:9/1", transport=InMemory, default_integrations=False)
    with sentry_sdk.isolation_scope() as scope:
        scope.set_client(client)
        yield reported
    client.close()


def test_one_line_reports_the_errors_of_jobs(events, queue):
    sentry.instrument()
    sentry.instrument()

    @callboard.job(name="traced.job", max_attempts=2)
    def job():
        if callboard.current_job().attempt == 1:
            raise callboard.RetryLater(0)
        raise ValueError

    job_id = job.push()
    testing.drain(queue, delayed=True)
    (event,) = events
    assert event["contexts"]["callboard"] == {"id": job_id, "queue": "default", "attempt": 2}
    assert (event["tags"], hooks.child_stop) == ({"job": "traced.job"}, [(sentry.flush, ())])


@pytest.mark.parametrize(
    ("other", "reports"), [(callboard.Snooze(9), 0), (callboard.RetryLater(9), 0), (KeyError(), 1)]
)
def test_a_group_is_reported_only_if_it_holds_a_failure(events, queue, other, reports):
    sentry.instrument()

    @callboard.job(name="traced.group")
    def job():
        raise ExceptionGroup("outer", [callboard.Snooze(9), ExceptionGroup("inner", [other])])

    job.push()
    testing.drain(queue)
    assert len(events) == reports
