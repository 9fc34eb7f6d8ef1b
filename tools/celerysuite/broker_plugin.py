"""A plugin of pytest: puts the node in place of Celery's test worker, and accounts for each test."""

from __future__ import annotations

import json
import threading
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import kombu
import pytest
from celery import signals
from celery.contrib.testing import worker
from celery.worker import state
from celery.worker.request import Request
from t.integration.tasks import get_redis_connection

if TYPE_CHECKING:
    from collections.abc import Generator

_LINES: Final = Path(__file__).with_name("broker-exceptions.txt").read_text("utf-8").splitlines()
_EXCEPTIONS: Final = dict(line.split(maxsplit=1) for line in _LINES if line and not line.startswith("#"))
_passed: Final[dict[str, bool]] = {}


def _relay(app: Any) -> None:
    """Repeat here what the node reports: Celery's test worker is a thread, and some tests observe it directly."""
    redis = get_redis_connection()
    while True:
        if (popped := redis.blpop("relay", 1)) is None:
            continue
        task_id, parts = json.loads(popped[1])
        if parts is None:
            state.successful_requests.add(task_id)
            continue
        body, headers, properties = parts
        message = kombu.Message(
            body, None, "application/json", "utf-8", properties["delivery_info"], properties, headers
        )
        if headers["task"] in app.tasks:
            signals.task_received.send(sender=None, request=Request(message, app=app))
        redis.rpush(f"relayed {task_id}", "")


@contextmanager
def _node(app: Any, **_: Any) -> Generator[SimpleNamespace]:
    threading.Thread(target=_relay, args=(app,), daemon=True).start()
    app.send_task("celery.ping").get(timeout=60)
    yield SimpleNamespace(app=app, hostname=next(iter(app.control.ping()[0])))


worker.start_worker = _node


def _reason(node_id: str) -> str | None:
    name = node_id.partition("::")[2]
    return _EXCEPTIONS.get(name) or _EXCEPTIONS.get(name.partition("[")[0])


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Skip what is listed."""
    for item in items:
        if reason := _reason(item.nodeid):
            item.add_marker(pytest.mark.skip(reason=reason))


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    """Count a test as passed only if all its phases and subtests have."""
    _passed[report.nodeid] = _passed.get(report.nodeid, True) and report.passed


def pytest_sessionfinish(session: pytest.Session) -> None:
    """Fail also for a skip or an expected failure that is not listed."""
    if not all(has_passed or _reason(name) for name, has_passed in _passed.items()):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_unconfigure(config: pytest.Config) -> None:
    """List each test that has not passed."""
    write = config.get_terminal_writer().line
    for name in (name for name, has_passed in _passed.items() if not has_passed):
        write(f"{name.partition('::')[2]}: {_reason(name) or 'NOT LISTED'}")
    write(f"{sum(_passed.values())} of {len(_passed)} pass")
