"""An app of the package celery. It knows nothing of callboard."""

import asyncio
import json
import os
import signal
import time
from pathlib import Path

from celery import Celery, signals
from celery.exceptions import Reject, SoftTimeLimitExceeded
from celery.utils.log import get_task_logger
from kombu import Exchange, Queue

app = Celery("shop")
app.conf.update(
    worker_concurrency=2,
    task_queues=[Queue("celery"), Queue("High Priority"), Queue("feeds", Exchange("news", "topic"), "feed.#")],
)
app.conf.update(json.loads(os.environ.get("SHOP_CONF", "{}")))


def record(text):
    with Path("ledger").open("a") as file:
        file.write(f"{text}\n")


def hold(name):
    record(name)
    while not Path(name).exists():
        time.sleep(0.01)
    return name


early = app.task(name="early", autoretry_for=(Exception,), default_retry_delay=0)(hold)
late = app.task(name="late", acks_late=True)(hold)
limited = app.task(name="limited", time_limit=1, autoretry_for=(Exception,), default_retry_delay=0)(hold)


@app.task(name="note")
def note(value):
    record(value)
    return value


@app.task(name="add")
def add(x, y):
    return x + y


@app.task(name="now")
def now():
    return time.time()


@app.task(name="slowly", rate_limit="2/s")
def slowly():
    return time.time()


@app.task(name="request", bind=True)
def request(self, name):
    return getattr(self.request, name)


@app.task(name="sign_in", bind=True, autoretry_for=(OSError,))
def sign_in(_self, user, password, token=None):
    get_task_logger(__name__).warning("%s signs in", user)
    return password == token


@app.task(name="flaky", bind=True)
def flaky(self, retries, countdown=0):
    if self.request.retries < retries:
        raise self.retry(countdown=countdown)
    return self.request.retries


@app.task(name="read")
def read(name):
    return Path(name).read_text()


@app.task(name="fails_later")
def fails_later():
    hold("fails_later")
    raise KeyError("k")


@app.task(name="large")
def large(size):
    return "x" * size


class Timeout(Exception):
    pass


@app.task(name="own_timeout")
def own_timeout():
    raise Timeout("of the app")


@app.task(name="expected", throws=(KeyError,))
def expected():
    raise KeyError("k")


@app.task(name="soft", soft_time_limit=1)
def soft():
    try:
        hold("soft")
    except SoftTimeLimitExceeded:
        return "cleaned up"


@app.task(name="partial", time_limit=1)
def partial():
    try:
        hold("partial")
    except Exception:  # noqa: BLE001 - on threads, the hard limit is an ordinary exception
        return "so far"


@app.task(name="deaf", time_limit=1)
def deaf():
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    hold("deaf")


@app.task(name="cancelled")
def cancelled():
    raise asyncio.CancelledError


@app.task(name="crash")
def crash():
    os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="rejects", bind=True, acks_late=True)
def rejects(self):
    if not self.request.delivery_info["redelivered"]:
        raise Reject(requeue=True)
    return "redelivered"


@app.task(name="sends", acks_late=True)
def sends(name):
    note.apply_async(["sent"], task_id="sent-by-a-task")
    hold(name)


@signals.task_revoked.connect
def on_revoked(request, terminated, expired, **_):
    record(f"revoked {request.id} {terminated} {expired}")


@signals.task_failure.connect
def on_failure(task_id, exception, **_):
    record(f"failure {task_id} {type(exception).__name__}")


@signals.worker_ready.connect
def on_ready(sender, **_):
    record(f"ready {sender.hostname} {sorted(queue.name for queue in sender.task_consumer.queues)}")
