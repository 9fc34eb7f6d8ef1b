"""A running task's time limits: the soft one raises an exception in it, and the hard one fails it.

The hard limit is the job's timeout, at which the node kills it. It is raised here only if the push did not know it.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from callboard.backends.executors.runs.time_limit import raising
from callboard.backends.system import NS, boot_ns
from callboard.celery.exceptions import SoftTimeLimitExceeded
from callboard.core import errors
from callboard.core.execution.stopping import Stopped, unwrapped

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.core.context import JobContext


class TimeLimitExceeded(errors.TimeLimitExceeded):
    """The error of a task that exceeded its `time_limit`. Its argument is the limit. Its path is stored."""

    def __init__(self, limit_s: float) -> None:
        super().__init__()
        self.args = (limit_s,)

    def __str__(self) -> str:
        return f"the task ran longer than its time_limit of {self.args[0]} s"


@contextmanager
def limited(context: JobContext, hard_s: float | None, soft_s: float | None) -> Generator[None]:
    """Apply the limits to a task's code. Past the hard limit, TimeLimitExceeded replaces any outcome."""
    due: list[tuple[float, type[BaseException]]] = []
    if soft_s and not (hard_s and hard_s < soft_s):
        # If both limits are equal, the task must still get the soft one first.
        due.append((min(soft_s, 0.95 * hard_s) if hard_s else soft_s, SoftTimeLimitExceeded))
    deadline_s = context.deadline_boot_s
    if hard_s and hard_s < context.timeout_s:
        due.append((hard_s, errors.TimeLimitExceeded))
        deadline_s = boot_ns() / NS + hard_s
    try:
        try:
            with raising(due):
                yield
        except Stopped as stopped:  # from a durable step: the task's handlers get the ordinary error
            raise unwrapped(stopped) from None
    except Exception as error:
        if hard_s and boot_ns() / NS >= deadline_s:
            raise TimeLimitExceeded(hard_s) from error
        raise
    if hard_s and boot_ns() / NS >= deadline_s:
        raise TimeLimitExceeded(hard_s)
