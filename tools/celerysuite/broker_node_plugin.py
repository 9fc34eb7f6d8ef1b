"""A plugin of pytest: puts the node in place of Celery's test worker."""

from __future__ import annotations

import json
import threading
from contextlib import contextmanager
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import kombu
from celery import signals
from celery.contrib.testing import worker
from celery.worker import state
from celery.worker.request import Request
from t.integration.tasks import get_redis_connection

if TYPE_CHECKING:
    from collections.abc import Generator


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
