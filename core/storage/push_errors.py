"""What a store's error means to the caller of a push, depending on whether the jobs were written before it."""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

from callboard.core.errors import (
    PushOutcomeUnknown,
    QueueError,
    QueueFull,
    StoreError,
    StoreUnavailable,
    WriteOutcomeUnknown,
)
from callboard.core.storage.ids import flow_of

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable


@contextmanager
def before_push() -> Generator[None]:
    """Enclose store calls that write no job. If one gets no reply, it is still certain that nothing was pushed."""
    try:
        yield
    except WriteOutcomeUnknown as error:
        raise StoreUnavailable(error.message, cause=error) from error


@contextmanager
def after_push(job_ids: Iterable[str]) -> Generator[None]:
    """Enclose store calls that follow the write of these jobs. If one fails, raise PushOutcomeUnknown."""
    try:
        yield
    except (StoreUnavailable, StoreError, QueueFull) as error:
        if ids := tuple(job_ids):
            raise may_be_pushed(error, ids) from error
        raise


def may_be_pushed(error: QueueError, job_ids: tuple[str, ...]) -> PushOutcomeUnknown:
    """Return the error for a push that failed after these jobs may have been written."""
    is_one = all(flow_of(job_id) == job_ids[0] for job_id in job_ids)
    remedy = f"id={job_ids[0]!r}" if is_one else "the same ids"
    return PushOutcomeUnknown(
        f"{error.message}; the push may have been carried out: push again with {remedy}, which makes no duplicates",
        job_ids,
        error,
    )
