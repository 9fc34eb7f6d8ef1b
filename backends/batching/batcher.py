"""The choice of where a batched function runs, by its kind and by its caller's executor."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.batching.thread_batcher import ThreadBatcher
from callboard.backends.executors.engine_port import run_parts
from callboard.backends.forks import renew_in_children
from callboard.core.job import job_here

if TYPE_CHECKING:
    from callboard.backends.batching.function import BatchFunction
    from callboard.backends.batching.loop_batcher import LoopBatcher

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
        self._has_warned = False

    def call(self, item: Any) -> Any:
        """Return an item's result from a plain function."""
        self._begin_call(blocks=True)
        if _in_main_thread() and self._in_thread.is_idle:
            # A job in the main thread is the only one that runs. If nobody can join, a script or test keeps its
            # debugger and its database transaction.
            others_may_join = self._function.options.wait_s > 0 and job_here() is None and threading.active_count() > 1
            if not others_may_join:
                return self._in_thread.call_alone(item)
        return self._in_thread.call(item)

    async def acall(self, item: Any) -> Any:
        """Return an item's result from a plain or async function, without blocking the event loop."""
        executor = self._begin_call(blocks=False)
        # Such a loop stops when its job ends, so it can't run a batch for other jobs.
        has_private_loop = executor in _SHARED_EXECUTORS and not _in_main_thread()
        if has_private_loop or not self._function.is_async:
            return await self._in_thread.acall(item)
        return await self._in_running_loop().acall(item)

    def _in_running_loop(self) -> LoopBatcher:
        import asyncio  # noqa: PLC0415 - costs 40 ms, and an async caller has loaded it

        from callboard.backends.batching.loop_batcher import LoopBatcher  # noqa: PLC0415 - as above

        loop = asyncio.get_running_loop()
        if loop not in self._in_loops:
            self._in_loops[loop] = LoopBatcher(self._function, on_idle=lambda: self._in_loops.pop(loop, None))
        return self._in_loops[loop]

    def _begin_call(self, *, blocks: bool) -> str:
        """Return the executor of the calling job, if any. Warn once if no other job can share its calls."""
        self._function.refuse_recursion()
        job = job_here()
        if job is None:
            return ""
        run = run_parts(job).run
        if run.executor in _SHARED_EXECUTORS:
            self._in_thread.keeps_thread = True
        if not self._has_warned and (why := self._why_not_shared(run.executor, job.queue, blocks=blocks)):
            self._has_warned = True
            name = self._function.options.name
            message = f"no other job can share a call of {name}, because {why}"
            run.log_event("job.warning", {"code": "batch_not_shared", "subject": name, "message": message})
        return run.executor

    def _why_not_shared(self, executor: str, queue: str, *, blocks: bool) -> str:
        if executor == "process":
            return f"each has its own process: start the node with --executor {queue}=thread or {queue}=asyncio"
        if executor == "asyncio" and blocks and _in_main_thread():
            return f"it blocks the event loop: write `await {self._function.options.name}.acall(item)`"
        return ""


def _in_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()
