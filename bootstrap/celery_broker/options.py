"""The settings that a node passes to its worker processes and its beat."""

from __future__ import annotations

import json
import os
from typing import TYPE_CHECKING, NamedTuple

from callboard.config.environment_keys import CELERY_NODE

if TYPE_CHECKING:
    from collections.abc import Sequence


class NodeOptions(NamedTuple):
    """The settings of `callboard node --celery`.

    Attributes:
        app: The Celery app, as for `celery -A`.
        modules: Those of `--app`.
        passes_output: The node passes the app's output through, so Celery's redirection of it applies.
        takes_signals: Each task has a process to itself, to which the node can send SIGUSR1.
    """

    app: str
    modules: Sequence[str]
    node: str
    started_ms: int
    queues: Sequence[str]
    slots: int
    reruns_all: bool
    high_first: bool
    log_level: str
    beat: bool
    scheduler: str | None
    passes_output: bool = False
    takes_signals: bool = False

    def export(self) -> None:
        """Put the settings into the environment, which subprocesses inherit."""
        os.environ[CELERY_NODE] = json.dumps(self)

    @classmethod
    def inherited(cls) -> NodeOptions:
        """Return the settings of the node that started this process."""
        return cls(*json.loads(os.environ[CELERY_NODE]))


def hostname_of(node: str) -> str:
    """Return a node's name as a Celery worker."""
    return node if "@" in node else f"celery@{node}"
