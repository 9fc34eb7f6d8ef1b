"""Pushes that a durable function would repeat in a replay."""

from __future__ import annotations

from callboard.core.job import job_here


def record_repeatable(name: str) -> None:
    """Tell the calling job, if there is one, that it has pushed this job without an id or a unique key."""
    if (caller := job_here()) is not None and caller.steps_of is not None:
        from callboard.backends.durable.job_steps import record_push  # noqa: PLC0415 - only jobs get here

        record_push(caller, name)
