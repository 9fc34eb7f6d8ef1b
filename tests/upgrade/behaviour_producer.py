"""Calls functions of the module that `APP` names, on whichever callboard Python finds. A call is a line of JSON."""

from __future__ import annotations

import json
import os
import sys
from importlib import import_module

import callboard
from callboard.core.durable.refusals import refused_among

app = import_module(os.environ["APP"])
client = callboard.Client()
client.status()  # this version makes the tables


def started(job_ids):
    """Return whether the store knows that these jobs run. Until then, their loss may not count."""
    return all(callboard.connect().job(job_id).started_at for job_id in job_ids)


def returned(job_ids):
    """Return those of the jobs that a node has fetched, and given back."""
    return [job_id for job_id in job_ids if callboard.connect().store.job(job_id).history]


CALLS = {
    "source": lambda: callboard.__file__,
    "push": app.push,
    "cancel": app.cancel,
    "outcomes": lambda job_ids: [app.outcome(job_id) for job_id in job_ids],
    "refused": lambda job_ids: bool(refused_among(callboard.connect().store, job_ids)),
    "started": started,
    "returned": returned,
    "pause": client.pause,
    "resume": client.resume,
}

for line in sys.stdin:
    call, *args = json.loads(line)
    sys.stdout.write(json.dumps(CALLS[call](*args), default=repr) + "\n")
    sys.stdout.flush()
