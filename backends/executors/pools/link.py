"""The node's side of one worker process, from the fork to the exit."""

from __future__ import annotations

import math
import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.executors.pools.process_socket import ProcessSocket
from callboard.backends.executors.pools.process_work import ProcessWork
from callboard.backends.executors.shared_memory import CELL_READS, CHECK, LEASE, RING, SharedState
from callboard.backends.executors.usage import UsageWatch
from callboard.backends.executors.worker_process.raw_output import RawOutput
from callboard.core.execution.lost_jobs import Extra
from callboard.core.execution.prefetch import HELD_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from callboard.backends.executors.hosts.io_loop import IoLoop, Timer
    from callboard.backends.executors.shared_memory import Barrier, ProcessFiles
    from callboard.core.ports import Clock

_UNSKIPPED_MAX: Final = RING - HELD_MAX
"""The number of revoked jobs, not yet skipped by the worker process, at which it gets no more."""


class ProcessPolls:
    """The node's scheduled polls of one worker process.

    Attributes:
        poll_soon: A poll of it is scheduled.
        relies: While it has more work, it leaves completions for that poll to find.
        limit: The scheduled check of its time limits.
        watches_queue: That check comes soon enough for the jobs that are queued in it.
        last_queued: The index of a queued job, and when that was the last in its queue.
        no_run_since: While it has jobs and runs none: its counts of ended and received jobs, and since when.
        shortest_s: The shortest time limit among the jobs sent since it was last empty.
    """

    def __init__(self, memory: SharedState, barrier: Barrier) -> None:
        self._memory = memory
        self._barrier = barrier
        self.poll_soon = False
        self.relies = False
        self.limit: Timer | None = None
        self.watches_queue = False
        self.last_queued: tuple[int, float] | None = None
        self.no_run_since: tuple[tuple[int, int], float] | None = None
        self.shortest_s = math.inf
        self._cell_reads = CELL_READS if barrier.cross() else 1  # without a barrier a cell may be read too early

    def rely(self, *, on_polls: bool) -> None:
        """Allow or forbid the worker process to leave completions for a later poll to find.

        A poll after forbidding it finds all unreported completions. Without a memory barrier, the time between the two
        ensures that: it is longer than any write takes to become visible.
        """
        if on_polls != self.relies:
            self.relies = on_polls
            self._memory.words[CHECK] = self._cell_reads if on_polls else 0
            if not on_polls:
                self._barrier.cross()

    def forget_limit(self) -> None:
        """Cancel an idle worker process's time-limit check, as its next job's limit is not known yet."""
        self.shortest_s = math.inf
        if self.limit is not None:
            self.limit.cancel()
            self.limit = None


@dataclass(slots=True)
class ResidentMemory:
    """A worker process's memory when it became ready, which a replacement would need too, and at the last reading."""

    initial_bytes: int = 0
    last_bytes: int = 0
    read_at_s: float = 0.0


@dataclass(slots=True)
class ProcessStart:
    """A worker process's way to being ready.

    Attributes:
        slot: Its slot's number, with the process executor.
        awaits_slot: It waits with its hooks until the worker process that it replaces has exited.
        error: Why it failed to start, if known.
    """

    slot: int | None = None
    since_s: float = 0.0
    awaits_slot: bool = False
    error: str = ""


class ProcessLink:
    """One worker process. The pool's lock guards its jobs, and its descriptors belong to the I/O thread.

    Attributes:
        pid: 0 until it is forked.
        ready: It has reported that it is ready.
        is_extra: It runs only lost jobs, beside the process that the pool's other jobs share.
        draining: It gets no more jobs, and exits once it is empty.
        ending: It was asked to exit.
        standby_for: The worker process that it replaces. It gets no jobs until that one is empty.
        given_up: One of its jobs can't be stopped, so it is killed when the others have ended.
        last_ends: Once it is retiring, the outcomes that are held back until it has ended with its programs.
        exiting: Its process has exited, and its descendants are being searched for.
        dead: Its process has exited, and its jobs have been handled.
    """

    def __init__(self, ident: int, slots: int, io_loop: IoLoop, barrier: Barrier, files: ProcessFiles) -> None:
        """Take over the worker process's socket, shared memory and pipes."""
        self.ident = ident
        self.pid = 0
        self.pidfd = -1
        self.start = ProcessStart()
        self.ready = False
        self.is_extra = False
        self.draining = False
        self.ending = False
        self.exiting = False
        self.dead = False
        self.recycle = False
        self.standby_for: ProcessLink | None = None
        self.killed_for = ""
        self.given_up = False
        self.last_ends: list[list[Any]] | None = None
        self.outputs: list[RawOutput] = []
        self._io_loop = io_loop
        self.memory, self.worker_fds = files.memory, files.worker_fds
        self.socket = ProcessSocket(files.sock, io_loop)
        self.work = ProcessWork(slots, self.socket, files.memory, barrier)
        self.polls = ProcessPolls(files.memory, barrier)
        self.usage = UsageWatch(files.memory)
        self.rss = ResidentMemory()
        self._pipes = {"stdout": files.stdout, "stderr": files.stderr}

    def read_output(
        self,
        clock: Clock,
        lines_per_s: int,
        line_max: int,
        on_output: Callable[[str, list[str], int], None],
    ) -> None:
        """Begin to read the worker process's descriptors 1 and 2."""
        for name, fd in self._pipes.items():
            output = RawOutput(fd, self._io_loop, clock, lines_per_s, line_max, partial(on_output, name))
            output.start()
            self.outputs.append(output)
        self._pipes = {}

    def close_worker_fds(self) -> None:
        """Close our copies of the worker process's descriptors, now that it has its own. Idempotent."""
        for fd in self.worker_fds:
            os.close(fd)
        self.worker_fds = ()

    def close(self) -> None:
        """Drain the pipes, and release all resources."""
        self.close_worker_fds()
        self.polls.forget_limit()
        self.socket.close()
        for output in self.outputs:
            output.close()
        for fd in self._pipes.values():
            os.close(fd)
        self._pipes = {}
        if self.pidfd >= 0:
            self._io_loop.watch(self.pidfd, None)
            os.close(self.pidfd)
            self.pidfd = -1
        self.memory.close()

    @property
    def accepts_jobs(self) -> bool:
        """Return True if it may be given any job."""
        closed = self.draining or self.work.alone or self.dead or self.killed_for or self.standby_for is not None
        return self.ready and not (closed or self.is_extra) and self.work.unskipped < _UNSKIPPED_MAX

    def set_lease(self, deadline_ns: int) -> None:
        """See Executor.set_lease."""
        self.memory.words[LEASE] = deadline_ns


def extras_among(links: Iterable[ProcessLink]) -> dict[ProcessLink, Extra]:
    """Return the extra processes that are starting or accept jobs, each with its state."""
    return {
        link: Extra(link.ready, link.work.taken, link.work.alone)
        for link in links
        if link.is_extra and not (link.draining or link.killed_for)
    }
