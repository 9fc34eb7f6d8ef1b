"""A Celery task of each kind, for the comparison of two versions."""

from __future__ import annotations

import subprocess

import behaviour_ledger as ledger
from behaviour_ledger import recording_stop, running, wait
from celery import Celery

app = Celery("behaviour_tasks")
LATE = {"acks_late": True, "reject_on_worker_lost": True}


def plain(row):
    with running(row) as gate, recording_stop(row):
        return wait(row, gate)


def program(row):
    with running(row) as gate:
        return subprocess.run(ledger.program(row, gate), check=True).returncode


def raises(row):
    with running(row) as gate:
        wait(row, gate)
        raise ValueError("declined")


def waiting(row):
    with running(row):
        return "done"


TASKS = {
    "plain": app.task(plain, name="plain"),
    "program": app.task(program, name="program"),
    "acks_late": app.task(plain, name="acks_late", **LATE),
    "acks_late_program": app.task(program, name="acks_late_program", **LATE),
    "acks_late_raises": app.task(raises, name="acks_late_raises", **LATE),
    "waiting": app.task(waiting, name="waiting"),
    "crash": app.task(ledger.crash, name="crash"),
}


def push(executor, kind, timeout_s):
    """Send a row's task, and return its id in a list."""
    return [TASKS[kind].apply_async([f"{executor} {kind}"], queue=executor, soft_time_limit=timeout_s).id]


def cancel(task_id):
    app.control.revoke(task_id, terminate=True)


def outcome(task_id):
    """Return how a task has ended, or None."""
    task = app.AsyncResult(task_id)
    if not task.ready():
        return None
    return f"{task.state} {task.result if task.successful() else type(task.result).__name__}"
