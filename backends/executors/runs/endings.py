"""The outcome of a run, as a worker process reports it."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.definitions.signature_compat import mark
from callboard.core.execution.runs import EndKind

if TYPE_CHECKING:
    from callboard.core.records import ErrorRecord, TakenJob
    from callboard.core.records.jobs import StateSave


class Ending(NamedTuple):
    """The outcome of a run. Plain completions need none."""

    kind: EndKind
    error: ErrorRecord | None = None
    permanent: bool = False
    retry_after_s: float | None = None
    snooze_s: float | None = None
    result: bytes | None = None
    state: StateSave | None = None
    asks_retry: bool = False


def unfit(job: TakenJob, need: str, error: ErrorRecord) -> Ending:
    """Return the outcome of a job that does not fit this node's code, with the mark of nodes that meet `need`."""
    return Ending(EndKind.RAISED, error, permanent=True, result=mark(job.name, need).encode())


def timeout_message(timeout_s: float) -> str:
    """Return the message of a TimeLimitExceeded."""
    return f"the job ran longer than its timeout of {timeout_s:g} s"


def with_timeout_message(ending: Ending, timeout_s: float) -> Ending:
    """Add the timeout message, which an exception raised from another thread lacks."""
    if ending.error is None or ending.kind != EndKind.TIMED_OUT or ending.error.message:
        return ending
    return ending._replace(error=ending.error._replace(message=timeout_message(timeout_s)))
