"""The data that a Celery task keeps beside its job, on each store."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

import pytest
from durable_rig import Days

from callboard import testing
from callboard.celery import Celery
from callboard.celery.current import apps
from callboard.celery.exceptions import Ignore, Reject

if TYPE_CHECKING:
    from storekit import Rig

app = Celery("stores", set_as_current=False, task_default_queue="q")


@app.task(bind=True, name="stores.rejects_and_fails")
def rejects_and_fails(self, other):
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not here", requeue=True)
    self.update_state(other, "SEEN")
    raise KeyError("k", self.request.retries)


@app.task(bind=True, name="stores.says", rate_limit="1/m")
def says(self):
    self.update_state(state="HALF", meta="x" * 1_000)
    raise Ignore


@app.task(bind=True, name="stores.retries")
def retries(self):
    raise self.retry(countdown=60)


@pytest.fixture
def days(rig: Rig, monkeypatch):
    monkeypatch.setattr(apps, "current", app)
    days = Days(rig)
    with testing.as_default(days.queue):
        yield days


def test_exceptions_states_rates_and_expiry(days: Days):
    failing, first, second = rejects_and_fails.delay("other"), says.delay(), says.delay()
    late = rejects_and_fails.apply_async(("other",), expires=datetime(2020, 1, 1, tzinfo=UTC))
    days.work()
    assert (failing.state, first.state, first.info, second.state) == ("PENDING", "HALF", "x" * 1_000, "PENDING")
    days.work(62)
    assert (repr(failing.result), app.AsyncResult("other").state) == ("KeyError('k', 0)", "SEEN")
    assert (second.state, late.state, days.queue.job(late.id).attempts) == ("HALF", "REVOKED", 0)


def test_a_task_that_expires_before_its_retry_is_revoked_and_is_no_failed_job(days: Days):
    result = retries.apply_async(expires=30)
    days.work()
    days.work(31)
    assert (result.state, days.queue.job(result.id).state) == ("REVOKED", "cancelled")
