"""The children of async jobs. The jobs of one event loop share the store calls that push them and poll them."""

from __future__ import annotations

import asyncio
import threading
from contextlib import ExitStack
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.durable.async_batches import try_batched, write_history
from callboard.backends.durable.child_batches import is_full
from callboard.backends.durable.child_waits import Child, slot_wait_of
from callboard.backends.durable.step_history import commit_together, store_of_jobs
from callboard.backends.executors.stop_signal import node_signal
from callboard.backends.interpreter.async_tasks import gatherer_of
from callboard.core.durable import slot_wait
from callboard.core.durable.children import only_job_of
from callboard.core.durable.gathers import GATHERED_MIN, SLEEP_MAX_S, can_go_on, waking_child
from callboard.core.kv.groups import SHARES_MAX_BYTES
from callboard.core.lifecycle import LIVE
from callboard.core.storage.job_states import states_of
from callboard.core.workflows.workflow_results import early_results

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.durable.job_waits import JobWaits
    from callboard.backends.durable.run_state import RunState
    from callboard.backends.durable.step_history import PageWrite, StepHistory
    from callboard.backends.durable.waits import Wait

_SHARED_MAX: Final = 100
"""The most children of one job whose push shares a write with other jobs."""
_ENTRY_BYTES: Final = 128
"""About the size of the entries beside a child's result."""


class _Push(NamedTuple):
    context: Context
    waits: JobWaits
    children: Sequence[Wait]


@dataclass(slots=True, eq=False)
class _Poll:
    """A parent that waits in its slot.

    Attributes:
        gathers: The ids of its live children, grouped as `can_go_on` takes them.
        only_job: The job of its only child, while the parent may take that one's result ahead of the leader.
        result: That result.
    """

    gathers: list[list[str]]
    only_job: str = ""
    result: bytes | None = None
    is_over: bool = False


class _Waiting(threading.local):
    """The parents that wait in the slots of this thread's event loop, and their children."""

    parents = children = 0


_waiting: Final = _Waiting()


class AsyncChildren:
    """The children of one run in one event loop."""

    def __init__(self, state: RunState, waits: JobWaits, changed: asyncio.Event) -> None:
        """Serve a scheduler, which sets `changed` when it has something else to decide."""
        self._state, self._history, self._waits, self._changed = state, state.history, waits, changed
        self._loop = asyncio.get_running_loop()
        self._resumed = asyncio.Event()
        self._unwritten_bytes = 0
        self._taken: list[Child] = []
        self._newest: Child | None = None
        self._since_s: float | None = None  # the start of the wait for the newest child; None once it is given up

    async def push(self, waits: Sequence[Wait]) -> bool:
        """Push new children together with those of other jobs. Return False if `JobWaits.prepare` has work left."""
        begun = self._history.waits("run")
        if len(waits) > _SHARED_MAX or not all(
            isinstance(wait, Child) and not wait.has_outcome and not begun.has(wait.name) for wait in waits
        ):
            return False
        await try_batched(_push_together, _Push(copy_context(), self._waits, waits))
        if not all(self._history.pushed.has(wait.name) for wait in waits):
            return False
        for wait in waits:
            wait.is_new = False
        return True

    async def take(self, wait: Wait, following: Wait | None) -> None:
        """Make a child's outcome final. The write of its result is left to a `following` child that has completed."""
        seen = self._waits.seen
        if isinstance(wait, Child):
            self._taken.append(wait)
        if not isinstance(wait, Child) or self._waits.has_awaited or not wait.take_unwritten(seen):
            await self._state.with_retries_async(partial(self._waits.take, wait))
        elif self._history.is_unwritten(wait.name):
            self._unwritten_bytes += len(wait.data) + _ENTRY_BYTES
        if following is None or following.begun.child not in seen.results or self._unwritten_bytes > SHARES_MAX_BYTES:
            await self.write_results()

    async def write_results(self) -> None:
        """Store the results that `take` has left unwritten."""
        if self._unwritten_bytes:
            await write_history(self._state)
            self._unwritten_bytes = 0

    async def wait_in_slot(self, waits: Sequence[Wait], *, is_alone: bool) -> bool:
        """Wait for children that were just pushed. Return False if the job is to sleep."""
        children = [wait for wait in waits if isinstance(wait, Child)]
        if len(children) < len(waits) or (since_s := self._waits_since_s(newest := children[-1])) is None:
            return False
        self._state.commit()
        await write_history(self._state)
        poll = _Poll([[child.begun.child for child in gather] for gather in _gathers(children)])
        if is_alone and newest.has_early_result:
            poll.only_job = only_job_of(newest.begun.child)
        _waiting.parents += 1
        _waiting.children += len(children)
        try:
            await self._poll(poll, slot_wait_of(newest.pushed_name), since_s)
        finally:
            _waiting.parents -= 1
            _waiting.children -= len(children)
        if poll.result is not None:
            self._waits.seen.results[newest.begun.child] = poll.result
        elif poll.is_over:
            live = {child for gather in poll.gathers for child in gather}
            ended = [child for child in children if child.begun.child not in live]
            await self._state.with_retries_async(partial(self._waits.poll, ended))
        return self._since_s is not None

    def _waits_since_s(self, newest: Child) -> float | None:
        """Return when the wait for this child began, or None if the job does not wait for it in its slot."""
        if newest is not self._newest:
            self._newest, self._since_s = newest, None
            if (
                newest.pushed_name
                and not self._state.context.at_most_once
                and self._may_keep_slot()
                and _waiting.parents < max(1, self._state.execution.spare_slots)
                and slot_wait_of(newest.pushed_name).is_due()
            ):
                self._since_s = self._loop.time()
        return self._since_s

    def _may_keep_slot(self) -> bool:
        stop = node_signal()
        return (
            stop is not None
            and not stop.seen(0.0)
            and slot_wait.has_time(self._state.left_s(), self._state.context.timeout_s)
        )

    async def _poll(self, poll: _Poll, wait: slot_wait.SlotWait, since_s: float) -> None:
        """Poll until the job can go on, the scheduler has something else to decide, or the wait is given up."""
        most_children, waited_s = 0, 0.0
        while not poll.is_over:
            most_children, now_s = max(most_children, _waiting.children), self._loop.time()
            max_s = slot_wait.wait_max_s(most_children, is_spare=self._state.execution.spare_slots > 0)
            pause_s = wait.pause_s(now_s - since_s, max_s, _waiting.children)
            if pause_s is None or not self._may_keep_slot():
                wait.failed()
                self._since_s = None
                return
            if not await self._pause(slot_wait.aligned_s(now_s, pause_s) if _waiting.parents > 1 else now_s + pause_s):
                return
            waited_s = self._loop.time() - since_s
            await try_batched(_poll_together, poll)
        if poll.result is not None or not any(poll.gathers):
            wait.succeeded(waited_s)

    async def _pause(self, until_s: float) -> bool:
        """Return True at this time of the loop, or False as soon as the scheduler has something else to decide."""
        if self._changed.is_set():
            return False
        self._resumed.clear()
        timer = self._loop.call_at(until_s, self._resumed.set)
        try:
            await self._resumed.wait()
        finally:
            timer.cancel()
        return not self._changed.is_set()

    def interrupt(self) -> None:
        """End the pause between two polls, after `changed` was set."""
        self._resumed.set()

    def mark_gathered(self, waits: Sequence[Wait]) -> None:
        """Before a sleep, choose the children whose completion need not wake the job. Rare completions all do."""
        since_ms = self._history.now_ms() - 1000 * SLEEP_MAX_S
        are_frequent = sum(child.done_rank()[0] > since_ms for child in self._taken) > 1
        for gather in _gathers([wait for wait in waits if isinstance(wait, Child)]):
            is_first_sleep = bool(gather[-1].pushed_name)
            waking = waking_child([child.name for child in gather], is_first_sleep=is_first_sleep)
            sleeps_on = len(gather) >= GATHERED_MIN and (is_first_sleep or are_frequent)
            for child in gather:
                child.is_gathered = sleeps_on and child.name != waking


def _gathers(children: Sequence[Child]) -> list[list[Child]]:
    """Group the children whose results only one `gather` or task group gets. Any other child is a group of its own."""
    groups: dict[object, list[Child]] = {}
    for child in children:
        groups.setdefault(gatherer_of(child.call.task, child.call.coroutine_code) or child, []).append(child)
    return list(groups.values())


def _push_together(pushes: Sequence[_Push]) -> None:
    left = list(reversed(pushes))
    while left:
        with ExitStack() as locks:
            writes: dict[StepHistory, PageWrite] = {}
            jobs = size_bytes = 0
            while left and not is_full(jobs, size_bytes):
                context, waits, children = left.pop()
                batch = context.run(waits.stage, children, locks)
                if batch is not None and (write := batch.begin_write(locks)) is not None:
                    writes[batch.history] = write
                    jobs, size_bytes = jobs + len(batch.jobs), size_bytes + batch.size_bytes
            commit_together(writes)


def _poll_together(polls: Sequence[_Poll]) -> None:
    store = store_of_jobs()
    if early := {poll.only_job: poll for poll in polls if poll.only_job}:
        jobs = {job.id: job for job in store.records(list(early))}
        results = early_results(store, [job for job in jobs.values() if job.state not in LIVE])
        for job_id, poll in early.items():
            if job_id not in jobs or jobs[job_id].state not in LIVE:
                poll.only_job, poll.result = "", results.get(job_id)
                poll.is_over = poll.result is not None
    others = [poll for poll in polls if not (poll.only_job or poll.is_over)]
    states = states_of(store, [child for poll in others for gather in poll.gathers for child in gather])
    for poll in others:
        poll.is_over = can_go_on(poll.gathers, states)
        poll.gathers = [[child for child in gather if states.get(child) in LIVE] for gather in poll.gathers]
