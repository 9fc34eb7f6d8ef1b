"""A slot that is a thread: it runs the jobs that wait in its worker process, one after the other.

Each extra call or object on the hot path costs a few per cent of an empty job.
"""

from __future__ import annotations

from contextvars import copy_context
from typing import TYPE_CHECKING

from callboard.backends.executors.runs.endings import Ending
from callboard.backends.executors.runs.job_runner import call
from callboard.backends.executors.runs.outcomes import judge, unjudged
from callboard.backends.executors.runs.results import keep_result
from callboard.backends.executors.shared_memory import FIRST_SLOT, INDEX, LEASE, MASK, REVOKED, SLOT_WORDS, START
from callboard.backends.executors.worker_process.base import COMPLETED, STARTED
from callboard.backends.interpreter.process_state import any_left
from callboard.backends.interpreter.statements import limit_behind
from callboard.backends.interpreter.thread_interrupt import Target
from callboard.backends.system import boot_ns, fence
from callboard.core.job import enter_job

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.runs.aio import AsyncRunner
    from callboard.backends.executors.runs.run import Batch, Run
    from callboard.backends.executors.usage import OwnUsage
    from callboard.backends.executors.worker_process.base import WorkerProcess


class Slot:
    """One slot of a single-job process or a thread pool's process.

    Attributes:
        at: The offset of the slot's words in shared memory.
        run: The running job.
        target: The interrupt target, armed while user code runs.
        pauses: True while the slot must not start another job.
        usage: Measures its runs, if it has the process to itself.
    """

    def __init__(self, process: WorkerProcess, number: int, aio: AsyncRunner, tidy: Callable[[Run], None]) -> None:
        """Create a slot. `tidy` undoes a job's changes to the process, other than event loops."""
        self.number = number
        self.at = FIRST_SLOT + SLOT_WORDS * number
        self.aio = aio
        self.target = Target()
        self.run: Run | None = None
        self.pauses = False
        self.usage: OwnUsage | None = None
        self._process = process
        self._tidy = tidy

    def work(self, took: Callable[[], None] | None = None) -> bool:
        """Run jobs until none waits or the slot pauses. Call `took` on the first; return False if it never was."""
        process, aio = self._process, self.aio
        words, marks = process.memory.words, process.memory.ring_buffer
        take, due = process.waiting.popleft, process.completions.due
        start_at, index_at = self.at + START, self.at + INDEX
        now_ns = boot_ns()
        while not self.pauses:
            try:
                batch, index, data = take()
            except IndexError:
                break
            if took is not None:
                took()
                took, now_ns = None, boot_ns()
            words[start_at] = now_ns
            words[index_at] = index
            marks[index & MASK] = STARTED
            if fence is not None:
                fence()
            if index < words[REVOKED] or now_ns > words[LEASE] or process.is_closed:
                words[index_at] = 0
                process.skip(index)
                now_ns = boot_ns()
                continue
            ending = self._one(batch, index, data, now_ns)
            end_ns = boot_ns()  # and the next one's start, unless something is sent
            spent_ns = end_ns - now_ns
            if ending is None:
                marks[index & MASK] = COMPLETED
            else:
                process.report(index, ending, spent_ns)
                words[index_at] = 0
                end_ns = boot_ns()
            batch.spent_ns.append(spent_ns)
            if due(batch.spent_ns, end_ns):
                process.completions.report()
                if self.usage is not None:  # a report is due after each long run
                    self.usage.ended(batch, index, now_ns, end_ns)
                end_ns = boot_ns()
            now_ns = end_ns
            if aio.has_loop and process.waiting and not self.pauses:
                aio.advance_tasks()
                process.leave_if_forked(None)
                now_ns = boot_ns()
        return took is None

    def _one(self, batch: Batch, index: int, data: bytes, now_ns: int) -> Ending | bytes | None:
        run = batch.begin(index, data, now_ns)
        if isinstance(run, Ending):
            return run
        self.run = run
        target, raised = self.target, None
        try:
            try:
                target.armed = index
                copy_context().run(self._user_code, run)
            except BaseException as error:  # noqa: BLE001 - any exception of user code is a job outcome
                self._process.leave_if_forked(error)
                raised = judge(run, limit_behind(error))
            finally:
                target.armed = 0
                if target.asked:
                    target.disarm()
        except BaseException as error:  # noqa: BLE001 - the time limit may expire while an exception is classified
            target.disarm()
            raised = unjudged(run, error)
        if any_left():
            self._process.clean_up_loops(run.token)
        if raised is not None:
            self._process.end_transactions(run, raised)
        self._tidy(run)
        self.run = None
        if raised is None and run.made is None and not run.has_logged:
            return run.result
        return self._process.finish(run, raised)

    def _user_code(self, run: Run) -> None:
        process = self._process
        enter_job(run)
        process.memory.begin(self.at)
        if process.around is not None:
            keep_result(run, process.around[run.definition.is_async].call(run, self.aio.run))
            return
        result = call(run)
        if result is not None:
            keep_result(run, self.aio.run(result) if hasattr(result, "__await__") else result)
        if process.forked:  # saves a call
            process.leave_if_forked(None)
