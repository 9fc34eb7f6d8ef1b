"""The scheduler of an async job's steps and waits. `docs/internals/durable.md` has its rules.

Each stays pending until its turn. Outcomes are delivered to the job one at a time, and their order is stored, so a
replay decides each race as the first run did. The job sleeps when none of its tasks can proceed.
"""

from __future__ import annotations

import asyncio
import heapq
import itertools
from collections import Counter
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.durable import stops
from callboard.backends.durable.async_batches import try_batched, write_history
from callboard.backends.durable.step_calls import StepCall
from callboard.backends.durable.step_history import read_store_time, write_together
from callboard.backends.interpreter.async_tasks import (
    Task,
    is_settled,
    job_tasks,
    mute_error,
    mute_shield,
    reach,
    settle,
    siblings_of,
    sleep_s,
    unwind,
)
from callboard.backends.interpreter.async_timeouts import Timeout, main_task, timeouts_of
from callboard.backends.interpreter.frames import lies_in_task
from callboard.core.checks import DELAY_MAX_S
from callboard.core.durable.events import Awaited
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import Asleep, StaleToken, StoreUnavailable, in_words
from callboard.core.execution.error_groups import causes_of, parts_of
from callboard.core.kv.values import NUMBER_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Sequence

    from callboard.backends.durable.async_children import AsyncChildren
    from callboard.backends.durable.job_waits import JobWaits
    from callboard.backends.durable.run_state import RunState
    from callboard.backends.durable.waits import Rank, Wait

_CHECK_S: Final = 0.05
"""The polling interval for tasks that are busy outside steps, since nothing signals that they are done."""
_POLL_S: Final = 0.5
"""The interval between reads of the store while the job waits and can't sleep."""
_BACKGROUND_S: Final = 1.0
"""The longest time for which a task that nothing awaits delays the job."""
_UNWIND_S: Final = 5.0


@dataclass(slots=True, eq=False)
class _Turn:
    """A pending step or wait. If `is_live`, its outcome is new in this run, so no stored order applies."""

    wait: Wait
    future: asyncio.Future[None]
    is_live: bool

    @property
    def key(self) -> str:
        return self.wait.call.key

    @property
    def is_over(self) -> bool:
        return self.future.done()


class Scheduler:
    """The scheduler of one run in one event loop."""

    def __init__(self, state: RunState, waits: JobWaits) -> None:
        self._state, self._history, self._waits = state, state.history, waits
        self._loop = asyncio.get_running_loop()
        main = main_task.get()
        self._main = main if main is not None and main.get_loop() is self._loop else None  # None: the job's own loop
        self._timeouts = timeouts_of(state.context)
        self._names: dict[Task, str] = {}
        self._steps: dict[Task, StepCall] = {}
        self._failed: list[Wait] = []  # those that have raised in a task other than the job's own
        self._cancelled_s: dict[StepCall, float] = {}
        self._turns: set[_Turn] = set()
        self._new: list[_Turn] = []
        self._waiting: list[_Turn] = []
        self._starts: list[_Turn] = []
        # Outcomes with a stored order come first, then the others by the store's clock.
        self._ready: list[tuple[bool, Rank, int, _Turn | Timeout]] = []
        self._queued: set[Timeout] = set()
        self._count = itertools.count()
        self._ordinals = Counter[str]()
        self._changed = asyncio.Event()
        self._children: AsyncChildren | None = None  # until the job calls one
        self._step_ended: asyncio.Event | None = None  # until the job returns before one of its steps
        self._driver: Task | None = None
        self._busy_since: dict[Task, float] = {}
        self._unwound: Sequence[Task] = ()
        self._polled_s = 0.0
        self._skipped_calls = 0
        self._closing = self._is_loaded = self._is_advancing = False

    # For the job's tasks

    @contextmanager
    def awaiting(self, wait: Wait) -> Generator[None]:
        """Record that the current task is in this step or wait."""
        task = wait.call.task = asyncio.current_task()
        if task is None or self._closing:
            raise asyncio.CancelledError
        self._names[task] = wait.name
        if task is not self._main:
            wait.call.find_siblings = partial(siblings_of, task)
        if isinstance(wait, StepCall):
            self._steps[task] = wait
            wait.cancels = task.cancelling()
        elif wait.primitive == "run" and self._children is None:
            from callboard.backends.durable.async_children import AsyncChildren  # noqa: PLC0415 - few jobs have any

            self._children = AsyncChildren(self._state, self._waits, self._changed)
        try:
            yield
        except asyncio.CancelledError:
            if self._unwound:
                mute_shield(task)
                self._state.check_going()
            raise
        else:
            if task is not self._main and wait.has_failed:
                self._failed.append(wait)
        finally:
            self._state.concurrent |= task is not self._main
            del self._names[task]
            self._steps.pop(task, None)
            self._notify()
            if self._driver is None or self._driver.done():
                self._timeouts.listeners.pop(self._loop, None)

    async def begin_step(self, step: StepCall) -> None:
        """Wait for a step's first turn. A new step that has nothing to take turns with begins at once."""
        if not self._is_loaded and self._history.is_unread_and_empty:
            self._is_loaded = self._history.read_if_empty()
        if self._is_loaded and not (step.has_outcome or step.may_block) and self._needs_no_turn():
            self._state.commit([step.name])
            if not self._history.is_dirty:
                self._timeouts.listeners[self._loop] = self._wake  # another task may yet set one around the step
                return
        await self.turn(step)

    async def end_attempt_of(self, step: StepCall) -> None:
        """Wait until a step's result is stored and the job may have it, or for the step's next attempt."""
        if self._history.is_unwritten(step.name) and not step.call.in_transaction and self._is_alone():
            await try_batched(write_together, self._history)
            if step.is_in_memory and self._needs_no_turn():
                step.take(self._waits.seen)
                return
        await self.turn(step, is_live=True)

    def _needs_no_turn(self) -> bool:
        """Return True if the driver would grant the current task's turn at once, and store no order."""
        state, main = self._state, self._main
        if self._turns or self._is_advancing or self._timeouts.all or self._closing or self._unwound:
            return False
        return (
            main is not None
            and len(self._names) == 1
            and main in self._names
            and not main.cancelling()
            and not state.stopped_attempts
            and state.ending() is None
            and self._history.calls.get() <= state.calls
            and is_settled(self._loop)
        )

    async def turn(self, wait: Wait, *, is_live: bool = False) -> None:
        """Wait until the job may have the outcome, or a step may begin its next attempt."""
        turn = _Turn(wait, self._loop.create_future(), is_live)
        self._turns.add(turn)
        self._new.append(turn)
        self._wake()
        try:
            await turn.future
        finally:
            self._turns.discard(turn)

    def _notify(self) -> None:
        self._changed.set()
        if self._step_ended is not None:
            self._step_ended.set()
        if self._children is not None:
            self._children.interrupt()

    def _wake(self) -> None:
        self._notify()
        if self._driver is None or self._driver.done():
            self._timeouts.listeners[self._loop] = self._wake
            self._driver = self._loop.create_task(self._drive(), name="callboard-steps")

    def has_caused(self, error: BaseException) -> bool:
        """Return True if this error is only the job's tasks being ended by this scheduler."""
        return bool(self._unwound) and all(isinstance(one, asyncio.CancelledError | Asleep) for one in parts_of(error))

    def end_attempt(self, error: BaseException) -> None:
        """Forget the timeout that has ended the attempt, so that it restarts in the next one."""
        timed_out = any(
            type(one) is TimeoutError
            and isinstance(one.__context__, asyncio.CancelledError)
            and not self._state.is_failure(one)
            for one in causes_of(error).values()
        )
        if timed_out and (key := self._timeouts.last_fired):
            self._history.order.drop(key)
            self._history.deadlines_ms.drop(key)

    def is_only_task(self) -> bool:
        """Return True if the job has no task but the current one."""
        return len(self._names) == 1 and all(task is self._driver for task in job_tasks())

    async def finish(self, *, may_start: bool) -> None:
        """After the job has returned, let its tasks end their steps, and push the children that they have called."""
        failed_before = len(self._failed)
        if may_start or self._names:
            await settle()
        await self._finish_steps()
        self._closing = True
        if self._children is not None:
            await self._children.write_results()
        if children := [turn.wait for turn in self._turns if turn.wait.primitive == "run" and not turn.is_over]:
            await self._state.with_retries_async(self._history.read)
            self._state.load()
            await self._state.with_retries_async(partial(self._waits.prepare, children))
        if self._children is not None:
            # A task that has just got its turn has not run yet, so its wait is not among the failed ones.
            granted = [turn.wait for turn in self._turns if turn.is_over and not turn.future.cancelled()]
            self._report_failed_pushes(
                self._failed[:failed_before], [*self._failed[failed_before:], *granted, *children]
            )

    async def _finish_steps(self) -> None:
        """Wait for the steps of tasks that the job has neither awaited nor cancelled. Refuse it if one takes long."""
        wait_s = min(stops.WAIT_MAX_S, self._state.left_s() / 2)  # a timeout would not name the step
        until_s = self._loop.time() + wait_s
        while steps := {task: one for task, one in self._steps.items() if not task.cancelling()}:
            if self._loop.time() >= until_s:
                for task in steps:
                    task.cancel()
                self._state.refuse(
                    f"the job returned while a task was in its step {next(iter(steps.values())).name!r}, which has not "
                    f"ended {wait_s:.3g} s later and is cancelled: await that task, or cancel it yourself"
                )
            ended = self._step_ended = asyncio.Event()
            timer = self._loop.call_at(until_s, ended.set)  # an asyncio timeout would be stored like the job's own
            try:
                await ended.wait()
            finally:
                timer.cancel()
            await settle()

    def _report_failed_pushes(self, before_return: Sequence[Wait], after_return: Sequence[Wait]) -> None:
        """Raise the error of a push that the job could not see. Only warn if it has handled another one."""
        # `gather` raises only its first error, so the job can't catch the others.
        is_handled = any(
            self._is_unpushed(wait)
            and wait.call.error is not None
            and not lies_in_task(wait.call.error, wait.call.task)
            for wait in before_return
        )
        for child in after_return:
            if child.error is not None and self._is_unpushed(child):
                if not is_handled:
                    raise child.error
                self._state.add_warning(
                    "push_dropped",
                    child.name,
                    (
                        f"the child {child.name!r} was not pushed, and the job has seen only another child's error: "
                        f"{in_words(child.error)}; to get each error, use gather(..., return_exceptions=True)"
                    ),
                )

    def _is_unpushed(self, wait: Wait) -> bool:
        return wait.primitive == "run" and not self._history.pushed.has(wait.name)

    async def close(self, *, finish_steps: bool) -> None:
        """End the run's part in this loop, at once or after the steps that the job has called."""
        self._closing = True
        self._notify()
        if self._main is not None and self._main in self._unwound:
            with suppress(asyncio.CancelledError):  # a cancel of `unwind` that is still to come
                await asyncio.sleep(0)
            while self._main.cancelling():
                self._main.uncancel()
        try:
            if finish_steps and self._driver is not None:
                await asyncio.wait([self._driver], timeout=max(0.0, self._state.left_s()))
                if tasks := [task for task in self._unwound if task is not self._main]:
                    await asyncio.wait(tasks, timeout=_UNWIND_S)
        finally:
            self._timeouts.listeners.pop(self._loop, None)  # a driver that has not begun runs no `finally`
            for task in filter(None, (self._driver, *self._names)):
                task.cancel()
            for step in self._steps.values():
                if step.call.attempt is not None and not step.call.attempt.has_ended:
                    step.call.attempt.stop()

    # The driver

    async def _load(self) -> None:
        if self._history.is_unread_and_empty and not self._history.read_if_empty():
            await try_batched(read_store_time, self._history)
            self._history.read_if_empty()
        if not self._history.is_read:
            await self._state.with_retries_async(self._history.read)
        self._state.load()
        self._is_loaded = True

    async def _drive(self) -> None:
        try:
            await self._load()
            while not self._unwound:
                await settle()
                self._changed.clear()
                self._name_timeouts()
                if not self._names and (self._closing or not self._named_timeouts()):
                    return
                if len(self._steps) == 1 and not (self._turns or self._timeouts.all) and self._is_alone():
                    return  # until there is something to decide again
                self._is_advancing = True
                has_advanced = await self._advance()
                self._is_advancing = False
                if not has_advanced:
                    await self._pause()
        except Asleep as asleep:  # until an earlier job with this id is undone
            self._unwind(partial(Asleep, *asleep.args))
        except Exception as error:  # noqa: BLE001 - it ends the run: as an outcome it would win a race
            self._state.broken = broken = error
            self._unwind(lambda: broken)
        finally:
            if not self._names or self._unwound or self._closing:
                self._timeouts.listeners.pop(self._loop, None)
            for timeout in self._own_timeouts():
                if timeout.expired:
                    timeout.fire()

    async def _pause(self) -> None:
        timer = self._loop.call_later(_CHECK_S if not self._steps_run() else _POLL_S, self._changed.set)
        try:
            await self._changed.wait()
        finally:
            timer.cancel()

    def _steps_run(self) -> bool:
        return len(self._names) > len(self._turns) or self._state.threads > 0

    async def _advance(self) -> bool:
        """Take the next action. Return False if there is nothing to do now."""
        self._state.concurrent |= not self._is_alone()
        while self._ready and self._ready[0][-1].is_over:
            heapq.heappop(self._ready)
        if any(turn.wait.primitive != "step" for turn in self._new) and self._is_stopping():
            return False  # a child may be the fallback of a stopped step
        if self._new:
            if not await self._prepare() and not self._timeouts.all:
                return await self._advance()  # no task has run or been woken, so none has to settle
        elif self._is_time_to_poll():
            await self._state.with_retries_async(partial(self._waits.poll, [turn.wait for turn in self._waiting]))
            self._sort_waiting()
        elif self._ready:
            is_live, rank, _, _ = self._ready[0]
            if self._is_replaying(None if is_live else rank[1]):
                return False
            await self._deliver(heapq.heappop(self._ready)[-1], is_live=is_live)
        elif self._starts and self._state.sleeping is None:
            if self._is_replaying(None) or self._is_stopping():
                return False
            await self._start_steps()
        else:
            return await self._sleep()
        return True

    def _is_stopping(self) -> bool:
        """Return True while a cancelled step still works. Libraries hold a cancel back until their thread has ended."""
        if self._state.execution.stopped is not None:  # only cleanup is left, and that has no time to wait
            return False
        now_s = self._loop.time()
        self._cancelled_s = {
            step: self._cancelled_s.get(step, now_s)
            for task, step in self._steps.items()
            if task.cancelling() > step.cancels and step.call.inner is not None
        }
        for step, since_s in self._cancelled_s.items():
            if now_s - since_s <= stops.WAIT_MAX_S:
                return True
            stops.report_running(self._state, step.name)
        return bool(self._state.stopped_attempts and stops.unfinished(self._state))

    def _is_alone(self) -> bool:
        """Return True if only the job's own task awaits something: then there is no order to store."""
        return len(self._names) <= 1 and all(task is self._main for task in self._names) and not self._named_timeouts()

    async def _prepare(self) -> bool:
        """Sort the new turns. Return True if that had to wait for the store."""
        turns, self._new = [turn for turn in self._new if not turn.is_over], []
        if waits := [turn.wait for turn in turns if not isinstance(turn.wait, StepCall) or turn.wait.may_block]:
            if self._children is None or not await self._children.push(waits):
                await self._state.with_retries_async(partial(self._waits.prepare, waits))
            if not self._waiting:
                self._polled_s = self._loop.time()
        self._sort(turns)
        return bool(waits)

    def _sort(self, turns: Sequence[_Turn]) -> None:
        for turn in turns:
            turn.wait.is_beside_step = bool(self._steps)
            if (rank := self._waits.rank(turn.wait)) is None:
                turn.is_live = True
                self._waiting.append(turn)
            elif isinstance(turn.wait, StepCall) and not turn.wait.has_outcome:
                self._starts.append(turn)
            else:
                self._enqueue(turn, rank, is_live=turn.is_live)

    def _enqueue(self, outcome: _Turn | Timeout, rank: Rank, *, is_live: bool) -> None:
        is_live = is_live or not self._history.order.has(outcome.key)
        rank = rank if is_live else self._history.order.get(outcome.key)
        heapq.heappush(self._ready, (is_live, rank, next(self._count), outcome))

    def _is_time_to_poll(self) -> bool:
        timeouts = [one for one in self._named_timeouts() if one not in self._queued]
        if any(map(self._is_due, timeouts)):
            return True  # an outcome may have arrived before the deadline
        if self._loop.time() - self._polled_s < _POLL_S:
            return False
        self._waiting = [turn for turn in self._waiting if not turn.is_over]
        return bool(self._waiting) or any(one.until_ms for one in timeouts)

    def _sort_waiting(self) -> None:
        self._polled_s = self._loop.time()
        turns, self._waiting = [turn for turn in self._waiting if not turn.is_over], []
        self._sort(turns)
        for timeout in self._named_timeouts():
            if timeout not in self._queued and self._is_due(timeout):
                self._queued.add(timeout)
                self._enqueue(timeout, (self._deadline_ms(timeout, self._history.now_ms()), NUMBER_MAX), is_live=True)

    def _is_replaying(self, calls: int | None) -> bool:
        """Return True if the job is still on its way to a call that it had made by this point in an earlier run."""
        behind = (self._history.calls.get() if calls is None else calls) - self._state.calls
        if behind <= self._skipped_calls:
            return False
        if not self._closing and self._is_busy(to_sleep=False):
            return True
        self._skipped_calls = behind  # its code has changed, or a step is tried again
        return False

    async def _deliver(self, outcome: _Turn | Timeout, *, is_live: bool) -> None:
        if isinstance(outcome, _Turn):
            try:
                await self._take(outcome)
            except StaleToken, StoreUnavailable:
                raise
            except Exception as error:  # noqa: BLE001 - it is raised in the task that waits
                if not outcome.is_over:
                    outcome.future.set_exception(error)
        if outcome.is_over:
            return
        if is_live and not self._is_alone():
            self._state.stage_order(outcome.key)
        if isinstance(outcome, _Turn):
            outcome.future.set_result(None)
        else:
            outcome.fire()

    async def _take(self, turn: _Turn) -> None:
        if isinstance(turn.wait, StepCall):
            await self._take_step(turn.wait, is_live=turn.is_live)
        elif turn.wait.primitive == "run" and self._children is not None:
            # In the job's own loop, no `finish` would write the result of a race's winner.
            following = self._ready[0][-1] if self._ready and self._main is not None else None
            await self._children.take(turn.wait, following.wait if isinstance(following, _Turn) else None)
        else:
            await self._state.with_retries_async(partial(self._waits.take, turn.wait))

    async def _take_step(self, step: StepCall, *, is_live: bool) -> None:
        if self._history.is_unwritten(step.name):
            await try_batched(write_together, self._history)
        if step.is_in_memory and not (is_live and step.has_failed):
            step.take(self._waits.seen)
        else:
            await self._state.with_retries_async(partial(step.take, self._waits.seen))

    async def _start_steps(self) -> None:
        turns, self._starts = [turn for turn in self._starts if not turn.is_over], []
        if turns:
            self._state.commit([turn.wait.name for turn in turns])
        await write_history(self._state)
        for turn in turns:
            if not turn.is_over:
                turn.future.set_result(None)

    # Timeouts

    def _own_timeouts(self) -> list[Timeout]:
        return [
            one
            for one in self._timeouts.all
            if one.task is not None and one.task.get_loop() is self._loop and not one.is_over
        ]

    def _named_timeouts(self) -> list[Timeout]:
        return [one for one in self._own_timeouts() if one.key]

    def _name_timeouts(self) -> None:
        """Name each timeout after a step or wait within it, and fire those that have none."""
        for timeout in self._timeouts.all:
            if timeout.until_ms is not None and timeout.is_over and not timeout.fired:
                self._history.deadlines_ms.drop(timeout.key)  # its block has ended in time
        self._timeouts.all = [one for one in self._timeouts.all if not one.is_over]
        for timeout in self._own_timeouts():
            if not timeout.is_named and timeout.task is not None:
                self._name(timeout, timeout.task)
            if timeout.expired and not timeout.key:
                timeout.fire()

    def _name(self, timeout: Timeout, task: Task) -> None:
        within = reach([task], self._names)
        if within.signalled and not within.names and task in reach(self._roots(), self._names).tasks:
            within.names = set(self._names.values())
        for name in sorted(within.names - timeout.names):
            self._ordinals[name] += 1
            key = f"timeout {self._ordinals[name]} {name}"
            if not timeout.key or self._history.deadlines_ms.has(key) or self._history.order.has(key):
                timeout.key = key
        timeout.names |= within.names
        # A branch that is still busy may have been the first one in an earlier run.
        timeout.is_named = bool(timeout.key) and not within.busy
        timeout.until_ms = self._history.deadlines_ms.get(timeout.key) or None
        if timeout.until_ms is not None:
            timeout.resume(self._loop.time() + (timeout.until_ms - self._history.now_ms()) / 1000)
        elif timeout.key and timeout.extends_stored:  # the deadline from which it was computed is dropped
            timeout.until_ms = self._deadline_ms(timeout, self._history.now_ms())
            self._history.deadlines_ms.put(timeout.key, timeout.until_ms)
        if timeout not in self._queued and self._history.order.has(timeout.key):
            self._queued.add(timeout)
            self._enqueue(timeout, (0, 0), is_live=False)

    def _is_due(self, timeout: Timeout) -> bool:
        now_ms = max(self._waits.seen.now_ms, self._history.read_ms)
        return timeout.expired or (timeout.until_ms is not None and timeout.until_ms <= now_ms)

    def _deadline_ms(self, timeout: Timeout, now_ms: int) -> int:
        return timeout.until_ms or now_ms + round(min(timeout.due_s - self._loop.time(), DELAY_MAX_S) * 1000)

    # Going to sleep

    def _roots(self) -> list[Task]:
        return job_tasks() if self._main is None else [self._main]

    def _is_busy(self, *, to_sleep: bool) -> bool:
        """Return True if a task of the job works outside any step, and is still worth waiting for."""
        awaited, now_s = reach(self._roots(), self._names), self._loop.time()
        if to_sleep and self._main is not None and not (awaited.names or awaited.signalled):
            return True  # the job does not await any of its waits yet
        busy = awaited.busy | reach(job_tasks(), self._names).busy
        self._busy_since = {task: self._busy_since.get(task, now_s) for task in busy}
        left_s, longest_s = self._state.left_s(), max(map(sleep_s, awaited.busy), default=0.0)
        if to_sleep and longest_s >= self._state.context.timeout_s / 2:
            self._state.refuse(
                f"asyncio.sleep({longest_s:g}) beside {min(self._names.values())!r} would not outlast "
                "the job's sleep: use `await job.asleep(name, seconds)`"
            )
        # An awaited task gets half of the job's time: it may be a heartbeat that never ends.
        return any(
            now_s - since_s < (left_s if task in awaited.busy or awaited.signalled else _BACKGROUND_S)
            for task, since_s in self._busy_since.items()
        )

    async def _sleep(self) -> bool:
        """Put the job to sleep if none of its tasks can proceed. Return False if one can."""
        if self._steps_run() or not self._turns:
            return False
        if self._closing:
            for turn in self._turns:
                turn.future.cancel()
            return True
        sleeping = self._state.sleeping  # by a plain wait, in a thread
        if sleeping is None:
            waits = [turn.wait for turn in self._waiting if not turn.is_over]
            if (is_waiting := await self._wait_for_children(waits)) or not waits or self._is_busy(to_sleep=True):
                return is_waiting
            if waits[0].primitive == "take" and self._is_alone():
                await self._state.with_retries_async(waits[0].wait_in_slot)
                self._sort_waiting()
                if self._ready or self._changed.is_set():
                    return True
            deadlines = await self._store_deadlines()
            if self._children is not None:
                self._children.mark_gathered(waits)
            await self._state.with_retries_async(partial(self._waits.announce, waits, deadlines))
            self._sort_waiting()
            if self._ready or self._starts or self._changed.is_set() or self._is_busy(to_sleep=True):
                return True
            sleeping = self._waits.fall_asleep([*(one for wait in waits for one in wait.awaited()), *deadlines])
        self._unwind(sleeping.leave)
        return True

    async def _wait_for_children(self, waits: Sequence[Wait]) -> bool:
        """Wait in the slot, unless a timeout's deadline has to be stored. Return True if there is more to decide."""
        if self._children is None or not waits or self._timeouts.all:
            return False
        if has_waited := await self._children.wait_in_slot(waits, is_alone=self._is_alone()):
            self._sort_waiting()
        return has_waited or self._changed.is_set()

    def _unwind(self, error: Callable[[], BaseException]) -> None:
        own = {*job_tasks(), *self._names}
        # Other tasks may be a library's, such as the workers of a connection pool.
        roots = [*(task for task in own if reach([task], self._names).names), *self._roots()]
        self._unwound = [task for task in reach(roots, self._names).tasks if task in own]
        for timeout in self._named_timeouts():
            timeout.handle.cancel()
        if self._state.sleeping is not None:
            for wait in self._failed:  # the replay raises these errors again
                mute_error(wait.call.task)
        unwind(self._unwound, error)

    async def _store_deadlines(self) -> list[Awaited]:
        if any(one.until_ms is None for one in self._named_timeouts()):
            await self._state.with_retries_async(partial(self._waits.poll, []))
        now_ms, deadlines = self._waits.seen.now_ms, list[Awaited]()
        for timeout in self._named_timeouts():
            timeout.until_ms = self._deadline_ms(timeout, now_ms)
            self._history.deadlines_ms.put(timeout.key, timeout.until_ms)
            deadlines.append(
                Awaited(
                    WaitKind.TIME,
                    f"timeout of {min(timeout.names)}",
                    now_ms,
                    timeout.until_ms,
                    self._state.context.job_id,
                )
            )
        return deadlines
