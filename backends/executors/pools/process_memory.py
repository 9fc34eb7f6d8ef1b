"""The memory limit of worker processes and their programs. It counts memory in use, beyond what the app's start took.

No limit of the kernel does that without a cgroup, so the node polls: the closer a process is to its limit, the sooner.
An allocation that is far too large is refused beforehand: once it is granted, only a kill can stop its filling.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.executors.options import MIB
from callboard.backends.executors.pools.pool_jobs import OVER_MEMORY
from callboard.backends.system import LINUX, block_allocations, limit_reservations, used_bytes

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pool_context import PoolContext

TICK_S: Final = 0.25
_FILL_BYTES_PER_S: Final = 2 << 30
"""About the rate at which one thread can fill new memory."""
_POLL_MIN_S: Final = 0.02
_POLL_MAX_S: Final = 5.0
_LIST_S_PER_SLOT: Final = 0.002
"""Listing a process's programs reads a file for each of its threads, so with many slots it is done less often."""
_MARGIN_MIN_BYTES: Final = 64 * MIB


class _Block(NamedTuple):
    """A process whose allocations fail. It can still fill what it has reserved, up to `kill_at_bytes`."""

    kill_at_bytes: int
    lift: Callable[[], None]


class MemoryWatch:
    """The limit of one process, from the moment when it is ready. Use with the pool's lock, in the I/O thread."""

    def __init__(self, context: PoolContext, link: ProcessLink, kill: Callable[[ProcessLink, str], None]) -> None:
        """Take the memory of the worker process and its programs as their baseline."""
        self._context = context
        self._link = link
        self._kill = kill
        self._pids = _with_programs(link.pid)
        self._baselines = {pid: used_bytes(pid) for pid in self._pids}
        self._limit_bytes = context.host.options.memory_max_bytes
        self._blocks: dict[int, _Block] = {}
        self._due_s = self._listed_s = 0.0
        self._is_scheduled = False
        self._reserve_bytes = context.host.options.memory_reserve_bytes
        limit_reservations(link.pid, self._limit_bytes + self._reserve_bytes, is_first=True)

    @property
    def is_full(self) -> bool:
        """True if the worker process was found over its limit, and still is."""
        pid = self._link.pid
        return pid in self._blocks and used_bytes(pid) > self._ceiling_bytes(pid)

    def tick(self, now_s: float) -> None:
        """Poll if the next tick might be too late."""
        if not self._is_scheduled and self._due_s < now_s + TICK_S:
            self._poll()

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
            limit_reservations(pid, ceiling - used + self._reserve_bytes)
        elif block is None and (lift := block_allocations(pid)) is not None:
            used = max(used, used_bytes(pid))  # it has run on meanwhile
            self._blocks[pid] = _Block(used + max(_MARGIN_MIN_BYTES, self._limit_bytes // 4), lift)
            self._context.log_event(
                "child.memory_limit",
                self._link,
                of_pid=pid,
                used_mb=used // MIB,
                child_memory_max_mb=self._limit_bytes // MIB,
            )
            self._context.host.io_loop.call(self._context.deliver)
        elif block is None or used > block.kill_at_bytes:
            self._kill(self._link, f"{OVER_MEMORY} {self._limit_bytes // MIB:,} MiB (child_memory_max_mb)")
        return ceiling - used


def _with_programs(pid: int) -> list[int]:
    """Return a process and, on Linux, its descendants. Windows limits those itself."""
    if not LINUX:
        return [pid]
    from callboard.backends.executors.hosts import linux  # noqa: PLC0415 - only for that system

    return [pid, *linux.descendants([pid], linux.processes(pid))]
