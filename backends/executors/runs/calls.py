"""The call of a job that needs more than its arguments: a saga, state, converted arguments, inputs or a Job class."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.ports import providers
from callboard.backends.system import NS, boot_ns
from callboard.core.definitions.instance_options import set_in_force
from callboard.core.error_record import read_error
from callboard.core.errors import CodecError, InvalidArgument, usage_failure
from callboard.core.job import FailedJobError
from callboard.core.records import Backoff, Step

if TYPE_CHECKING:
    from callboard.backends.executors.engine_port import DurableRun
    from callboard.backends.executors.runs.run import Run
    from callboard.core.body import Body

engine: Final = providers.engine()
_HANDLE: Final = Step.HANDLE


def call_with_options(run: Run) -> Any:
    """Call the job after the preparations that its options ask for. The result may be awaitable."""
    if run.compensate_on is None:
        return _call_with_state(run)
    steps = engine.steps_of_run(run.context)
    if run.definition.is_async:
        return _call_marked_async(run, steps)
    steps.with_retries(steps.mark_saga)
    return _call_with_state(run)


async def _call_marked_async(run: Run, steps: DurableRun) -> Any:
    await steps.with_retries_async(steps.mark_saga)
    returned = _call_with_state(run)
    return await returned if hasattr(returned, "__await__") else returned


def _call_with_state(run: Run) -> Any:
    if not run.body.options.get("serial") or run.job.step != _HANDLE:
        return _call_function(run)
    steps = engine.steps_of_run(run.context)
    if run.job.state and run.is_new:  # an earlier run may have saved a result, which only a read finds
        steps.adopt_state(run.job.state, boot_ns() / NS)
    if run.definition.is_async:
        return _call_serial_async(run, steps)
    return _call_unless_saved(run, steps.with_retries(steps.saved_result))


async def _call_serial_async(run: Run, steps: DurableRun) -> Any:
    returned = _call_unless_saved(run, await steps.asaved_result())
    return await returned if hasattr(returned, "__await__") else returned


def _call_unless_saved(run: Run, result: bytes | None) -> Any:
    """Call a serial job, unless an earlier run has saved its state and result."""
    run.result = result or None
    if result is None:
        may_defer = run.batch.runs.reports_state and not run.job.at_most_once
        engine.steps_of_run(run.context).prepare_state(run.definition, run.body, may_defer=may_defer)
    return _call_function(run) if result is None else None


def _call_function(run: Run) -> Any:
    read_inputs(run)
    definition, body = run.definition, run.body
    annotations = definition.annotations
    if not (annotations.convertible and (found := annotations.stored(definition.name, body.arguments, body.types))):
        return _call_target(run, body)
    converted = body._replace(arguments={**body.arguments, **found})
    if definition.convert_arguments:
        return _call_target(run, converted)
    steps = engine.steps_of_run(run.context)
    if definition.is_async:
        return _call_converted_async(run, steps, converted)
    return _call_target(run, converted if steps.with_retries(steps.may_convert) else body)


async def _call_converted_async(run: Run, steps: DurableRun, converted: Body) -> Any:
    returned = _call_target(run, converted if await steps.with_retries_async(steps.may_convert) else run.body)
    return await returned if hasattr(returned, "__await__") else returned


def _call_target(run: Run, body: Body) -> Any:
    definition, run.read = run.definition, body
    if body.types or body.first is not None:
        try:
            run.read = body = definition.typed(body)
        except InvalidArgument as error:
            run.unreadable = error
            _refuse_replay(run)
            raise
    failure = FailedJobError(*read_error(run.job.error or b"")) if run.is_failed_hook else None
    if not definition.is_class:
        return definition.call(body) if failure is None else definition.call_on_failure(failure, body)
    run.instance = definition.instance(body)
    set_in_force(run.instance, _options_in_force(run, body))
    return run.instance.handle() if failure is None else run.instance.failed(failure)


def _options_in_force(run: Run, body: Body) -> dict[str, Any]:
    job = run.batch.job
    _, backoff = run.batch.runs.retries
    return {
        "queue": job.queue,
        "max_attempts": run.attempts_max,
        "timeout": run.batch.timeout_s,
        # a worker process receives a Backoff as a list
        "retry_after": body.options.get("retry_delays_s") or Backoff(*(job.backoff or backoff)),
        "priority": job.priority,
        "at_most_once": job.at_most_once,
        "tags": tuple(body.options.get("tags", ())),
    }


def _refuse_replay(run: Run) -> None:
    """Have nothing undone for arguments that an earlier run may have accepted."""
    if not run.job.first_run:
        engine.steps_of_run(run.context).has_unfit_arguments = True


def read_inputs(run: Run) -> None:
    """Load the arguments that are results of other jobs. Raises PermanentError, and as `read_from`."""
    body = run.read
    if body is not None and body.inputs:
        from callboard.core.results.result_types import as_taken  # noqa: PLC0415 - for jobs of workflows alone
        from callboard.core.workflows.workflow_results import read_from  # noqa: PLC0415 - as above

        packed, types = read_from(engine.store_of_jobs(), body.inputs), run.definition.annotations.types
        try:
            found = {name: as_taken(value, types.get(name)) for name, value in packed.items()}
            run.definition.annotations.check_results(run.definition.name, found)
        except (CodecError, InvalidArgument) as error:
            _refuse_replay(run)
            raise usage_failure(error.message, cause=error) from error
        run.read = body._replace(arguments={**body.arguments, **found}, inputs={})
