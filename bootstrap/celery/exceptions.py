"""Exceptions under Celery's names."""

from __future__ import annotations

import builtins
from typing import TYPE_CHECKING, Any

from callboard.core.errors import PermanentError, StoreUnavailable, Unserialisable, UsageError
from callboard.core.errors import TimeLimitExceeded as _TimeLimit

if TYPE_CHECKING:
    from datetime import datetime

__all__ = [
    "AlreadyRegistered",
    "BackendError",
    "BackendGetMetaError",
    "BackendStoreError",
    "CeleryError",
    "CeleryWarning",
    "ChordError",
    "EncodeError",
    "Ignore",
    "ImproperlyConfigured",
    "IncompleteStream",
    "InvalidTaskError",
    "MaxRetriesExceededError",
    "NotKept",
    "NotRegistered",
    "OperationalError",
    "QueueNotFound",
    "Reject",
    "Retry",
    "SecurityError",
    "SoftTimeLimitExceeded",
    "TaskError",
    "TaskPredicate",
    "TaskRevokedError",
    "Terminated",
    "TimeLimitExceeded",
    "TimeoutError",
    "Unsupported",
    "WorkerLostError",
    "WorkerShutdown",
    "WorkerTerminate",
]

OperationalError = StoreUnavailable
"""Raised when the store, which replaces the broker, can't be reached."""
TimeLimitExceeded = _TimeLimit
"""Raised in a task whose `time_limit` has passed; it has failed, and two seconds later its process is killed."""


class SoftTimeLimitExceeded(_TimeLimit):
    """Raised in a task whose `soft_time_limit` has passed: it may clean up until its `time_limit`."""

    def __init__(self, *args: Any) -> None:
        super().__init__()
        self.args = args

    def __str__(self) -> str:
        return super().__str__() or "the task ran longer than its soft_time_limit"


class EncodeError(Unserialisable):
    """Raised when an argument or a result can't be serialised."""


class CeleryError(Exception):
    """The base class of Celery's errors."""


class CeleryWarning(UserWarning):
    """The base class of Celery's warnings."""


class NotKept(CeleryWarning):
    """A warning that a Celery feature is ignored. Nothing that the tasks need is lost."""


class Unsupported(UsageError, CeleryError):
    """Raised for a Celery feature that callboard does not support. The message names it and the remedy."""


class ImproperlyConfigured(CeleryError):
    """Raised when the app's settings can't be read."""


class SecurityError(CeleryError):
    """Never raised. Defined for code that catches it."""


class TaskPredicate(CeleryError):
    """The base class of exceptions by which a task controls its own outcome."""


class Retry(TaskPredicate):
    """Raised by `task.retry` to have the task retried.

    Attributes:
        exc: The exception that caused the retry, if any.
        when: Seconds from now, or a datetime.
        sig: For an eager task, the signature that runs next.
    """

    def __init__(
        self,
        message: str | None = None,
        exc: BaseException | str | None = None,
        when: float | datetime | None = None,
        *,
        is_eager: bool = False,
        sig: Any = None,
    ) -> None:
        super().__init__(message, exc, when)
        self.message = message
        self.exc = exc if isinstance(exc, BaseException) else None
        self.excs = repr(exc) if isinstance(exc, BaseException) else exc
        self.when = when
        self.is_eager = is_eager
        self.sig = sig

    def humanize(self) -> str:
        """Describe the retry's time in words."""
        return f"in {self.when}s" if isinstance(self.when, (int, float)) else f"at {self.when}"

    def __str__(self) -> str:
        if self.message:
            return self.message
        return f"Retry {self.humanize()}" + (f": {self.excs}" if self.excs else "")


class Ignore(TaskPredicate):
    """Raised by a task to end with the state that it has set itself."""


class Reject(TaskPredicate):
    """Raised by a task to fail permanently or, with `requeue`, to return to its queue."""

    def __init__(self, reason: object = None, requeue: bool = False) -> None:  # noqa: FBT001, FBT002 - Celery's signature
        super().__init__(reason, requeue)
        self.reason = reason
        self.requeue = requeue

    def __repr__(self) -> str:
        return f"reject requeue={self.requeue}: {self.reason}"


class TaskError(CeleryError):
    """The base class of errors about a task."""


class NotRegistered(KeyError, TaskError):
    """Raised when no task has that name."""

    def __str__(self) -> str:
        return f"no task is named {self.args[0]!r}: is the module that defines it imported?" if self.args else ""


class AlreadyRegistered(TaskError):
    """Never raised. Defined for code that catches it."""


class QueueNotFound(KeyError, TaskError):
    """Never raised, since queues are created on demand. Defined for code that catches it."""


class InvalidTaskError(TaskError):
    """Raised when a signature names no task."""


class IncompleteStream(TaskError):
    """Raised when a result's descendants are traversed and one of them has not finished."""


class TimeoutError(TaskError, builtins.TimeoutError):  # noqa: A001 - Celery's name
    """Raised when a result is not there in time."""


class MaxRetriesExceededError(TaskError):
    """Raised when a task has no retries left, and `retry` was given no `exc` to raise instead."""

    def __init__(self, *args: Any, task_args: Any = (), task_kwargs: Any = None) -> None:
        super().__init__(*args)
        self.task_args = task_args
        self.task_kwargs = task_kwargs or {}


class TaskRevokedError(TaskError):
    """Raised when getting the result of a task that was revoked or has expired."""


class ChordError(TaskError):
    """Raised for a chord's body when a task of its header has failed."""


class WorkerLostError(PermanentError, CeleryError):
    """Raised for a task whose worker process died."""


class Terminated(CeleryError):
    """Never raised. Defined for code that catches it."""


class BackendError(Exception):
    """The base class of errors about results."""


class BackendGetMetaError(BackendError):
    """Never raised. Defined for code that catches it."""


class BackendStoreError(BackendError):
    """Never raised. Defined for code that catches it."""


class WorkerShutdown(SystemExit):
    """Raised by a task to end the process that it runs in."""


class WorkerTerminate(SystemExit):
    """As WorkerShutdown."""
