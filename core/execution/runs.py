"""The values between an executor and its Worker: how a run ended, what a child has to say."""

from enum import IntEnum
from typing import Final, NamedTuple

from callboard.core.records import ErrorRecord, Token

SLOTS_MAX: Final = 1_000
"""Limit of slots of one pool."""


class EndKind(IntEnum):
    """How a run ended, as the executor saw it; `core/execution/outcome.py` makes an Outcome of it."""

    COMPLETED = 0
    RAISED = 1
    TIMED_OUT = 2  # it overran: TimeLimitExceeded was raised in it, or its process was killed
    CHILD_DIED = 3  # its process ended under it, and no other job ran there: its own doing
    NEIGHBOUR_DIED = 4  # its process ended while several jobs ran in it: whose doing is unknown
    NOT_STARTED = 5  # it never started: its child was stopped, or the lease had passed
    CANCELLED = 6
    INTERRUPTED = 7  # killed by a stop of its node: at the deadline, or by a signal to all processes
    UNKNOWN_JOB = 8  # the app of this node does not define it
    DISPLACED = 9  # its process was killed for the sake of another job that ran there: no doing of its own
    ASLEEP = 10  # it sleeps, or waits for an event or another job


class RunEnd(NamedTuple):
    """One run's end.

    Attributes:
        error: for RAISED, TIMED_OUT, CHILD_DIED, NEIGHBOUR_DIED, UNKNOWN_JOB.
        permanent: RAISED: no further attempt can help.
        retry_after_s: RAISED, TIMED_OUT: the job's own wish (RetryLater, or its retry_after method).
        snooze_s: RAISED by Snooze: charge nothing, run again after this. ASLEEP: for so long, at most.
        duration_s: how long it ran.
        result: COMPLETED: what it returned, as `core.running.result` encodes it; None where it returned None or keeps
            none.
            RAISED: its arguments don't fit the function here: the mark of those that they fit
            (`core/definitions/signature_compat.py`).
    """

    token: Token
    kind: EndKind
    error: ErrorRecord | None = None
    permanent: bool = False
    retry_after_s: float | None = None
    snooze_s: float | None = None
    duration_s: float = 0.0
    result: bytes | None = None


class RunningJob(NamedTuple):
    """A job in a child now.

    Attributes:
        begun: its own code was called; before that the child reads its arguments.
    """

    token: Token
    job_id: str
    name: str
    child_pid: int
    started_boot_s: float
    begun: bool = True


class ChildEvent(NamedTuple):
    """Something a child said, or that happened to one; becomes an event.

    Attributes:
        event: a name of the catalogue, such as `job.output`, `job.progress`, `child.started`, `child.killed`.
        token: the job it belongs to, where that is certain.
        fields: bounded plain data.
    """

    event: str
    pid: int
    token: Token | None
    fields: dict[str, str | int | float | bool | None]
