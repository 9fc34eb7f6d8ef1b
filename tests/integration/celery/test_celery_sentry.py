"""Task failures reach tracers: Sentry, and receivers of Celery's own signals."""

from __future__ import annotations

import sys
from types import SimpleNamespace

import pytest
import sentry_sdk
from sentry_sdk.transport import Transport

import callboard
from callboard import sentry, testing
from callboard.celery import Celery
from callboard.celery.current import apps
from callboard.core.definitions.hooks import hooks


@pytest.fixture
def app():
    before = apps.current
    with testing.as_default(testing.memory_queue(cron=False)):
        yield Celery("traced")
    apps.current = before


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


def drain():
    testing.drain(callboard.connect(), delayed=True)


@pytest.mark.parametrize("instrumented", [False, True])
def test_sentry_gets_one_event_for_a_permanent_failure(app, events, instrumented):
    if instrumented:
        sentry.instrument()

    @app.task(name="traced.expected", throws=(KeyError,))
    def expected():
        sentry_sdk.set_tag("customer", "of another task")
        raise KeyError

    @app.task(name="traced.broken", autoretry_for=(ZeroDivisionError,), max_retries=2)
    def broken():
        return 1 / 0

    expected.delay()
    result = broken.delay()
    drain()
    (event,) = events
    assert event["exception"]["values"][-1]["type"] == "ZeroDivisionError"
    assert (event["transaction"], event["tags"]) == (
        "traced.broken",
        {"celery_task_id": result.id, "job": "traced.broken"},
    )


@pytest.mark.usefixtures("app")
def test_one_line_reports_the_errors_of_jobs(events):
    sentry.instrument()
    sentry.instrument()

    @callboard.job(name="traced.job", max_attempts=2)
    def job():
        if callboard.current_job().attempt == 1:
            raise callboard.RetryLater(0)
        raise ValueError

    job_id = job.push()
    drain()
    (event,) = events
    assert event["contexts"]["callboard"] == {"id": job_id, "queue": "default", "attempt": 2}
    assert (event["tags"], hooks.child_stop) == ({"job": "traced.job"}, [(sentry.flush, ())])


def test_the_signals_of_celery_itself_are_sent_where_it_is_loaded(app, monkeypatch):
    calls = []
    names = ("before_task_publish", "after_task_publish", "task_prerun", "task_failure", "task_postrun")

    def signal(name):
        return SimpleNamespace(send=lambda sender, **_: calls.append((name, getattr(sender, "name", sender))) or [])

    monkeypatch.setitem(sys.modules, "celery.signals", SimpleNamespace(**{name: signal(name) for name in names}))
    app.task(name="traced.heard")(lambda: 1 / 0).delay()
    drain()
    assert calls == [(name, "traced.heard") for name in names]


def test_receivers_of_celerys_signals_get_an_einfo_of_the_class_that_they_know(app, monkeypatch):
    calls = []
    failure = SimpleNamespace(send=lambda einfo, **_: calls.append(einfo) or [])
    monkeypatch.setitem(sys.modules, "celery.signals", SimpleNamespace(task_failure=failure))
    monkeypatch.setitem(sys.modules, "billiard.einfo", SimpleNamespace(ExceptionInfo=lambda info: ("theirs", info[0])))
    app.task(name="traced.told")(lambda: 1 / 0).apply()
    assert calls == [("theirs", ZeroDivisionError)]


@pytest.mark.usefixtures("app")
@pytest.mark.parametrize(
    ("other", "reports"), [(callboard.Snooze(9), 0), (callboard.RetryLater(9), 0), (KeyError(), 1)]
)
def test_a_group_is_reported_only_if_it_holds_a_failure(events, other, reports):
    sentry.instrument()

    @callboard.job(name="traced.group")
    def job():
        raise ExceptionGroup("outer", [callboard.Snooze(9), ExceptionGroup("inner", [other])])

    job.push()
    testing.drain(callboard.connect())
    assert len(events) == reports
