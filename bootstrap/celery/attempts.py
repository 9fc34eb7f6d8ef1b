"""State carried between a task's attempts: the changes that retries asked for, and whether the last was killed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from callboard.backends.durable.job_steps import steps_of_run
from callboard.backends.durable.step_history import store_of_jobs
from callboard.celery.values import original, plain
from callboard.core.durable.history import load_history
from callboard.core.error_record import read_error
from callboard.core.lifecycle import Event

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.context import JobContext
    from callboard.core.ports import JobStore
    from callboard.core.records import ErrorRecord, JobRecord

T = TypeVar("T")


class Before(NamedTuple):
    """A summary of the earlier attempts.

    Attributes:
        changes: The changes they asked for. The latest wins.
        requeued: The number that were rejected and requeued. These do not count as retries.
        redelivered: True if the last one was requeued or killed.
        killed: The last one's error, if it was killed.
    """

    changes: dict[str, Any]
    requeued: int = 0
    redelivered: bool = False
    killed: ErrorRecord | None = None


def ask_store(context: JobContext, ask: Callable[[JobStore], T]) -> T:
    """Call the job's store, waiting out an outage: a task would not be retried for that error."""
    return steps_of_run(context).with_retries(lambda: ask(store_of_jobs()))


def retry_with(context: JobContext, **changes: Any) -> None:
    """Record changes for the next attempt: args, kwargs, headers, max_retries, or `requeued`."""
    context.step(_step(context.attempt + 1), lambda: plain(changes))


def before(context: JobContext) -> Before:
    """Summarise the earlier attempts. The first attempt does not read the store."""
    if context.attempt == 1:
        return Before({})
    changes: dict[str, Any] = {}
    requeued: list[int] = []
    for attempt in range(2, context.attempt + 1):
        if (stored := steps_of_run(context).stored(_step(attempt))) is not None:
            changes.update(original(stored))
            requeued += [attempt] if changes.pop("requeued", False) else []
    killed = _killed(context)
    return Before(changes, len(requeued), context.attempt in requeued or killed is not None, killed)


def was_requeued(store: JobStore, record: JobRecord) -> bool:
    """Return True if the task's last attempt was rejected and requeued, which does not count as a retry."""
    from callboard.reads.step_results import stored_result  # noqa: PLC0415 - keeps a producer's import fast

    steps, name = load_history(store, record.id), _step(record.attempts + 1)
    return name in steps and "requeued" in stored_result(store, steps, name)


def _killed(context: JobContext) -> ErrorRecord | None:
    record = ask_store(context, lambda store: store.job(context.job_id))
    charged = [run for run in (record.history if record else ()) if run.end == Event.RETRY.value]
    error = read_error(charged[-1].error if charged else None)
    return error if error.kind in ("Timeout", "ChildDied") else None


def _step(attempt: int) -> str:
    return f"celery:retry:{attempt}"
