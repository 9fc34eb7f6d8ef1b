"""Sentry gets each attempt that fails, also by what is not an Exception, and no attempt that only pauses."""

from __future__ import annotations

import pytest
from clikit import Place

import callboard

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
