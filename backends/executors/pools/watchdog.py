"""Polling of a pool's worker processes for unreported completions, slow jobs and exceeded time limits."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.executors.pools.pending_jobs import SUSPECT_S
from callboard.backends.executors.shared_memory import FIRST_SLOT, OVERRUN
from callboard.backends.executors.wire import ToProcess, frame
from callboard.backends.system import SOFT_SIGNAL
from callboard.core.execution.overrun import Run, overruns
from callboard.core.execution.prefetch import AHEAD_MAX_S
from callboard.core.execution.runs import EndKind, RunEnd

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.executors.pools.link import ProcessLink
    from callboard.backends.executors.pools.pool_context import PoolContext
    from callboard.backends.executors.pools.process_jobs import Span
    from callboard.backends.executors.pools.processes import WorkerProcesses
    from callboard.core.records import Token

_EXTENDED_POLL_S: Final = 1.0
_SIGNAL_AGAIN_S: Final = 0.1
_QUEUED_MAX_S: Final = 0.25
"""The longest that a job stays queued in a worker process, where it was expected to wait for AHEAD_MAX_S."""
_NO_RUN_MAX_S: Final = 30.0
"""The longest that a worker process may have jobs without starting one, if their time limits are shorter."""
_MARGIN_S: Final = 0.001
"""The margin after a stall threshold at which the poll is scheduled, so that it finds the threshold passed."""


class Watchdog:
    """The monitor of a pool's processes. Call with the pool's lock held, except `poll`, which takes it itself."""

    def __init__(self, context: PoolContext, processes: WorkerProcesses) -> None:
        self._context = context
        self._processes = processes

    def tick(self) -> None:
        """Measure long runs, and poll the busy worker processes that have no poll scheduled."""
        self._measure()
        with self._context.lock:
            busy = (link for link in self._processes.links if link.work.held)
            links = [link for link in busy if not link.polls.poll_soon and link.polls.limit is None]
        if links:
            self.poll(links)

    def _measure(self) -> None:
        context = self._context
        now_s, is_shared = context.host.clock.boot_s(), context.kind != "process"
        with context.lock:
            due = [
                (link, link.work.runs())
                for link in self._processes.links
                if link.work.held and link.usage.due_s <= now_s
            ]
        events = [event for link, runs in due for event in link.usage.read(link.pid, runs, now_s, is_shared=is_shared)]
        for event in events:
            context.queue_event(event)
        if events:
            context.deliver()

    def poll(self, links: Sequence[ProcessLink]) -> None:
        """Poll worker processes: collect their outcomes, and handle jobs that run too long."""
        context = self._context
        with context.lock:
            now_s = context.host.clock.boot_s()
            seen: list[tuple[ProcessLink, list[tuple[Span, float]]]] = []
            for link in links:
                if link.dead or not link.pid:
                    continue
                context.jobs.collect(link)
                if not link.work.held:
                    link.polls.forget_limit()
                runs = link.work.runs()
                self._stalled(link, runs, now_s)
                self._kill_if_blocked(link, runs, now_s)
                seen.append((link, runs))
            context.place()
            for link, runs in seen:
                self._enforce_limits(link, runs, now_s)
        context.deliver()

    def _enforce_limits(self, link: ProcessLink, runs: list[tuple[Span, float]], now_s: float) -> None:
        """Stop jobs that have overrun, and schedule the next poll."""
        context = self._context
        late = any(start_s + entry.piece.timeout_s <= now_s for entry, start_s in runs)
        extra_s = link.work.extensions_s() if late else {}
        decision = overruns(
            (
                Run(entry.number, start_s, entry.piece.timeout_s + extra_s.get(entry.number, 0.0))
                for entry, start_s in runs
            ),
            link.work.warned,
            now_s,
            context.host.options.kill_grace_s,
        )
        for index in decision.soft:
            self._warn(link, index, now_s)
        if decision.soft:
            context.host.wake()  # prepare a replacement, in case the worker process has to be given up
        if decision.hard:
            self._processes.give_up(link, decision.hard, now_s)
        next_s = [] if decision.next_s is None else [decision.next_s]
        if extra_s:  # a step that ends early gives the rest of its time back
            next_s.append(now_s + _EXTENDED_POLL_S)
        link.polls.watches_queue = False
        if context.prefers_polls(link):
            context.poll_soon(link)
        elif link.work.held > len(runs) and not link.work.stalled:
            # what runs may have stalled long ago: then another job has ended, and its frame is still to be read
            next_s += [max([now_s + AHEAD_MAX_S, *map(_stalled_s, runs)]) + _MARGIN_S]
            link.polls.watches_queue = True
        if next_s:
            self._poll_at(link, min(next_s))
        self._processes.checked(link)

    def _poll_at(self, link: ProcessLink, due_s: float) -> None:
        """Schedule a poll at this time, unless an earlier one is scheduled, which will schedule the next."""
        if link.polls.limit is not None and link.polls.limit.call is not None:
            if link.polls.limit.due_s <= due_s:
                return
            link.polls.limit.cancel()
        link.polls.limit = self._context.host.io_loop.later(due_s, lambda: self._poll_late(link))

    def _poll_late(self, link: ProcessLink) -> None:
        link.polls.limit = None
        self.poll([link])

    def _stalled(self, link: ProcessLink, runs: list[tuple[Span, float]], now_s: float) -> None:
        """Move a worker process's queued jobs elsewhere if the jobs before them take longer than expected."""
        if link.work.stalled or len(runs) < link.work.slots or link.work.held == len(runs):
            return
        if all(now_s > _stalled_s(run) for run in runs) or _queued_s(link, runs, now_s) > _QUEUED_MAX_S:
            self._context.jobs.accept_again(link.work.take_back())
            link.work.stalled = True  # after `take_back`, which resets it

    def _kill_if_blocked(self, link: ProcessLink, runs: list[tuple[Span, float]], now_s: float) -> None:
        """Kill a worker process that starts none of its jobs. A task that blocks its loop has no time limit.

        It gets that of the jobs, since it may be a warm-up, which each replacement would begin again.
        """
        polls, counts = link.polls, (link.work.ended, link.work.jobs.next)
        if runs or not (link.work.held and link.ready):
            polls.no_run_since = None
        elif polls.no_run_since is None or polls.no_run_since[0] != counts:
            polls.no_run_since = counts, now_s
        elif now_s - polls.no_run_since[1] > (limit_s := max(_NO_RUN_MAX_S, polls.shortest_s)):
            reason = f"it has started none of its jobs for {limit_s:g} s, as when a task blocks its event loop"
            self._processes.kill(link, reason)

    def _warn(self, link: ProcessLink, index: int, now_s: float) -> None:
        link.work.warned[index] = now_s
        if self._context.kind == "process":
            link.memory.words[FIRST_SLOT + OVERRUN] = index
            host = self._context.host
            host.signal(link, SOFT_SIGNAL)
            repeat = partial(self._repeat_signal, link, index)
            host.io_loop.call(lambda: host.io_loop.later(now_s + _SIGNAL_AGAIN_S, repeat))
        else:
            link.socket.write(frame(ToProcess.LIMIT, index))

    def _repeat_signal(self, link: ProcessLink, index: int) -> None:
        """Signal once more if the job has not been interrupted yet.

        Python runs no handler for a signal that comes just before a blocking call, until that call returns. Further
        signals would keep a C library waiting that begins its timeout anew after each.
        """
        with self._context.lock:
            if not link.dead and index in link.work.warned and link.memory.words[FIRST_SLOT + OVERRUN] == index:
                self._context.host.signal(link, SOFT_SIGNAL)

    def suspect(self, link: ProcessLink, token: Token) -> None:
        """Start the timer after which a running suspect is trusted and the next may start. Any thread may call this."""
        host = self._context.host

        def wait() -> None:
            host.io_loop.later(host.clock.boot_s() + SUSPECT_S, lambda: self._trust(link, token))

        host.io_loop.call(wait)

    def _trust(self, link: ProcessLink, token: Token) -> None:
        with self._context.lock:
            if link.work.kept.suspect != token or link.dead:
                return  # it has ended
            if any(entry.token == token for entry, _ in link.work.runs()):
                link.work.kept.trust(token)
                self._context.place()
            else:
                self.suspect(link, token)  # a slow machine: it has not even begun

    def cancel(self, token: Token) -> bool:
        """Stop a job that a worker process has. Returns True if one has it."""
        context = self._context
        for link in self._processes.links:
            if token in link.work.kept:
                link.work.unkeep(token)
                context.jobs.others.append(RunEnd(token, EndKind.CANCELLED))
                context.host.io_loop.call(self._processes.tend)
                return True
            if (entry := link.work.jobs.find(token)) is not None:
                taken = link.work.take_back()
                waited = link.work.jobs.find(token) is None
                if not waited:
                    self._cancel_running(link, entry)
                context.jobs.accept_again(taken, [token] if waited else ())
                context.place()
                return True
        return False

    def _cancel_running(self, link: ProcessLink, entry: Span) -> None:
        """Cancel a job that is running or, on a system that can't revoke jobs, is still queued."""
        link.work.cancelled.add(entry.number)
        if not any(run.number == entry.number for run, _ in link.work.runs()):
            return
        context = self._context
        if context.host.options.kill_grace_s <= 0 and context.kind == "process":
            self._processes.kill(link, "cancel")
        elif entry.number not in link.work.warned:
            now_s = context.host.clock.boot_s()
            self._warn(link, entry.number, now_s)
            context.host.io_loop.call(lambda: self.poll([link]))


def _queued_s(link: ProcessLink, runs: list[tuple[Span, float]], now_s: float) -> float:
    """Return a lower bound of the time that a worker process's first queued job has waited. Jobs start by index."""
    last = link.polls.last_queued
    if last is None or last[0] < link.work.revoked or any(entry.number >= last[0] for entry, _ in runs):
        last = link.polls.last_queued = link.work.jobs.next - 1, now_s
    return now_s - last[1]


def _stalled_s(run: tuple[Span, float]) -> float:
    """Return the time from which an execution counts as slower than expected."""
    entry, start_s = run
    return start_s + max(AHEAD_MAX_S, 2 * min(entry.piece.expected_s, 1.0))
