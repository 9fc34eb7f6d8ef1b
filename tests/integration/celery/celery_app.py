"""A module as it is written for Celery, but for its imports: a node's app in tests."""
# ruff: noqa: ARG001, ARG002 - handlers, receivers and routers take what Celery gives them

from __future__ import annotations

import os
import time
from pathlib import Path

from callboard.celery import Celery, Task, shared_task, signals
from callboard.celery.exceptions import Ignore, SoftTimeLimitExceeded
from callboard.celery.utils.log import get_task_logger

app = Celery("celery_app", broker="redis://nowhere", backend="rpc://")
app.conf.update(
    task_routes={"celery_app.routed": {"queue": "reports"}},
    timezone="Europe/Berlin",
    beat_schedule={"each 10 s": {"task": "celery_app.add", "schedule": 10, "args": (16, 16)}},
)
logger = get_task_logger(__name__)


def record(*words: object) -> None:
    """A line in a file that the test reads."""
    if Path("setup.cfg").exists():  # a later test's Worker loads this module too, and runs its signals in the work tree
        return
    with Path("calls.txt").open("a") as file:
        file.write(" ".join(map(str, words)) + "\n")


class Telling(Task):
    def on_failure(self, exc, task_id, args, kwargs, einfo):
        record("on_failure", type(exc).__name__, exc, args)

    def on_success(self, retval, task_id, args, kwargs):
        record("on_success", retval, args)


@app.task
def add(x, y):
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


@app.task(base=Telling, bind=True, max_retries=2)
def flaky(self, until):
    if self.request.retries < until:
        raise self.retry(exc=KeyError("not yet"), countdown=0)
    return self.request.retries


@app.task(bind=True, max_retries=1)
def changing(self, at, step=0):
    if self.request.retries < 3:
        raise self.retry(args=(at + 1,), kwargs={"step": step + 5}, countdown=0, max_retries=3)
    return at, step


@shared_task(autoretry_for=(OSError,), retry_backoff=2, retry_jitter=False, max_retries=3)
def backing_off():
    raise FileNotFoundError("no such file")


@app.task(base=Telling, max_retries=0)
def dies():
    os._exit(3)


@app.task(bind=True)
def says(self):
    self.update_state(state="PROGRESS", meta={"current": 1, "total": 4})
    Path("started").touch()
    while not Path("go").exists():
        time.sleep(0.01)
    return {"headers": self.request.headers, "trace": self.request.trace, "parent": self.request.parent_id}


@app.task(bind=True)
def says_so_itself(self):
    self.update_state(state="CUSTOM", meta={"why": "so"})
    raise Ignore


@app.task(soft_time_limit=1)
def slow():
    try:
        time.sleep(60)
    except SoftTimeLimitExceeded:
        return "cleaned up"


@app.task
def routed():
    logger.warning("routed")
    return "reports"


@app.task
def errback(request, exc, traceback):
    record("errback", request.task, type(exc).__name__)


@app.task(bind=True)
def waits(self):
    return add.delay(1, 2).get(timeout=5)


@signals.worker_process_init.connect
def begin(**_):
    record("worker_process_init")
