"""The node's app for `tools/celery-broker-suite`, with the settings of Celery's test worker."""

import json
from typing import Any

from celery import Celery, signals
from t.integration.tasks import ClassBasedAutoRetryTask, get_redis_connection

app = Celery("celery.tests", broker="callboard://", backend="callboard://", include=["celery.contrib.testing.tasks"])
app.conf.update(result_extended=True, timezone="UTC", worker_concurrency=4)
app.register_task(ClassBasedAutoRetryTask)
_redis = get_redis_connection()


@signals.task_received.connect
def relay_request(request: Any, **_: Any) -> None:
    """Pass the signal to the tests' process, and wait for its receivers."""
    message = request.message
    _redis.rpush("relay", json.dumps([request.id, [message.body.decode(), message.headers, message.properties]]))
    _redis.blpop(f"relayed {request.id}", 10)


@signals.task_success.connect
def relay_success(sender: Any, **_: Any) -> None:
    """Pass the task's id to the tests' process."""
    _redis.rpush("relay", json.dumps([sender.request.id, None]))
