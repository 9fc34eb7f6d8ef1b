"""Large results in Celery's layer."""

from __future__ import annotations

from callboard import testing
from callboard.celery import Celery
from callboard.celery.current import apps


def test_large_result_is_read_and_passed_on(monkeypatch):
    monkeypatch.setattr(apps, "current", apps.current)
    app = Celery("large")
    much, length = app.task(name="large.much")(lambda: "x" * 70_000), app.task(name="large.length")(len)
    with testing.as_default(testing.memory_queue()) as queue:
        single, chained = much.delay(), (much.s() | length.s()).delay()
        testing.drain(queue)
        assert (single.state, single.result, single.get(1), chained.get(1)) == (
            "SUCCESS",
            "x" * 70_000,
            "x" * 70_000,
            70_000,
        )
