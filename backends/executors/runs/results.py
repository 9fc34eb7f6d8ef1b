"""A job's return value: encoded for its outcome, or written to the store if it is large."""

from __future__ import annotations

import os
from contextlib import suppress
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.ports import providers
from callboard.backends.executors.runs.error_records import in_a_line
from callboard.core.errors import TimeLimitExceeded, Unserialisable, usage_failure
from callboard.core.execution.result import RESULT_MAX_BYTES, encode_returned, lost_result
from callboard.core.records import Step
from callboard.core.storage.ids import is_member

if TYPE_CHECKING:
    from callboard.backends.executors.runs.run import Run

engine: Final = providers.engine()
_LAZY: Final = (GeneratorType, AsyncGeneratorType, map, filter)
"""Lazy iterators, which run nothing until they are consumed."""
_HANDLE: Final = Step.HANDLE


def keep_result(run: Run, value: object) -> None:
    """Record the job's return value. Raises PermanentError."""
    if value is not None and (large := keep_small(run, value)) is not None:
        keep_large(run, large)


def keep_small(run: Run, value: object) -> bytes | None:
    """Encode the result without using the store. Return the bytes if they must go to `keep_large`."""
    if isinstance(value, _LAZY):
        raise usage_failure(
            f"it returned a {type(value).__name__}, which was never iterated: collect what it yields, and return that"
        )
    batch = run.batch
    if value is None or not batch.job.keeps_result or batch.job.step != _HANDLE or run.result is not None:
        return None
    try:
        data = encode_returned(value, batch.definition.annotations.returned, batch.job.name)
    except TimeLimitExceeded:
        raise
    except Exception as error:  # noqa: BLE001 - encoding a subclass of dict or list runs user code
        _not_kept(run, error)
        return run.result
    if len(data) > RESULT_MAX_BYTES:
        return data
    run.result = data
    return None


def keep_large(run: Run, data: bytes) -> None:
    """Write a large result to the store, and record the reference to it. Of a lost one, store a warning."""
    if run.batch.runs.process != os.getpid():
        return  # a fork of the job has returned, and would overwrite the job's own result
    try:
        if not run.why_result_lost:
            run.result = engine.result_aside(run.context, data)
    except TimeLimitExceeded:
        raise
    except Exception as error:  # noqa: BLE001 - the work is done: whatever this is, it must not be done again
        _not_kept(run, error)
    if run.why_result_lost:
        with suppress(Exception):  # the work is done, and the result has the reason too
            engine.store_warning(
                run.context,
                "result_lost",
                "the job completed, but its result was not kept "
                f"(if nobody reads it, set result_ttl=0): {run.why_result_lost}",
            )


def _not_kept(run: Run, error: Exception) -> None:
    """Handle a result that can't be stored.

    A workflow must not continue without it, so its job fails. Any other job completes, since its result is rarely
    read; a reader gets the error.
    """
    if isinstance(error, Unserialisable) and run.definition.annotations.returned is None:
        error = Unserialisable(f"{error.message}, or annotate the function with the type that it returns", cause=error)
    if is_member(run.job.id):
        raise usage_failure(
            "its work was done, but its result can't be stored for its workflow, and a retry "
            f"does the work again: {in_a_line(error)}",
            cause=error,
        ) from error
    run.result, run.why_result_lost = lost_result(error), in_a_line(error)
    run.log_event("job.result_lost", {"error": in_a_line(error)})
