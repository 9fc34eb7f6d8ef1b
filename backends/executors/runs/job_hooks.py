"""Execution of a job within the app's `around_job` hooks, in a blocking thread or in an event loop."""

from __future__ import annotations

from contextlib import AsyncExitStack, ExitStack
from contextvars import copy_context
from typing import TYPE_CHECKING, Any, Protocol

from callboard.backends.executors.runs.completion import acomplete, arecord_failure, complete, record_failure
from callboard.backends.executors.runs.error_records import in_a_line
from callboard.backends.executors.runs.job_runner import call
from callboard.core.definitions.hooks import failures_in, name_of_hook
from callboard.core.errors import InvalidArgument, TimeLimitExceeded

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence
    from contextvars import Context
    from types import TracebackType

    from callboard.backends.executors.runs.run import Run


class Wait(Protocol):
    """A callable that blocks the calling thread until an awaitable has finished in its event loop."""

    def __call__(self, awaitable: Awaitable[Any], context: Context | None = None) -> Any:
        """Return or raise the awaitable's outcome. It runs in `context`, or else in a copy of the caller's."""
        ...


class Around:
    """A wrapper that runs jobs within the hooks' context managers, the first one outermost."""

    def __init__(
        self, functions: Sequence[Callable[..., Any]], leave_fork: Callable[[BaseException | None], None]
    ) -> None:
        """Store the hooks. `leave_fork` ends a process forked by the job, so that it does not exit them again."""
        self._functions = functions
        self._leave_fork = leave_fork

    def call(self, run: Run, wait: Wait) -> Any:
        """Run the job's code in this thread, and return its result, awaited if necessary.

        From the first async hook on, an async job shares its task with the hooks.
        """
        run.within_hooks = True
        try:
            returned = self._call(run, wait)
            complete(run)
        except BaseException as error:
            if (steps := run.steps()) is not None:
                steps.end(error, waits=not run.definition.is_async)
                if run.definition.is_async and steps.has_stopped_work:  # its tasks need the loop
                    wait(steps.await_stopped())
            record_failure(run, error)
            raise
        return returned

    def _call(self, run: Run, wait: Wait) -> Any:
        with ExitStack() as stack:
            for position, function in enumerate(self._functions):
                manager = _Manager(function, run)
                if manager.is_async and run.definition.is_async:
                    return wait(self._await_rest(run, manager, self._functions[position + 1 :]))
                stack.enter_context(_Blocking(manager, wait) if manager.is_async else manager)
            try:
                returned = call(run)
                if hasattr(returned, "__await__"):
                    returned = wait(returned)
            except BaseException as error:
                self._leave_fork(error)
                raise
            self._leave_fork(None)
            return returned

    async def wait_for(self, run: Run) -> Any:
        """Run an async job in the calling task, and return its result."""
        run.within_hooks = True
        try:
            returned = await self._await_rest(run, None, self._functions)
            await acomplete(run)
        except BaseException as error:
            if (steps := run.steps()) is not None:
                await steps.aend(error, waits=True)
            await arecord_failure(run, error)
            raise
        return returned

    async def _await_rest(self, run: Run, entered_first: _Manager | None, rest: Sequence[Callable[..., Any]]) -> Any:
        async with AsyncExitStack() as stack:
            if entered_first is not None:
                await stack.enter_async_context(entered_first)
            for function in rest:
                manager = _Manager(function, run)
                if manager.is_async:
                    await stack.enter_async_context(manager)
                else:
                    stack.enter_context(manager)
            try:
                returned = call(run)
                if hasattr(returned, "__await__"):
                    returned = await returned
            except BaseException as error:
                self._leave_fork(error)
                raise
            self._leave_fork(None)
            return returned


class _Manager:
    """One hook's context manager for one execution. It attributes the hook's own exceptions to the hook."""

    def __init__(self, function: Callable[..., Any], run: Run) -> None:
        self._function = function
        self._run = run
        try:
            self._manager = function(run.context)
        except BaseException as error:
            self._blame(error)
            raise
        self.is_async = hasattr(self._manager, "__aenter__")
        if not self.is_async and not hasattr(self._manager, "__enter__"):
            misfit = InvalidArgument(
                f"the around_job hook {name_of_hook(function)} returned "
                f"{type(self._manager).__name__}, not a context manager: it needs one yield, where "
                "the job runs"
            )
            self._blame(misfit)
            raise misfit

    def __enter__(self) -> None:
        try:
            self._manager.__enter__()
        except BaseException as error:
            self._blame(error)
            raise

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> Any:
        try:
            return self._manager.__exit__(kind, error, trace)
        except BaseException as raised:
            self._blame(raised, error)
            raise

    async def __aenter__(self) -> None:
        try:
            await self._manager.__aenter__()
        except BaseException as error:
            self._blame(error)
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> Any:
        try:
            return await self._manager.__aexit__(kind, error, trace)
        except BaseException as raised:
            self._blame(raised, error)
            raise

    def _blame(self, raised: BaseException, error_of_job: BaseException | None = None) -> None:
        # A snooze that the hook raises on purpose is not its failure, nor is its job's time limit.
        if raised is error_of_job or all(isinstance(one, TimeLimitExceeded) for one in failures_in(raised)):
            return
        name = name_of_hook(self._function)
        raised.add_note(f"raised by the around_job hook {name}")
        self._run.log_event("job.hook_failed", {"hook": name, "error": in_a_line(raised)})


class _Blocking:
    """An async context manager around a plain job: entered and left by a thread that waits for the loop."""

    def __init__(self, manager: _Manager, wait: Wait) -> None:
        self._manager = manager
        self._wait = wait
        self._context = copy_context()

    def __enter__(self) -> None:
        """Enter the hook, and copy the context variables that it set to the job's context."""
        self._wait(self._manager.__aenter__(), self._context)
        for variable, value in self._context.items():
            if variable.get(None) is not value:
                variable.set(value)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> Any:
        return self._wait(self._manager.__aexit__(kind, error, trace), self._context)
