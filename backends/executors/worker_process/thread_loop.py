"""A thread pool's process: several slots, a thread for each; the main thread reads the socket."""

from __future__ import annotations

import threading
import time
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.runs.aio import AsyncRunner
from callboard.backends.executors.runs.open_transactions import Others
from callboard.backends.executors.shared_memory import RECEIVED
from callboard.backends.executors.wire import TASKS_CLEANUP_S, TASKS_GRACE_S, ToProcess
from callboard.backends.executors.worker_process.base import WorkerProcess
from callboard.backends.executors.worker_process.output import exit_on_bug
from callboard.backends.executors.worker_process.sigterm import SignalWakeup
from callboard.backends.executors.worker_process.slot import Slot
from callboard.backends.interpreter.process_state import surroundings
from callboard.backends.interpreter.statements import interrupt_statements
from callboard.backends.system import allow_thread_stack, boot_ns, waiting_for
from callboard.backends.waker import Waker

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.runs.run import Run

QUICK_NS: Final = 40_000
"""If jobs start within this time of each other, another thread costs more than it gains."""
QUICK_JOBS_MIN: Final = 8
"""The minimum number of jobs from which their speed is judged."""
_STAND_BY_S: Final = 0.002


class ThreadProcess(WorkerProcess):
    """A worker process that runs jobs concurrently, each entirely in one thread."""

    def serve(self) -> None:
        """Run jobs until the node says END."""
        self._slots: dict[int, Slot] = {}
        self._threads: list[threading.Thread] = []
        self._surplus = 0
        self._is_ending = False
        self._wakeup = ThreadWakeup(self.next_index, lambda: self._surplus > 0)
        self._lock = threading.Lock()
        waker = Waker()
        self.channel.request_drain = waker.notify
        self._resize(self.settings.slots)
        signals = SignalWakeup()
        wait = waiting_for(self.channel.sock, waker, signals.sock)
        self.ready()
        while True:
            if self.aio.has_loop:  # that of the start hooks
                self.idle_until_readable(self.channel.sock.fileno(), waker.fileno(), signals.sock.fileno())
            ready = wait()
            if signals.sock.fileno() in ready:
                signals.clear()
            if waker.fileno() in ready:
                waker.clear()
                self.channel.drain()
            if self.channel.sock.fileno() not in ready:
                continue
            for kind, *rest in self.receive(wait=False):
                if kind == ToProcess.END:
                    self._end_slots()
                    return
                self._handle(kind, rest)

    def _end_slots(self) -> None:
        """Have the slots finish the tasks that jobs have left in their loops, and wait for that."""
        self.channel.request_drain = self.channel.drain  # this thread no longer watches the waker
        self.channel.drain()
        self._is_ending = True
        self._resize(0)
        deadline_s = time.monotonic() + TASKS_GRACE_S + TASKS_CLEANUP_S
        for thread in self._threads:
            thread.join(max(deadline_s - time.monotonic(), 0.0))

    def others_than(self, run: Run) -> Others:
        """See `WorkerProcess`."""
        runs = [slot.run for slot in list(self._slots.values())]
        return Others(in_process=True, are_running=any(one is not None and one is not run for one in runs))

    def _handle(self, kind: int, rest: list[Any]) -> None:
        if kind == ToProcess.RUN:
            self.take(*rest)
            self._wakeup.wake_one()
        elif kind == ToProcess.LIMIT:
            self._limit(*rest)
        elif kind == ToProcess.GIVEN_UP:
            self.memory.words[RECEIVED] = 1
        elif kind == ToProcess.SLOTS:
            self._resize(*rest)
        elif kind == ToProcess.BATCH_TIMEOUTS:
            self.take_batch_timeouts(*rest)

    def _resize(self, slots: int) -> None:
        """Start threads, or let surplus threads exit as they become idle.

        Threads marked to exit are reused if needed again, so slot numbers stay in the range that the node reads.
        """
        with self._lock:
            self._surplus = max(len(self._slots) - slots, 0)
            self._threads = [thread for thread in self._threads if thread.is_alive()]
            free = [number for number in range(slots) if number not in self._slots]
            for number in free[: max(slots - len(self._slots), 0)]:
                slot = self._slots[number] = Slot(self, number, AsyncRunner(), surroundings.after_job)
                allow_thread_stack()  # also if the patch of threads is disabled
                thread = threading.Thread(target=self._work, args=(slot,), name=f"slot-{number}", daemon=True)
                thread.start()
                self._threads.append(thread)
            self._wakeup.size = len(self._slots)
            for slot in self._slots.values():
                slot.pauses = self._surplus > 0
        self._wakeup.wake_one()

    def _limit(self, index: int) -> None:
        """Raise TimeLimitExceeded in a job that has overrun."""
        for slot in list(self._slots.values()):
            run = slot.run
            if run is not None and run.index == index:
                message = run.stop(None if slot.aio.is_running else slot.target.thread, cancelled=not run.is_overdue)
                if not slot.aio.cancel(message):
                    slot.target.interrupt(index)
                    run.leftovers.programs.kill(only_awaited=True)  # nothing else ends a thread's wait for one
                interrupt_statements(run.token, run.leftovers)
                return

    def _work(self, slot: Slot) -> None:
        """Run a slot's thread."""
        wakeup, idle, was_woken = self._wakeup, IdleThread(slot.aio), False
        slot.target.arm(0)
        try:
            while not self._leaves(slot):
                if not slot.work(wakeup.acknowledge if was_woken else None) and was_woken:
                    wakeup.acknowledge()
                self.completions.report()
                was_woken = wakeup.wait(idle)
                self.leave_if_forked(None)
        except BaseException:  # noqa: BLE001 - jobs' own exceptions were handled before
            exit_on_bug()
        if was_woken:
            wakeup.acknowledge()
        self.finish_tasks(slot.aio.run, slot.aio.tasks)
        if not self._is_ending:  # a stop hook may still close a client that belongs to this loop
            slot.aio.close()

    def _leaves(self, slot: Slot) -> bool:
        """Remove this slot and return True if there are still too many."""
        if not (self._surplus or slot.pauses):
            return False
        with self._lock:
            if not self._surplus:
                slot.pauses = False
                return False
            self._surplus -= 1
            del self._slots[slot.number]
            self._wakeup.size = len(self._slots)
            return True


# The wake-up policy for a worker process's threads. Quick jobs finish soonest on one thread: more would only contend
# for the GIL and fragment the ranges of completed jobs. So while jobs wait and slots are idle, one slot is woken, and
# it wakes the next once it has a job. If the others are making quick progress without it, it stands by until they slow
# down.


def held_lock() -> threading.Lock:
    """Return a held lock, which is released to wake the thread that waits on it."""
    wake_lock = threading.Lock()
    wake_lock.acquire()
    return wake_lock


class IdleThread:
    """A slot's thread while it has no job. If it has an event loop, it runs that meanwhile."""

    def __init__(self, aio: AsyncRunner) -> None:
        self.aio = aio
        self._lock = held_lock()

    def wait(self) -> None:
        """Wait until `wake` is called."""
        if self.aio.has_loop:
            self.aio.idle_until(lambda: not self._lock.locked())
        self._lock.acquire()

    def wake(self) -> None:
        """End the wait, from any thread."""
        self._lock.release()
        if self.aio.has_loop:
            self.aio.wake()


class ThreadWakeup:
    """The idle threads of a worker process. Thread-safe.

    Attributes:
        size: The total number of threads.
    """

    def __init__(self, next_index: Callable[[], int], has_surplus: Callable[[], bool]) -> None:
        """Take two callbacks: for the first waiting job's index (or 0), and for whether a thread should exit."""
        self.size = 0
        self._next_index = next_index
        self._has_surplus = has_surplus
        self._lock = threading.Lock()
        self._idle: list[IdleThread] = []
        self._is_waking = False
        self._seen = (0, 0)  # the next index, and when it was observed
        self._standby_lock = held_lock()

    def wake_one(self) -> None:
        """Wake one thread if there is work. Pick the most recently active, which is still in the CPU caches."""
        with self._lock:
            while self._idle and not self._is_waking and ((index := self._next_index()) or self._has_surplus()):
                idle = self._idle.pop()
                # A task may block that thread for long, so it is not relied on to wake the next.
                self._is_waking = not (idle.aio.has_loop and idle.aio.is_in_task)
                self._seen = index, boot_ns()
                self._standby_lock.acquire(blocking=False)
                idle.wake()

    def acknowledge(self) -> None:
        """Report that the woken thread has taken a job or found none, and wake the next."""
        self._is_waking = False
        self.wake_one()

    def wait(self, idle: IdleThread) -> bool:
        """Wait until there is work. Return True if this thread was woken, in which case it must call `acknowledge`."""
        with self._lock:
            if self._next_index() or self._has_surplus():
                return False
            self._idle.append(idle)
            if self._standby_lock.locked():  # a thread that stands by must not count on this one
                self._standby_lock.release()
        idle.wait()
        while self._others_keep_up():
            self._standby_lock.acquire(timeout=_STAND_BY_S)
        return True

    def _others_keep_up(self) -> bool:
        (before, before_ns), index = self._seen, self._next_index()
        if not before or index - before < QUICK_JOBS_MIN or len(self._idle) + 1 >= self.size:
            return False
        now_ns = boot_ns()
        self._seen = index, now_ns
        return now_ns - before_ns < (index - before) * QUICK_NS
