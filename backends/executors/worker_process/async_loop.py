"""The asyncio worker process: several slots share one event loop, and synchronous jobs run in threads."""

from __future__ import annotations

import asyncio
import functools
import os
import signal
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from typing import TYPE_CHECKING, Any

from callboard.backends.executors.runs.aio import run_loop
from callboard.backends.executors.runs.calls import read_inputs
from callboard.backends.executors.runs.django_db import django_hook, uses_django
from callboard.backends.executors.runs.endings import Ending
from callboard.backends.executors.runs.job_runner import call
from callboard.backends.executors.runs.open_transactions import Others
from callboard.backends.executors.runs.outcomes import judge, unjudged
from callboard.backends.executors.runs.results import keep_large, keep_result, keep_small
from callboard.backends.executors.shared_memory import (
    BLOCKER,
    FIRST_SLOT,
    INDEX,
    LEASE,
    MASK,
    RECEIVED,
    REVOKED,
    SLOT_WORDS,
    START,
)
from callboard.backends.executors.wire import ToProcess
from callboard.backends.executors.worker_process.base import COMPLETED, NOT_STARTED, STARTED, WorkerProcess
from callboard.backends.executors.worker_process.output import exit_on_bug
from callboard.backends.executors.worker_process.sigterm import SignalWakeup
from callboard.backends.interpreter.process_state import running_loop, set_running_loop, surroundings
from callboard.backends.interpreter.statements import interrupt_statements, limit_behind
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.backends.system import SOFT_SIGNAL, WINDOWS, boot_ns, fence, waiting_for
from callboard.core.errors import TimeLimitExceeded
from callboard.core.execution.runs import SLOTS_MAX, EndKind
from callboard.core.job import enter_job, job_here

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Collection
    from contextvars import Context

    from callboard.backends.executors.hosts.inherited_connections import Inherited
    from callboard.backends.executors.runs.run import Batch, Run


class Slot:
    """One slot and the job that runs in it."""

    def __init__(self, number: int) -> None:
        """Create a free slot. `number` selects its words in the shared memory."""
        self.number = number
        self.at = FIRST_SLOT + SLOT_WORDS * number
        self.run: Run | None = None
        self.target = Target()
        self.task: asyncio.Task[None] | None = None
        self.is_async = True
        self.limited = False
        self.displaced = False


class AsyncProcess(WorkerProcess):
    """A worker process that runs async jobs in its event loop."""

    def start(self, inherited: Inherited) -> None:
        """Create the event loop for hooks and jobs, and start."""
        self._loop = asyncio.new_event_loop()
        asyncio.set_event_loop(self._loop)
        super().start(inherited)
        if running_loop() is not None:
            self._report_failure(
                RuntimeError(
                    "the app's start has left an event loop running, as Playwright's sync "
                    "API does: use its async API, or the process executor"
                )
            )
            os._exit(NOT_STARTED)

    def builtin_hooks(self) -> tuple[list[Callable[..., Any]], list[Callable[..., Any]]]:
        """Return the built-in hooks. All go outside the app's own, since nothing may block within the loop."""
        return ([django_hook], []) if uses_django() else ([], [])

    def wait(self, awaitable: Awaitable[Any], context: Context | None = None) -> Any:
        """See `WorkerProcess`. The thread of a synchronous job may call this, too."""
        if threading.current_thread() is threading.main_thread():
            return self._loop.run_until_complete(self._loop.create_task(_awaited(awaitable), context=context))
        ended: Future[Any] = Future()

        async def resolve() -> None:
            try:
                ended.set_result(await awaitable)
            except BaseException as error:  # noqa: BLE001 - it is raised in the thread that waits
                ended.set_exception(error)

        begin = functools.partial(self._loop.create_task, resolve(), context=context or copy_context())
        self._loop.call_soon_threadsafe(begin)
        return ended.result()

    def serve(self) -> None:
        """Run jobs until the node sends END."""
        self._busy: dict[int, Slot] = {}
        self._free: list[Slot] = []
        self._slots = 0
        self._report_pending = False
        self._ended = False
        self._threads = ThreadPoolExecutor(SLOTS_MAX, "slot")  # it starts them on demand
        self.channel.request_drain = self._request_drain
        self._resize(self.settings.slots)
        if WINDOWS:
            threading.Thread(target=self._listen, name="callboard-listen", daemon=True).start()
        else:
            self._loop.add_reader(self.channel.sock, self._readable)
            signals = SignalWakeup()
            self._loop.add_reader(signals.sock, signals.clear)
        self._blocked = False
        signal.signal(SOFT_SIGNAL, self._on_blocked)
        self.ready()
        while not self._ended:
            run_loop(self._loop)  # restarted if a job stops the loop
        self.finish_tasks(self.wait, self.tasks())

    def tasks(self) -> Collection[object]:
        return asyncio.all_tasks(self._loop)

    def others_than(self, run: Run) -> Others:
        """See `WorkerProcess`."""
        in_loop = threading.current_thread() is threading.main_thread()
        are_running = any(slot.run is not run for slot in list(self._busy.values()))
        return Others(in_process=True, in_thread=in_loop, are_running=are_running)

    def _listen(self) -> None:
        """Watch the socket from a thread. On Windows, the event loop that supports subprocesses can't watch sockets."""
        wait, taken = waiting_for(self.channel.sock), threading.Event()

        def take() -> None:
            try:
                self._readable()
            finally:
                taken.set()

        while not self._ended:
            wait()
            taken.clear()
            self._loop.call_soon_threadsafe(take)
            taken.wait()

    def _request_drain(self) -> None:
        if threading.current_thread() is threading.main_thread():
            self.channel.drain()
        else:
            self._loop.call_soon_threadsafe(self.channel.drain)

    def _on_blocked(self, *_: object) -> None:
        """Interrupt the job that is blocking the event loop.

        The node sends this signal when the loop is unresponsive.
        """
        job = job_here()
        for slot in self._busy.values():
            if job is not None and slot.run is not None and slot.run.token == job.token and slot.is_async:
                self._blocked = True
                self.memory.words[BLOCKER] = slot.run.index
                slot.run.stop(threading.get_ident(), cancelled=False)
                slot.run.stopped = TimeLimitExceeded("the job blocked the event loop that it shares with others")
                raise slot.run.stopped

    def _readable(self) -> None:
        for kind, *rest in self.receive(wait=False):
            if kind == ToProcess.RUN:
                self.take(*rest)
            elif kind == ToProcess.LIMIT:
                self._limit(*rest)
            elif kind == ToProcess.GIVEN_UP:
                self.memory.words[RECEIVED] = 1
            elif kind == ToProcess.SLOTS:
                self._resize(*rest)
            elif kind == ToProcess.BATCH_TIMEOUTS:
                self.take_batch_timeouts(*rest)
            elif kind == ToProcess.END:
                self._ended = True
                self._loop.stop()
        self._blocked = False
        self._start()

    def _resize(self, slots: int) -> None:
        self._slots = self.runs.async_slots = slots
        self._free = [Slot(number) for number in reversed(range(slots)) if number not in self._busy]
        self._start()

    def _limit(self, index: int) -> None:
        for slot in self._busy.values():
            if self.memory.words[slot.at + INDEX] != index:
                continue
            if slot.run is not None and not (self._blocked and slot.is_async):
                slot.run.stop(None if slot.is_async else slot.target.thread, cancelled=not slot.run.is_overdue)
            if not slot.is_async:
                slot.target.interrupt(index)
            elif slot.task is not None:
                slot.displaced = self._blocked  # another job used up its time
                slot.limited = True
                slot.task.cancel()
            if slot.run is not None:
                if not slot.is_async:
                    slot.run.leftovers.programs.kill(only_awaited=True)  # nothing else ends a thread's wait for one
                interrupt_statements(slot.run.token, slot.run.leftovers)
            return

    def _start(self) -> None:
        """Start waiting jobs while there are free slots."""
        words, ring_buffer, waiting, free = self.memory.words, self.memory.ring_buffer, self.waiting, self._free
        while waiting and free and len(self._busy) < self._slots:
            batch, index, data = waiting.popleft()
            slot = free[-1]
            now_ns = words[slot.at + START] = boot_ns()
            words[slot.at + INDEX] = index
            ring_buffer[index & MASK] = STARTED
            if fence is not None:
                fence()
            if index < words[REVOKED] or now_ns > words[LEASE] or self.is_closed:
                words[slot.at + INDEX] = 0
                self.skip(index)
                continue
            self._busy[slot.number] = free.pop()
            context = copy_context()
            slot.task = self._loop.create_task(self._one(slot, batch, index, data, now_ns, context), context=context)

    async def _one(self, slot: Slot, batch: Batch, index: int, data: bytes, now_ns: int, context: Context) -> None:
        """Run one job, in a task of its own."""
        try:
            run = batch.begin(index, data, now_ns)
            if isinstance(run, Ending):
                self._end(slot, batch, index, run, now_ns)
                return
            slot.run = run
            enter_job(run)
            try:
                raised = await self._guarded(slot, index, run, context)
            except BaseException as error:  # noqa: BLE001 - user code may raise while an exception is classified
                raised = unjudged(run, error)
            self._end(slot, batch, index, self.finish(run, raised), now_ns)
        except Exception:  # noqa: BLE001 - the job's own errors were handled above
            exit_on_bug()

    def _end(self, slot: Slot, batch: Batch, index: int, ending: Ending | bytes | None, started_ns: int) -> None:
        end_ns = boot_ns()
        if ending is None:
            self.memory.ring_buffer[index & MASK] = COMPLETED
        else:
            self.report(index, ending, end_ns - started_ns)
            self.memory.words[slot.at + INDEX] = 0
        batch.spent_ns.append(end_ns - started_ns)
        del self._busy[slot.number]
        if running_loop() is not self._loop:  # a job changed it; others need it
            set_running_loop(self._loop)
        if not self._busy:  # all async jobs share the loop's thread
            surroundings.after_all()
        slot.run = slot.task = None
        if slot.number < self._slots:  # a job whose task was cancelled may go on in its thread, with its target
            self._free.append(slot if slot.is_async and not slot.limited else Slot(slot.number))
        if not self._report_pending and (not self.waiting or self.completions.due(batch.spent_ns, end_ns)):
            self._report_pending = True
            self._loop.call_soon(self._report_completed)  # before the next job, which may block the loop
        self._start()

    def _report_completed(self) -> None:
        """Report all jobs that completed in this iteration of the loop."""
        self._report_pending = False
        self.completions.report()

    async def _guarded(self, slot: Slot, index: int, run: Run, context: Context) -> Ending | None:
        try:
            if run.batch.definition.is_async:
                self.memory.begin(slot.at)
                if run.read is not None and run.read.inputs:  # do not block the loop on the store
                    await asyncio.to_thread(read_inputs, run)
                result = call(run) if self.around is None else self.around[True].wait_for(run)
            else:
                slot.is_async = False
                result = await self._loop.run_in_executor(self._threads, self._in_thread, slot, index, run, context)
                slot.is_async = True
            if isinstance(result, Ending):
                return result
            if result is not None and hasattr(result, "__await__") and (large := keep_small(run, await result)):
                await asyncio.to_thread(keep_large, run, large)
        except BaseException as error:  # noqa: BLE001 - any exception of user code is a job outcome
            self.leave_if_forked(error)
            ending = _judge(slot, run, error)
        else:
            if self.forked:  # saves a call
                self.leave_if_forked(None)
            return Ending(EndKind.DISPLACED) if slot.displaced else None  # it has caught its cancel, and returned
        self.end_transactions(run, ending)
        return ending

    def _in_thread(self, slot: Slot, index: int, run: Run, context: Context) -> Any:
        """Run a synchronous job. Return its awaitable, its Ending if it raised, or None."""
        try:
            try:
                result = self._plain(slot, index, run, context)
            finally:
                slot.target.disarm()
                self.clean_up_loops(run.token)
                surroundings.after_job()
        except BaseException as error:  # noqa: BLE001 - the time limit may expire while an exception is classified
            slot.target.disarm()
            result = unjudged(run, error)
        if isinstance(result, Ending):
            self.end_transactions(run, result)
        return result

    def _plain(self, slot: Slot, index: int, run: Run, context: Context) -> Any:
        try:
            slot.target.arm(index)
            self.memory.begin(slot.at)
            result = context.copy().run(self._called, run)
        except BaseException as error:  # noqa: BLE001 - any exception of user code is a job outcome
            self.leave_if_forked(error)
            return judge(run, limit_behind(error))
        self.leave_if_forked(None)
        return result

    def _called(self, run: Run) -> Any:
        """Call the job, and return its awaitable if any. Other results are encoded here, under its time limit."""
        if self.around is not None:  # hooks run in this thread too, as their resources may be bound to it
            result = self.around[False].call(run, self.wait)
        elif hasattr(result := call(run), "__await__"):
            return result
        keep_result(run, result)
        return None


def _judge(slot: Slot, run: Run, error: BaseException) -> Ending:
    """Return the outcome of a job whose task has raised. A cancel of that task may be ours."""
    if slot.displaced and isinstance(error, asyncio.CancelledError):
        return Ending(EndKind.DISPLACED)
    if slot.limited and isinstance(error, asyncio.CancelledError):
        limit = TimeLimitExceeded()
        limit.__cause__ = error
        return judge(run, limit)
    return judge(run, limit_behind(error))


async def _awaited(awaitable: Awaitable[Any]) -> Any:
    return await awaitable
