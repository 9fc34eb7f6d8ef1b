"""The memory limit of worker processes and their programs. It counts memory in use, beyond what the app's start took.

No limit of the kernel does that without a cgroup, so the node polls: the closer a process is to its limit, the sooner.
An allocation that is far too large is refused beforehand: once it is granted, only a kill can stop its filling.
"""

from __future__ import annotations

import errno
import os
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.executors.options import MIB
from callboard.backends.executors.pools.pool_jobs import OVER_MEMORY
from callboard.backends.system import LINUX, block_allocations, limit_reservations, used_bytes

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pool_context import PoolContext
    from callboard.core.records import ErrorRecord

TICK_S: Final = 0.25
_FILL_BYTES_PER_S: Final = 2 << 30
"""About the rate at which one thread can fill new memory."""
_POLL_MIN_S: Final = 0.02
_POLL_MAX_S: Final = 5.0
_LIST_S_PER_SLOT: Final = 0.002
"""Listing a process's programs reads a file for each of its threads, so with many slots it is done less often."""
_MARGIN_MIN_BYTES: Final = 64 * MIB
_UNLIMITED_BYTES: Final = 1 << 56
"""More than any address space."""


class _Block(NamedTuple):
    """A process whose allocations fail. It can still fill what it has reserved, up to `kill_at_bytes`."""

    kill_at_bytes: int
    lift: Callable[[], None]


class PoolMemory:
    """The memory limits of a pool's processes. Use with the pool's lock, in the I/O thread.

    The kernel can't tell an allocation that will be filled from one that won't. So unless `child_memory_reserve_mb` is
    set, the reserve follows the pool's last failure, and the failed job's retry gets what it lacked.

    Attributes:
        reserve_bytes: How far beyond its limit a process may allocate at once.
    """

    def __init__(self, context: PoolContext, kill: Callable[[ProcessLink, str], None]) -> None:
        """Start with no processes, and the reserve of the settings."""
        self._context = context
        self._kill = kill
        self._watches: dict[ProcessLink, _Watch] = {}
        self.reserve_bytes = context.host.options.memory_reserve_bytes

    def add(self, link: ProcessLink) -> None:
        """Limit a process that has become ready."""
        self._watches[link] = _Watch(self._context, link, self)

    def remove(self, link: ProcessLink) -> None:
        """Forget a process that has exited."""
        self._watches.pop(link, None)

    def tick(self, now_s: float) -> None:
        """Poll the processes for which the next tick might be too late."""
        for watch in self._watches.values():
            watch.tick(now_s)

    def is_full(self, link: ProcessLink) -> bool:
        """Return True if a worker process was found over its limit, and still is."""
        return link in self._watches and self._watches[link].is_full

    def on_job_error(self, link: ProcessLink, error: ErrorRecord) -> None:
        """Grant all allocations if a job has failed for a refused one, though its process was within the limit."""
        was_refused = error.kind == "MemoryError" or os.strerror(errno.ENOMEM) in error.message
        if was_refused and link in self._watches and not self._watches[link].is_blocked:
            self._set_reserve(
                link,
                _UNLIMITED_BYTES,
                "a job failed because a large allocation was refused, so the pool now grants those and limits only "
                "the memory in use. To spare that attempt, set --child-memory-reserve-mb to the size of the allocation",
            )

    def kill(self, link: ProcessLink) -> None:
        """Kill a process that is over its limit, and refuse the allocations that can end so."""
        limit_bytes = self._context.host.options.memory_max_bytes
        self._set_reserve(
            link,
            _kill_margin_bytes(limit_bytes),
            "a job was killed while it filled a large allocation, so the pool now refuses those with a "
            "MemoryError. To spare that attempt, set --child-memory-reserve-mb 1",
        )
        self._kill(link, f"{OVER_MEMORY} {limit_bytes // MIB:,} MiB (child_memory_max_mb)")

    def _set_reserve(self, link: ProcessLink, reserve_bytes: int, text: str) -> None:
        is_adaptive = LINUX and self._context.host.options.child_memory_reserve_mb is None
        if not is_adaptive or reserve_bytes == self.reserve_bytes:
            return
        self.reserve_bytes = reserve_bytes
        for watch in self._watches.values():  # the retry may start in any of them before its next poll
            watch.apply_reserve()
        self._context.log_event("child.memory_reserve", link, text=text)


class _Watch:
    """The limit of one process, from the moment when it is ready. Use with the pool's lock, in the I/O thread."""

    def __init__(self, context: PoolContext, link: ProcessLink, pool: PoolMemory) -> None:
        """Take the memory of the worker process and its programs as their baseline."""
        self._context = context
        self._link = link
        self._pool = pool
        self._pids = _with_programs(link.pid)
        self._baselines = {pid: used_bytes(pid) for pid in self._pids}
        self._limit_bytes = context.host.options.memory_max_bytes
        self._blocks: dict[int, _Block] = {}
        self._due_s = self._listed_s = 0.0
        self._is_scheduled = False
        limit_reservations(link.pid, self._limit_bytes + pool.reserve_bytes, is_first=True)

    @property
    def is_blocked(self) -> bool:
        """True if the last poll found the worker process, or a program of it, over the limit."""
        return bool(self._blocks)

    @property
    def is_full(self) -> bool:
        """True if the worker process was found over its limit, and still is."""
        pid = self._link.pid
        return pid in self._blocks and used_bytes(pid) > self._ceiling_bytes(pid)

    def tick(self, now_s: float) -> None:
        """Poll if the next tick might be too late."""
        if not self._is_scheduled and self._due_s < now_s + TICK_S:
            self._poll()

    def apply_reserve(self) -> None:
        """Hold the worker process to its pool's current reserve."""
        pid = self._link.pid
        if pid not in self._blocks:
            limit_reservations(pid, self._ceiling_bytes(pid) - used_bytes(pid) + self._pool.reserve_bytes)

    def _poll(self) -> None:
        host, link = self._context.host, self._link
        with self._context.lock:
            if link.dead or link.killed_for:
                return
            now_s = host.clock.boot_s()
            pause_s = max(TICK_S / 2, _LIST_S_PER_SLOT * link.work.slots) if link.work.held else _POLL_MAX_S
            if now_s - self._listed_s >= pause_s:
                self._pids, self._listed_s = _with_programs(link.pid), now_s
                self._blocks = {pid: block for pid, block in self._blocks.items() if pid in self._pids}
            room_bytes = min(map(self._enforce, self._pids))
            self._due_s = now_s + min(max(room_bytes / _FILL_BYTES_PER_S, _POLL_MIN_S), _POLL_MAX_S)
            self._is_scheduled = bool(link.work.held) and self._due_s < now_s + TICK_S
            if self._is_scheduled:
                host.io_loop.later(self._due_s, self._poll)

    def _ceiling_bytes(self, pid: int) -> int:
        """Return the most that a process may use. A job's fork starts with the worker process's own baseline."""
        return max(self._baselines[self._link.pid], self._baselines.get(pid, 0)) + self._limit_bytes

    def _enforce(self, pid: int) -> int:
        """Hold one process to the limit, and return the bytes that it has left."""
        used, ceiling, block = used_bytes(pid), self._ceiling_bytes(pid), self._blocks.get(pid)
        if used <= ceiling:
            if block is not None:
                self._blocks.pop(pid).lift()
            limit_reservations(pid, ceiling - used + self._pool.reserve_bytes)
        elif block is None and (lift := block_allocations(pid)) is not None:
            used = max(used, used_bytes(pid))  # it has run on meanwhile
            self._blocks[pid] = _Block(used + _kill_margin_bytes(self._limit_bytes), lift)
            self._context.log_event(
                "child.memory_limit",
                self._link,
                of_pid=pid,
                used_mb=used // MIB,
                child_memory_max_mb=self._limit_bytes // MIB,
            )
            self._context.host.io_loop.call(self._context.deliver)
        elif block is None or used > block.kill_at_bytes:
            self._pool.kill(self._link)
        return ceiling - used


def _kill_margin_bytes(limit_bytes: int) -> int:
    """Return how much a process may still fill after it was found over its limit."""
    return max(_MARGIN_MIN_BYTES, limit_bytes // 4)


def _with_programs(pid: int) -> list[int]:
    """Return a process and, on Linux, its descendants. Windows limits those itself."""
    if not LINUX:
        return [pid]
    from callboard.backends.executors.hosts import linux  # noqa: PLC0415 - only for that system

    return [pid, *linux.descendants([pid], linux.processes(pid))]
