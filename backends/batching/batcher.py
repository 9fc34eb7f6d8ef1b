"""The choice of where a batched function runs, by its kind and by its caller's executor."""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.batching.stops import describe_hung
from callboard.backends.batching.thread_batcher import ThreadBatcher
from callboard.backends.executors.engine_port import Execution, run_parts
from callboard.backends.forks import notice_fork, renew_in_children
from callboard.core.job import job_here

if TYPE_CHECKING:
    from callboard.backends.batching.function import BatchFunction
    from callboard.backends.batching.loop_batcher import LoopBatcher
    from callboard.core.execution.runs import WarningCode

_SHARED_EXECUTORS: Final = ("thread", "asyncio")


class Batcher:
    """All calls of one batched function in this process."""

    def __init__(self, function: BatchFunction) -> None:
        self._function = function
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Start without requests, threads or held locks."""
        self._in_thread = ThreadBatcher(self._function)
        self._in_loops: dict[object, LoopBatcher] = {}
        self._warned: set[WarningCode] = set()

    def call(self, item: Any) -> Any:
        """Return an item's result from a plain function."""
        run = self._begin_call(blocks=True)
        try:
            if self._is_alone():
                return self._in_thread.call_alone(item)
            has_deadline = run.executor in _SHARED_EXECUTORS and not run.is_overdue
            return self._in_thread.call(item, run.batch_caller, lambda: has_deadline and run.is_overdue)
        finally:
            self._end_call(run, self._in_thread)

    def _is_alone(self) -> bool:
        """Return True if nobody can join a call. A script or test then keeps its debugger and its transaction."""
        if not (_in_main_thread() and self._in_thread.is_idle):
            return False
        # A job in the main thread is the only one that runs.
        return self._function.options.wait_s == 0 or job_here() is not None or threading.active_count() == 1

    async def acall(self, item: Any) -> Any:
        """Return an item's result from a plain or async function, without blocking the event loop."""
        run = self._begin_call(blocks=False)
        # Such a loop stops when its job ends, so it can't run a batch for other jobs.
        has_private_loop = run.executor in _SHARED_EXECUTORS and not _in_main_thread()
        batcher = self._in_thread if has_private_loop or not self._function.is_async else self._in_running_loop()
        try:
            return await batcher.acall(item, run.batch_caller)
        finally:
            self._end_call(run, batcher)

    def _in_running_loop(self) -> LoopBatcher:
        import asyncio  # noqa: PLC0415 - costs 40 ms, and an async caller has loaded it

        from callboard.backends.batching.loop_batcher import LoopBatcher  # noqa: PLC0415 - as above

        loop = asyncio.get_running_loop()
        if loop not in self._in_loops:
            self._in_loops[loop] = LoopBatcher(self._function, on_idle=lambda: self._in_loops.pop(loop, None))
        return self._in_loops[loop]

    def _begin_call(self, *, blocks: bool) -> Execution:
        """Return the run of the calling job, or an empty one. Warn once if no other job can share its calls."""
        notice_fork()
        self._function.refuse_recursion()
        job = job_here()
        if job is None:
            return Execution()
        run = run_parts(job).run
        if run.executor in _SHARED_EXECUTORS:
            self._in_thread.keeps_thread = True
            run.join_batches()
        if why := self._why_not_shared(run.executor, job.queue, blocks=blocks):
            name = self._function.options.name
            self._warn(run, "batch_not_shared", f"no other job can share a call of {name}, because {why}")
        return run

    def _end_call(self, run: Execution, batcher: ThreadBatcher | LoopBatcher) -> None:
        for code, message in list(self._function.checks.warnings.items()):
            self._warn(run, code, message)
        if run.executor == "process" and batcher.is_abandoned:  # a second interrupt ends the last caller's wait
            run.leftovers.abandoned[describe_hung(self._function.options.name)] = lambda: batcher.is_abandoned

    def _warn(self, run: Execution, code: WarningCode, message: str) -> None:
        if code in self._warned:
            return
        self._warned.add(code)
        if run.executor:
            run.log_event("job.warning", {"code": code, "subject": self._function.options.name, "message": message})
        else:
            logging.getLogger("callboard").warning(message)

    def _why_not_shared(self, executor: str, queue: str, *, blocks: bool) -> str:
        if executor == "process":
            return f"each has its own process: start the node with --executor {queue}=thread or {queue}=asyncio"
        if executor == "asyncio" and blocks and _in_main_thread():
            return f"it blocks the event loop: write `await {self._function.options.name}.acall(item)`"
        return ""


def _in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
