"""The records that an executor sends to its Worker: ends of executions, and events of worker processes."""

from enum import IntEnum
from typing import Final, Literal, NamedTuple

from callboard.core.records import ErrorRecord, Token
from callboard.core.records.jobs import StateSave

SLOTS_MAX: Final = 1_000
"""The maximum number of slots in one pool."""


class EndKind(IntEnum):
    """The way an execution ended, as the executor saw it. `outcome.py` turns it into an Outcome."""

    COMPLETED = 0
    RAISED = 1
    TIMED_OUT = 2  # it overran: TimeLimitExceeded was raised in it, or its process was killed
    CHILD_DIED = 3  # its process died while running no other job, so it is at fault
    NEIGHBOUR_DIED = 4  # its process died while running several jobs; the culprit is unknown
    NOT_STARTED = 5  # it never started: its worker process was stopped, or the lease or its expiry had passed
    CANCELLED = 6
    INTERRUPTED = 7  # ended by a stop of its node: at the deadline, or by a signal to all processes
    UNKNOWN_JOB = 8  # the app of this node does not define it
    DISPLACED = 9  # it was stopped because of another job, so it is not at fault
    ASLEEP = 10  # it sleeps, or waits for an event or another job


class Discard(Exception):
    """Raised by a job that finds that it was revoked. It ends as cancelled."""


class RunEnd(NamedTuple):
    """The end of one execution.

    Attributes:
        error: The error, for RAISED, TIMED_OUT, CHILD_DIED, NEIGHBOUR_DIED and UNKNOWN_JOB. For ASLEEP and COMPLETED,
            that of a failed attempt whose retry the job has stored itself: a step's or a Celery task's.
        permanent: For RAISED, a retry can't help.
        retry_after_s: For RAISED and TIMED_OUT, the delay from RetryLater or the job's `retry_after` method. For
            COMPLETED with an error, that of the Celery retry.
        snooze_s: For RAISED, the delay of a Snooze, which charges nothing. For ASLEEP, the longest time to sleep.
        duration_s: The run time.
        result: For COMPLETED, the return value as `result.py` encodes it; None if it is None or is not stored. For
            RAISED with arguments that don't fit this node's function, the mark of their need
            (`core/definitions/signature_compat.py`).
        state: For COMPLETED and CANCELLED, the state to save of a job that has returned.
        asks_retry: For RAISED, the error is a RetryLater.
    """

    token: Token
    kind: EndKind
    error: ErrorRecord | None = None
    permanent: bool = False
    retry_after_s: float | None = None
    snooze_s: float | None = None
    duration_s: float = 0.0
    result: bytes | None = None
    state: StateSave | None = None
    asks_retry: bool = False


class RunningJob(NamedTuple):
    """A job that is running in a worker process.

    Attributes:
        begun: Its code has been called. Before that, the worker process decodes its arguments.
    """

    token: Token
    job_id: str
    name: str
    child_pid: int
    started_boot_s: float
    begun: bool = True


class ChildEvent(NamedTuple):
    """A report from or about a worker process, which is logged as an event.

    Attributes:
        event: A name from the catalogue, such as `job.output`, `job.progress`, `child.started` or `child.killed`.
        token: The job that it belongs to, if that is certain.
        fields: Plain data of limited size.
    """

    event: str
    pid: int
    token: Token | None
    fields: dict[str, str | int | float | bool | None]


WarningCode = Literal[
    "arguments_changed",
    "batch_item_changed",
    "batch_not_shared",
    "batch_result_mixed",
    "batch_timeout",
    "change_not_replayed",
    "chat_turn_dropped",
    "child_not_resumed",
    "child_order_unknown",
    "child_outlives_parent",
    "compensation_not_copied",
    "context_not_restored",
    "error_after_commit",
    "error_incomplete",
    "kind_changed",
    "left_running",
    "long_replay",
    "messages_reordered",
    "push_dropped",
    "push_outside_step",
    "result_lost",
    "step_options_ignored",
    "step_overran",
    "step_skipped",
    "step_still_running",
    "step_timeout_too_long",
    "stream_not_replayed",
    "stream_reordered",
    "too_many_warnings",
    "unreadable",
    "usage_refused",
]
