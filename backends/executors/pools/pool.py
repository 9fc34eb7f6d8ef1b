"""One pool: an Executor over the worker processes that a ForkHost forks."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.pools.pool_context import PoolContext
from callboard.backends.executors.pools.processes import WorkerProcesses
from callboard.backends.executors.pools.watchdog import Watchdog
from callboard.backends.system import NS
from callboard.core.checks import seconds, whole
from callboard.core.execution.prefetch import AHEAD_MAX_S
from callboard.core.execution.runs import SLOTS_MAX, RunningJob

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.backends.executors.options import PoolOptions
    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pool_context import ForkingHost
    from callboard.core.execution.readiness import Readiness
    from callboard.core.ports import ExecutorEvents
    from callboard.core.records import AssignedRange, TakenJob, Token

_NEVER_S: Final = 4e9  # more than a century, and its ns fit into 64 bits


class ProcessPool:
    """`callboard.core.ports.Executor`.

    Made by `ForkHost.executor`. Until the first `set_lease` no lease has been granted, so jobs come back as
    NOT_STARTED. `stop` and `abandon` wait, so they must not be called from the events' callbacks.
    """

    def __init__(self, host: ForkingHost, name: str, slots: int, options: PoolOptions) -> None:
        self.host = host
        self.name = name
        self.kind = options.kind
        self._context = context = PoolContext(host, options, self._poll)
        self.lock, self.jobs = context.lock, context.jobs
        self.processes = WorkerProcesses(context, whole(slots, "slots", 0, SLOTS_MAX))
        self.watch = Watchdog(context, self.processes)

    def _poll(self, links: Sequence[ProcessLink]) -> None:
        self.watch.poll(links)

    # The contract, from any thread ------------------------------------------------------------------------------------

    def start(self, events: ExecutorEvents) -> None:
        """See Executor."""
        self._context.events = events
        self.host.io_loop.call(self.host.deliver_events)
        self.host.io_loop.call(self.processes.tend)

    @property
    def started(self) -> bool:
        """True once `start` has set the receiver of events."""
        return self._context.events is not None

    def submit(self, ranges: Sequence[AssignedRange]) -> None:
        """See Executor. A single job for an idle worker process is written to its socket from the calling thread."""
        with self.lock:
            self.jobs.accept(ranges, self.host.clock.boot_s())
            self._context.place()
            if self.jobs.extras_allowed and self.jobs.count_lost():
                self.host.io_loop.call(self.processes.tend)
            has_outcomes = self.jobs.completed or self.jobs.others
        if has_outcomes:
            self.host.io_loop.call(self._context.deliver)

    def keep_slots(self, tokens: frozenset[Token]) -> None:
        """See Executor."""
        with self.lock:
            self.jobs.keep_slots(tokens)
            self._context.place()

    def reserve_slots(self, jobs: Sequence[TakenJob]) -> None:
        """See Executor."""
        with self.lock:
            self.jobs.announced = jobs
            self._context.place()

    def capacity(self, ahead_s: float = AHEAD_MAX_S) -> int:
        """See Executor; 0 while nothing can be started."""
        with self.lock:
            slots = self.processes.ready_slots
            if self.jobs.holding or not slots:
                return 0
            processes = len(self.processes.links) and min(self.processes.wanted, slots)
            return slots + self.jobs.expectations.room(processes, slots, ahead_s)

    def readiness(self) -> Readiness:
        """See Executor."""
        with self.lock:
            now_s = self.host.clock.boot_s()
            found = self.processes.starts.ready.readiness(self.processes.slots, now_s)
            return replace(found, turns=self.jobs.check_turns(now_s))

    def recall(self) -> None:
        """See Executor."""
        with self.lock:
            self.jobs.recall(self.processes.links)
        self.host.io_loop.call(self._context.deliver)

    def withdraw(self, tokens: frozenset[Token]) -> None:
        """See Executor."""
        with self.lock:
            self.jobs.withdraw(tokens, self.processes.links)
            self._context.place()
        self.host.io_loop.call(self.processes.tend)
        self.host.io_loop.call(self._context.deliver)

    def resize(self, slots: int) -> None:
        """See Executor. Raises InvalidArgument beyond 1,000."""
        with self.lock:
            self.processes.slots = whole(slots, "slots", 0, SLOTS_MAX)
        self.host.io_loop.call(self.processes.tend)

    def set_timeout(self, timeout_s: float) -> None:
        """Set the default time limit for jobs that are sent to worker processes from now on."""
        with self.lock:
            self.jobs.timeout_s = seconds(timeout_s, "timeout", above_zero=True)

    def set_lease(self, deadline_boot_s: float) -> None:
        """See Executor."""
        with self.lock:
            self._context.lease_ns = lease_ns = max(0, int(min(deadline_boot_s, _NEVER_S) * NS))
            for link in self.processes.links:
                link.set_lease(lease_ns)

    def cancel(self, token: Token) -> None:
        """See Executor. In a worker process with several slots the job is first asked to stop, as for an overrun."""
        with self.lock:
            found = self.jobs.cancel_waiting(token) or self.watch.cancel(token)
        if found:
            self.host.io_loop.call(self._context.deliver)

    def admit(self, tokens: Sequence[Token], refused: Sequence[Token] = ()) -> None:
        """See Executor."""
        with self.lock:
            for link, timeout_s in self.jobs.admit(tokens, refused, self.processes.links):
                self._context.given(link, timeout_s)
                if link.work.kept.suspect is not None:
                    self.watch.suspect(link, link.work.kept.suspect)
            if refused:
                self.host.io_loop.call(self.processes.tend)
        if refused:
            self.host.io_loop.call(self._context.deliver)

    def running(self) -> tuple[RunningJob, ...]:
        """See Executor."""
        with self.lock:
            return tuple(
                RunningJob(job.token, job.id, job.name, link.pid, start_s, entry.number in begun)
                for link in self.processes.links
                if not link.dead
                for begun in (link.work.begun(),)
                for entry, start_s in link.work.runs()
                for job in (entry.job,)
            )

    def abandon(self) -> int:
        """See Executor."""
        self._refuse_in_io_loop("abandon")
        with self.lock:
            dropped = self.jobs.drop()
            killed = list(self.processes.links)
            for link in killed:
                dropped += link.work.drop()
                self.processes.kill(link, "abandon")
            self.lock.wait_for(lambda: all(link.dead for link in killed))
        return dropped

    def hold(self) -> None:
        """See Executor."""
        self.host.signal_stopping()
        self._hold()

    def _hold(self) -> None:
        with self.lock:
            self.jobs.hold(self.processes.links)
        self.host.io_loop.call(self._context.deliver)

    def stop(self, deadline_boot_s: float) -> None:
        """See Executor."""
        self._refuse_in_io_loop("stop")
        self._hold()
        with self.lock:
            self.processes.stopping = True
            self.host.io_loop.call(self.processes.tend)
            left_s = max(deadline_boot_s - self.host.clock.boot_s(), 0.0)
            self.lock.wait_for(lambda: not self.processes.links, left_s)
            for link in self.processes.links:
                self.processes.kill(link, "stop")
            self.lock.wait_for(lambda: not self.processes.links)
            self.host.io_loop.call(self._context.deliver)
            self.lock.wait_for(lambda: self._context.all_delivered)
        self.host.forget(self)

    def log_events(self, events: Iterable[tuple[str, Mapping[str, str | float]]]) -> None:
        """Deliver host-wide events. Runs in the I/O thread."""
        with self.lock:
            for event, fields in events:
                self._context.log_event(event, None, None, **fields)
        self._context.deliver()

    def _refuse_in_io_loop(self, what: str) -> None:
        if self.host.io_loop.here:
            raise RuntimeError(f"{what}() waits for the thread that it was called from")
