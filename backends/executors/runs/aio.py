"""One event loop for the async jobs of a thread, kept from job to job, so that their connections can be kept too."""

from __future__ import annotations

import contextlib
import sys
import traceback
from contextvars import copy_context
from importlib import import_module
from typing import TYPE_CHECKING, Any

from callboard.backends.interpreter.process_state import in_loop, loop_suspended, running_loop
from callboard.core.errors import TimeLimitExceeded
from callboard.core.job import job_here

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Awaitable
    from contextvars import Context

    from callboard.core.context import JobContext
    from callboard.core.registry import Registry


def load_asyncio(jobs: Registry) -> None:
    """Import asyncio if one of the jobs is async: else each process does it, within the time limit of its first one."""
    if any(jobs.get(name).is_async for name in jobs.names()):
        import_module("asyncio")


class AsyncRunner:
    """A runner for one awaitable at a time on a persistent event loop.

    Tasks that an earlier job left in the loop keep running, and their outcome does not affect other jobs.
    """

    def __init__(self) -> None:
        """Create the runner. Its loop is created for the first async job."""
        self._runner: asyncio.Runner | None = None
        self._task: asyncio.Task[Any] | None = None
        self._limited: str | None = None
        self._job: JobContext | None = None

    def run(self, awaitable: Awaitable[Any], context: Context | None = None) -> Any:
        """Run an awaitable in this context, or in a copy of the caller's, and return its result.

        Propagates its exception, or raises TimeLimitExceeded if `cancel` stopped it.
        """
        import asyncio  # noqa: PLC0415 - costs 40 ms, and most apps have no async job

        if running_loop() is not None and (job_here() is None or not in_loop()):
            with loop_suspended():  # a hook has left it
                return self.run(awaitable, context)
        if self._runner is not None and self._runner.get_loop().is_closed():  # by a job
            self._runner = None
        if self._runner is None:
            self._runner = asyncio.Runner()
        self._limited, self._job = None, job_here()
        loop = self._runner.get_loop()
        task = self._task = loop.create_task(self._await(awaitable), context=context or copy_context())
        task.add_done_callback(lambda _: loop.stop())
        try:
            while not task.done():  # other code may stop the loop too
                run_loop(loop)
        finally:
            self._task = None
            if not task.done():
                self.close()  # an exception interrupted the loop's own code
        result, error = (None, asyncio.CancelledError()) if task.cancelled() else task.result()  # before its first step
        if isinstance(error, asyncio.CancelledError) and self._limited is not None:
            raise TimeLimitExceeded(self._limited) from error
        if error is not None:
            raise error
        return result

    @staticmethod
    async def _await(awaitable: Awaitable[Any]) -> tuple[Any, BaseException | None]:
        try:
            return await awaitable, None
        except BaseException as error:  # noqa: BLE001 - a SystemExit must not end the loop; it is raised by run()
            return None, error

    @property
    def is_running(self) -> bool:
        """True while it runs an awaitable."""
        return self._task is not None

    @property
    def has_tasks(self) -> bool:
        """True if its loop has tasks, which would go on during the next async job."""
        return self._runner is not None and bool(sys.modules["asyncio"].all_tasks(self._runner.get_loop()))

    @property
    def is_waiting(self) -> bool:
        """True if the job awaits something, and its own code is not executing. For a signal handler in its thread."""
        return self._task is not None and (
            sys.modules["asyncio"].current_task(self._task.get_loop()) is None or job_here() is not self._job
        )

    def cancel(self, message: str) -> bool:
        """Stop what is awaited with a TimeLimitExceeded, from any thread. Return False if nothing is."""
        task = self._task
        if task is None:
            return False
        loop = task.get_loop()
        self._limited = message
        with contextlib.suppress(RuntimeError):  # the loop was closed meanwhile: the job has ended
            loop.call_soon_threadsafe(task.cancel)
        return True

    def close(self) -> None:
        """End the loop and what it still runs."""
        runner, self._runner = self._runner, None
        if runner is not None:
            runner.close()


def run_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop until it is stopped. A task's SystemExit also stops it, but is meant for that task's awaiter."""
    try:
        loop.run_forever()
    except (SystemExit, KeyboardInterrupt):
        traceback.print_exc(file=sys.stderr)  # a task that a job started and did not wait for
