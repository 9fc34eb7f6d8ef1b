"""`app.log`, and the formatter that knows the running task."""

from __future__ import annotations

import logging
import warnings
from typing import Any

from callboard.celery.current import running_task
from callboard.celery.exceptions import NotKept


class TaskFormatter(logging.Formatter):
    """A formatter that provides `%(task_name)s` and `%(task_id)s`. Both are `???` outside of a task."""

    def __init__(self, fmt: str | None = None, use_color: bool = True, **more: Any) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        """As `logging.Formatter`; there are no colours."""
        del use_color
        super().__init__(fmt, **more)

    def format(self, record: logging.LogRecord) -> str:
        """Format a record with the running task's name and id."""
        task = running_task()
        vars(record).setdefault("task_name", "???" if task is None else task.name)
        vars(record).setdefault("task_id", "???" if task is None else task.request.id)
        return super().format(record)


class Logging:
    """`app.log`. Nodes set up logging themselves: task output and logs go to their events."""

    already_setup = True

    def get_default_logger(self, name: str = "celery", **_: Any) -> logging.Logger:
        """Return the logger with this name."""
        return logging.getLogger(name)

    def setup(self, *_: Any, **__: Any) -> None:
        """Warn that the call has no effect."""
        warnings.warn(
            "app.log sets nothing up: what tasks print and log is in the node's events (--log-level, "
            "--log-file); for handlers of your own, connect to setup_logging",
            NotKept,
            stacklevel=2,
        )

    setup_logging_subsystem = setup_task_loggers = redirect_stdouts = redirect_stdouts_to_logger = setup
