"""One event loop for the async jobs of a thread, kept from job to job, so that their connections can be kept too."""

from __future__ import annotations

import contextlib
import sys
import time
import traceback
from contextvars import copy_context
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.interpreter.process_state import in_loop, loop_suspended, running_loop
from callboard.backends.system import WINDOWS, readable
from callboard.core.errors import TimeLimitExceeded
from callboard.core.job import job_here

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Awaitable, Callable, Collection
    from contextvars import Context

    from callboard.core.context import JobContext
    from callboard.core.registry import Registry

_POLL_S: Final = 0.005
"""The interval at which an idle loop looks at sockets on Windows, where it can't watch them."""


def load_asyncio(jobs: Registry) -> None:
    """Import asyncio if one of the jobs is async: else each process does it, within the time limit of its first one."""
    if any(jobs.get(name).is_async for name in jobs.names()):
        import_module("asyncio")


class AsyncRunner:
    """A runner for one awaitable at a time on a persistent event loop.

    Tasks that an earlier job left in the loop keep running, and their outcome does not affect other jobs. Between
    awaitables, the owner keeps the loop going in the same thread, to which connections may be bound.

    Attributes:
        has_loop: True once it has run an awaitable, and until it is closed.
    """

    def __init__(self) -> None:
        """Create the runner. Its loop is created for the first async job."""
        self.has_loop = False
        self._runner: asyncio.Runner | None = None
        self._is_idle = False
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
        if (loop := self._open_loop()) is None:
            self._runner, self.has_loop = asyncio.Runner(), True
            loop = self._runner.get_loop()
        self._limited, self._job = None, job_here()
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

    def _open_loop(self) -> asyncio.AbstractEventLoop | None:
        runner = self._runner
        try:
            loop = None if runner is None else runner.get_loop()
        except RuntimeError:  # its own thread has just closed it
            return None
        return None if loop is None or loop.is_closed() else loop  # a job may have closed it

    def idle_until(self, is_due: Callable[[], bool]) -> None:
        """Run the loop, if there is one, until `is_due` returns True. That is asked again after each `wake`."""
        if (loop := self._open_loop()) is None:
            return
        self._is_idle = True
        try:
            with loop_suspended():  # a hook may have left one
                while not is_due():
                    run_loop(loop)
        finally:
            self._is_idle = False

    def wake(self) -> None:
        """Have `idle_until` ask again. Any thread may call this."""
        if (loop := self._open_loop()) is not None:
            with contextlib.suppress(RuntimeError):  # it was closed meanwhile
                loop.call_soon_threadsafe(self._stop_idling, loop)

    def _stop_idling(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._is_idle:  # a late call must not stop the loop under a job's own `run_until_complete`
            loop.stop()

    def idle_until_readable(self, *descriptors: int) -> None:
        """Run the loop, if there is one, until one of these sockets can be read."""
        if (loop := self._open_loop()) is None:
            return

        def is_readable() -> bool:
            if WINDOWS:
                loop.call_later(_POLL_S, self._stop_idling, loop)
            return bool(readable(0.0, *descriptors))

        watched = () if WINDOWS else descriptors
        for descriptor in watched:
            loop.add_reader(descriptor, self._stop_idling, loop)
        try:
            self.idle_until(is_readable)
        finally:
            for descriptor in watched:
                loop.remove_reader(descriptor)

    def advance_tasks(self) -> None:
        """Run the callbacks that are ready, without waiting. So a backlog of plain jobs does not freeze the tasks."""
        if self.tasks and (loop := self._open_loop()) is not None:
            loop.stop()  # it then makes one iteration
            with loop_suspended():
                run_loop(loop)

    @property
    def tasks(self) -> set[asyncio.Task[Any]]:
        """The unfinished tasks of its loop."""
        found: set[asyncio.Task[Any]] = set()
        return found if (loop := self._open_loop()) is None else sys.modules["asyncio"].all_tasks(loop)

    @property
    def is_in_task(self) -> bool:
        """True while a task's own code is executing, which may block. Any thread may ask."""
        return (loop := self._open_loop()) is not None and sys.modules["asyncio"].current_task(loop) is not None

    @property
    def is_running(self) -> bool:
        """True while it runs an awaitable."""
        return self._task is not None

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
        runner, self._runner, self.has_loop = self._runner, None, False
        if runner is not None:
            runner.close()


async def await_tasks(within_s: float, spared: Collection[object]) -> set[asyncio.Task[Any]]:
    """Wait for the loop's other tasks, except the `spared`, and for those that they start. Return the unfinished."""
    import asyncio  # noqa: PLC0415 - as in `run`

    deadline_s = time.monotonic() + within_s
    while True:
        tasks = {task for task in asyncio.all_tasks() if task not in spared and task is not asyncio.current_task()}
        if not tasks or (left_s := deadline_s - time.monotonic()) <= 0:
            return tasks
        await asyncio.wait(tasks, timeout=left_s)


def run_loop(loop: asyncio.AbstractEventLoop) -> None:
    """Run the loop until it is stopped. A task's SystemExit also stops it, but is meant for that task's awaiter."""
    try:
        loop.run_forever()
    except SystemExit, KeyboardInterrupt:
        traceback.print_exc(file=sys.stderr)  # a task that a job started and did not wait for
