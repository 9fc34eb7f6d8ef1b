"""The jobs of `day_app` as Celery tasks. A retry stands in for a sleep."""

import os

import celery
from day_jobs import sleep

app = celery.Celery(broker="callboard://")
app.conf.task_acks_late = os.environ["DAY_EXECUTOR"] == "celery-late"


def _run(task, number, durations_s, gap_s):
    sleep(number, task.request.retries, durations_s)
    if task.request.retries + 1 < len(durations_s):
        raise task.retry(countdown=gap_s)


work = app.task(_run, name="work", bind=True, shared=False)
other = app.task(_run, name="other", bind=True, shared=False)
