"""What a run stores after its code and hooks have ended: the state of a completion, or the failure of a saga."""

from __future__ import annotations

import functools
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.ports import providers
from callboard.backends.executors.runs.results import keep_large, keep_result, keep_small
from callboard.core.errors import Snooze, TimeLimitExceeded
from callboard.core.execution.error_groups import decisive
from callboard.core.execution.runs import Discard
from callboard.core.records import Step
from callboard.core.storage.ids import CHILD

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.engine_port import DurableRun
    from callboard.backends.executors.runs.run import Run

engine: Final = providers.engine()
_HANDLE: Final = Step.HANDLE


def complete(run: Run) -> None:
    """Store the state of a run whose hooks have ended. Raises a stop or a sleep that was swallowed."""
    if (steps := _steps_to_complete(run)) is not None and run.returned is not None:
        steps.with_retries(functools.partial(steps.complete, _encoder(run, *run.returned)))


async def acomplete(run: Run) -> None:
    """Do as `complete` without blocking the event loop."""
    if (steps := _steps_to_complete(run)) is None or run.returned is None:
        return
    if not await steps.defer_state(functools.partial(_encode_async, run, steps, *run.returned)):
        await steps.with_retries_async(functools.partial(steps.complete, _encoder(run, *run.returned)))


async def _encode_async(run: Run, steps: DurableRun, value: object) -> bytes | None:
    if (large := keep_small(run, value)) is not None:
        await steps.with_retries_async(functools.partial(keep_large, run, large))
    return run.result


def raise_if_stopped(run: Run) -> None:
    """Raise the stop of a run whose code has caught it and returned, since that may have left work out."""
    if (stopped := run.stopped) is None:
        return
    if run.steps() is not None or run.is_cancelled:
        raise stopped
    if not run.may_catch_timeout:
        raise TimeLimitExceeded(
            f"{stopped}; it caught that and returned, so its work may be incomplete: to return a partial result, "
            "do so before current_job().time_left_s runs out"
        )


def _steps_to_complete(run: Run) -> DurableRun | None:
    raise_if_stopped(run)  # a hook may have caught it
    steps = run.steps()
    if steps is None:
        return None
    steps.check_going()
    return steps if steps.writes_at_completion else None


def _encoder(run: Run, value: object) -> Callable[[], bytes | None] | None:
    def encoded() -> bytes | None:
        keep_result(run, value)
        return run.result

    return encoded if run.job.step == _HANDLE else None


def record_failure(run: Run, error: BaseException) -> None:
    """Store what the error that has left the job and its hooks means for its saga, and its parent's."""
    with suppress(Exception):  # the job's own error is reported, and without this write nothing is undone
        if attempts_max := _attempts_to_record(run, error):
            steps = engine.steps_of_run(run.context)
            steps.with_retries(functools.partial(steps.record_failure, error, attempts_max))


async def arecord_failure(run: Run, error: BaseException) -> None:
    """Do as `record_failure` without blocking the event loop."""
    with suppress(Exception):  # as there
        if attempts_max := _attempts_to_record(run, error):
            steps = engine.steps_of_run(run.context)
            await steps.with_retries_async(functools.partial(steps.record_failure, error, attempts_max))


def _attempts_to_record(run: Run, error: BaseException) -> int:
    """Return how many attempts the job has with this error, or 0 if the error is nothing to record."""
    may_be_saga = run.compensate_on is not None or not run.job.first_run or run.steps() is not None
    if not (may_be_saga or run.job.id.startswith(CHILD)):
        return 0
    if run.is_failed_hook or run.stopped is not None or not isinstance(error, Exception):
        return 0
    if isinstance(decisive(error, run.permanent), Snooze | TimeLimitExceeded | Discard):
        return 0
    attempts_max = 1 if run.job.at_most_once or run.is_permanent(error) else run.attempts_max
    return attempts_max if run.compensate_on is not None or run.job.attempt >= attempts_max else 0
