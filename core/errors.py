"""The exception hierarchy, with one class for each remedy.

`exit_code` is the command line's exit status: 1 for a failure, 2 for wrong usage, 3 for an unreachable server.
"""

from __future__ import annotations

from typing import ClassVar, Final

CROWDED: Final = (
    "no more processes or threads are allowed here (see `ulimit -u`, and the limit of the container or service)"
)
"""The explanation that replaces the system's terse error when it refuses a new process or thread."""
_USAGE_FAILURE: Final = "_is_usage_failure"


def is_crowded(error: BaseException) -> bool:
    """Return True if the system has refused a new process or thread."""
    return isinstance(error, BlockingIOError) or str(error) == "can't start new thread"


def in_words(error: BaseException) -> str:
    """Describe an unexpected error by its class name and message."""
    return CROWDED if is_crowded(error) else f"{type(error).__name__}: {error}"


class QueueError(Exception):
    """The base class of callboard's errors. Its arguments are also available as attributes.

    Args:
        message: The problem and its remedy, in one sentence.
        job: The affected job, if any: an instance, a name or an id.
        cause: The underlying exception, if any. It is also set as `__cause__`.
    """

    exit_code: ClassVar[int] = 1

    def __init__(self, message: str = "", job: object = None, cause: BaseException | None = None) -> None:
        super().__init__(message)
        self.message = message
        self.job = job
        self.cause = cause
        if cause is not None:
            self.__cause__ = cause


# Wrong usage ----------------------------------------------------------------------------------------------------------


class UsageError(QueueError, ValueError):
    """Raised when callboard is called incorrectly. The message names the problem and the remedy."""

    exit_code = 2


class UnknownJob(UsageError):
    """Raised when a job's name is not registered in a process that needs its definition."""


class UnknownOption(UsageError):
    """Raised when the name of an option, driver or setting is unknown. The message suggests a similar one, if any."""


class InvalidJob(UsageError):
    """Raised when a job's definition is invalid, as with a reserved field, a duplicate name or a missing `handle`."""


class AppImportFailed(UsageError):
    """Raised when the module or script that defines the jobs can't be imported. The message ends with the cause."""

    def __init__(
        self,
        message: str = "",
        job: object = None,
        cause: BaseException | None = None,
        *,
        kind: str = "",
    ) -> None:
        """Also store `kind`, the class name of the import's error, which may be in another process."""
        super().__init__(message, job, cause)
        self.kind = kind


class InvalidArgument(UsageError):
    """Raised when a value is out of its range or of the wrong type."""


class Unserialisable(InvalidArgument):
    """Raised when a value is neither plain data nor of an annotated type that callboard can encode.

    Plain data is None, bool, int, float, str, bytes, aware datetimes, and lists and dicts of these.
    """


class PayloadTooLarge(InvalidArgument):
    """Raised when an encoded value exceeds its limit: by default 1 MiB for arguments, and 64 MiB for a result."""


class InvalidSchedule(UsageError):
    """Raised when a cron expression can't be parsed or never fires, or a time zone is unknown."""


class NotFound(QueueError):
    """Raised when no job, schedule or node has the given id or name."""


class ResultLost(QueueError):
    """Raised when a job completed, but its result is unavailable: it was unserialisable or too large, or is gone."""


class StreamReset(QueueError):
    """Raised when a stream no longer has the piece that a reader resumes from. Read it again from the start."""


class Conflict(QueueError):
    """Raised when a change loses a race or breaks a rule, as when a retried job's unique key is taken."""


class Duplicate(Conflict):
    """Raised when a push with `on_duplicate="raise"` has a taken id or unique key. Its transaction stays usable."""

    @property
    def job_id(self) -> str:
        """The id of the job that has the id or holds the key."""
        return str(self.job)


# Limits and servers ---------------------------------------------------------------------------------------------------


class QueueFull(QueueError):
    """Raised when a queue, the memory store or a mailbox is at its maximum size.

    Nothing was written, except for the earlier batches of a `push_many`. A note on the error counts those.
    """


class Unavailable(QueueError):
    """Raised when a server or file can't be reached in time; nothing is known to be wrong with the request."""

    exit_code = 3


class StoreUnavailable(Unavailable):
    """Raised when the job store can't be reached, is locked, full or read-only; the message says which."""


class ClusterUnavailable(Unavailable):
    """Raised when the cluster backend can't be reached in time."""


class ClusterReset(ClusterUnavailable):
    """Raised when the cluster backend is not the one that was opened: it was emptied or replaced."""


class WriteOutcomeUnknown(StoreUnavailable):
    """Raised by a store when a request got no reply, so it may have taken effect."""


class PushOutcomeUnknown(StoreUnavailable):
    """Raised when the store failed during a push that may have been written. Push again with `id=error.job_id`.

    Pushing a known id creates no duplicate. Push a debounced job again without an id.

    Attributes:
        job_ids: The ids of all jobs that may have been written, in the order of the push.
        job_id: The first of those ids.
    """

    def __init__(self, message: str, job_ids: tuple[str, ...], cause: BaseException | None = None) -> None:
        super().__init__(message, job=job_ids[0], cause=cause)
        self.job_ids = job_ids
        self.job_id = job_ids[0]


class StoreError(QueueError):
    """Raised when the store is reachable, but is corrupt, belongs to another program, or has another schema."""


class SchemaTooNew(StoreError):
    """Raised when the database was migrated by a newer callboard; upgrade this one."""


class SchemaTooOld(StoreError):
    """Raised when the store has an older format, or is half migrated; run `callboard migrate`."""


class StoreReset(StoreError):
    """Raised when the store is not the one that this node opened: it was emptied or replaced."""


class WritesLost(StoreReset):
    """Raised by a node's store once it has lost acknowledged writes. Only a new node can work on what is left."""


class CodecError(QueueError):
    """Raised when data from a socket, store or file can't be decoded, or exceeds a limit."""


class Unsealed(CodecError):
    """Raised when stored data is encrypted, and no payload key of this process decrypts it."""


# Fencing --------------------------------------------------------------------------------------------------------------


class Fenced(QueueError):
    """The base class of fencing errors, which keep a paused, partitioned or deposed node from doing harm."""


class StaleEpoch(Fenced):
    """Raised when a leader's operation carries an epoch or owner that is no longer current."""


class TermRefused(Fenced):
    """Raised when begin_term names an older term, or a cluster that the store does not belong to."""


class StaleToken(Fenced):
    """Raised when a write carries an outdated fencing token, as after a job's reassignment. Nothing was written."""


class SessionEnded(Fenced):
    """Raised when the leader has ended the node's session, or the session never existed."""


class JobFailed(QueueError):
    """Raised when you ask for the result of a job that failed permanently or was cancelled.

    Attributes:
        kind: The exception's class name, or `Timeout`, `ChildDied`, `NodeLost` or `Expired`. Empty if unknown.
        traceback: The last attempt's traceback as text, or an empty string.
    """

    def __init__(self, message: str = "", job: object = None, *, kind: str = "", traceback: str = "") -> None:
        super().__init__(message, job)
        self.kind = kind
        self.traceback = traceback


class ResultTimeout(QueueError, TimeoutError):
    """Raised when waiting for a result times out. The job itself is not affected."""


# Errors within jobs ---------------------------------------------------------------------------------------------------


class PermanentError(QueueError):
    """Raised by a job to fail permanently, without further attempts."""


def usage_failure(message: str, cause: BaseException | None = None) -> PermanentError:
    """Return the error by which callboard itself fails a job for a mistake. It never undoes a saga."""
    error = PermanentError(message, cause=cause)
    vars(error)[_USAGE_FAILURE] = True  # a subclass would change the error's recorded name
    return error


def is_usage_failure(error: BaseException) -> bool:
    """Return True if `usage_failure` has made this error."""
    return isinstance(error, PermanentError) and vars(error).get(_USAGE_FAILURE) is True


class StepFailed(PermanentError):
    """Raised when a `@callboard.step` function has used up its attempts. Uncaught, it fails the job permanently.

    Attributes:
        kind: The class name of the last attempt's error, or `Timeout`.
        traceback: The last attempt's traceback, as text.
        is_permanent: True if the step's `permanent` names that error, so that it undoes a saga.
    """

    is_permanent = False

    def __init__(self, message: str = "", job: object = None, *, kind: str = "", traceback: str = "") -> None:
        super().__init__(message, job)
        self.kind = kind
        self.traceback = traceback


class RetryLater(QueueError):
    """Raised by a job to be retried after a delay. It uses up an attempt.

    Args:
        after: The delay in seconds or as a timedelta. The default, None, uses the job's backoff.
        message: The reason, for the job's record.
    """

    def __init__(self, after: object = None, message: str = "retry later") -> None:
        super().__init__(message)
        self.after = after


class Snooze(QueueError):
    """Raised by a job to run again after a delay, without using up an attempt.

    Args:
        after: The delay in seconds or as a timedelta.
        message: The reason, for the job's record.
    """

    def __init__(self, after: object, message: str = "snoozed") -> None:
        super().__init__(message)
        self.after = after


class Asleep(BaseException):
    """Raised by `sleep`, `receive` and `run` to suspend a job. `except Exception` does not catch it.

    Args:
        why: A description of the wait.
    """

    def __init__(self, why: str) -> None:
        super().__init__(why)


class Throttled(Snooze):
    """Raised by a job that another service has rate-limited, as with HTTP 429, to pause all jobs with its limit keys.

    It does not use up an attempt. For a job without `limit=`, or without that `key`, it acts like `Snooze`.

    Args:
        after: The time during which no job with those keys starts, in seconds or as a timedelta.
        message: The reason, for the job's record.
        key: The one limit key to pause, as in `f"hook:{endpoint_id}"`. By default, all of the job's keys are paused.
    """

    def __init__(self, after: object, message: str = "told to come later", *, key: str | None = None) -> None:
        super().__init__(after, message)
        self.key = key


class TimeLimitExceeded(QueueError):
    """Raised in a job that has reached its timeout. The attempt has then timed out, even if the job catches this.

    If it keeps running, its process is killed after a grace period.
    """
