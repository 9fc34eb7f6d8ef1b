"""Celery's API on callboard: change `from celery import ...` to `from callboard.celery import ...`.

See docs/reference/celery.md for what works, differs or is refused. `callboard celery check` reports that for a
project.
"""

from __future__ import annotations

from callboard.celery import worker as worker  # registers the hooks by which a node loads the apps
from callboard.celery.app.base import Celery, shared_task
from callboard.celery.app.task import Task
from callboard.celery.canvas import (
    Signature,
    chain,
    chord,
    chunks,
    group,
    maybe_signature,
    signature,
    subtask,
    uuid,
    xmap,
    xstarmap,
)
from callboard.celery.current import current_app, current_task
from callboard.celery.missing import explain_what_is_missing

__all__ = [
    "Celery",
    "Signature",
    "Task",
    "chain",
    "chord",
    "chunks",
    "current_app",
    "current_task",
    "group",
    "maybe_signature",
    "shared_task",
    "signature",
    "subtask",
    "uuid",
    "xmap",
    "xstarmap",
]

explain_what_is_missing()
