"""A command on many failed jobs reports what the store did for it."""

from __future__ import annotations

import pytest

import callboard
from callboard import testing
from callboard.control.bulk_failed import FailedBulk
from callboard.core.monitoring.job_filter import JobFilter

pytestmark = pytest.mark.parametrize(
    "wanted", [JobFilter(queue="default"), JobFilter(ids=("a", "b", "c"))], ids=["all", "ids"]
)


@callboard.job(name="bulk_reports.refund", max_attempts=1)
def refund():
    raise KeyError("order")


@pytest.fixture
def clock():
    return testing.FakeClock()


@pytest.fixture
def queue(clock):
    with testing.as_default(queue := testing.memory_queue(clock=clock, cron=False)):
        for job_id in "abc":
            queue.push(refund.bind(), id=job_id)
        testing.drain(queue)
        yield queue


@pytest.mark.parametrize("action", ["retry", "forget"])
def test_a_job_that_has_failed_again_since_the_preview_is_reported_as_skipped(queue, clock, action, wanted):
    bulk = FailedBulk(queue.store, action, lambda command, _: callboard.Client().order(command))
    plan = bulk.plan(wanted)
    queue.failed.retry("a")
    clock.advance(1)
    testing.drain(queue)
    report = bulk.apply(plan)
    assert (list(report.done), list(report.skipped), queue.job("a").state) == (["b", "c"], ["a"], "failed")


@pytest.mark.parametrize("action", ["retry", "forget"])
def test_a_command_does_not_report_the_work_of_a_quicker_one(queue, action, wanted):
    def after_a_colleague(command, _):
        getattr(queue.failed, action)("b")
        return callboard.Client().order(command)

    bulk = FailedBulk(queue.store, action, after_a_colleague)
    report = bulk.apply(bulk.plan(wanted))
    assert (len(report.done), list(report.skipped.values())) == (2, ["another command was quicker"])
