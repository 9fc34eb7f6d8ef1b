"""A pool's worker processes until they are ready: their slot numbers, time limit, progress and failures."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.executors.wire import ToProcess, frame
from callboard.core.execution.readiness import PROGRESS_S, SLOW_S, ReadySlots

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pool_context import PoolContext

_STACK_S: Final = 0.5
"""The time that a worker process gets beyond its start timeout, to print where it hangs."""


class ProcessStarts:
    """The starts of a pool's worker processes. Use with the pool's lock, in the I/O thread."""

    def __init__(self, context: PoolContext, kill: Callable[[ProcessLink, str], None]) -> None:
        self._context = context
        self._kill = kill
        self._logged_s = 0.0
        self.ready = ReadySlots()

    def free_slots(self, slots: int) -> list[int]:
        """Return the numbers of the slots without a process. One that is ending still holds its slot's device."""
        taken = {link.start.slot for link in self._context.links}
        return [slot for slot in range(slots) if slot not in taken][: max(slots - len(taken), 0)]

    def start_replacements(self) -> None:
        """Let each waiting replacement run its hooks, once the process that had its slot has exited."""
        links = self._context.links
        for link in links:
            start = link.start
            if start.awaits_slot and not link.ending and sum(one.start.slot == start.slot for one in links) == 1:
                start.awaits_slot, start.since_s = False, self._context.host.clock.boot_s()
                link.socket.write(frame(ToProcess.START, self.deadline_s(link)))

    def deadline_s(self, link: ProcessLink) -> float:
        """Return the time by which a worker process must be ready."""
        return link.start.since_s + self._context.host.options.start_timeout_s

    def count(self, slots: int) -> None:
        """Count the ready slots, and notify the pool's owner of a change."""
        context, host = self._context, self._context.host
        working = [link for link in context.links if link.ready and not (link.ending or link.killed_for)]
        if context.kind != "process" and any(not (link.draining or link.is_extra) for link in working):
            ready = slots  # even if an unloaded fork server fails to come back
        elif not host.up:
            ready = 0
            self.ready.failed(host.start_error or "the fork server has died")
        else:
            ready = len({link.start.slot for link in working}) if context.kind == "process" else 0
        if self.ready.see(ready, slots, host.clock.boot_s()) and context.events is not None:
            host.io_loop.call(context.events.on_readiness)

    def check(self) -> None:
        """Kill the worker processes whose start has timed out or is not needed any more, and log a long start."""
        context, host = self._context, self._context.host
        now_s = host.clock.boot_s()
        starting = [link for link in context.links if not (link.ready or link.killed_for or link.start.awaits_slot)]
        for link in starting:
            waited_s = now_s - link.start.since_s
            if now_s > self.deadline_s(link) + _STACK_S:
                link.start.error = host.options.too_slow
                self._kill(link, link.start.error)
            elif link.draining and waited_s > SLOW_S:
                self._kill(link, "stop")
            elif min(waited_s, now_s - self._logged_s) >= PROGRESS_S:
                self._logged_s = now_s
                context.log_event(
                    "child.starting",
                    link,
                    processes=len(starting),
                    waited_s=round(waited_s),
                    timeout_s=host.options.start_timeout_s,
                )
                host.io_loop.call(context.deliver)
