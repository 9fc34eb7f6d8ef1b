"""`job.take`, `job.take_many` and `job.continue_as_new`."""

from __future__ import annotations

import math
import threading
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.durable.waits import Checkpoint, stale, timeout_at_ms
from callboard.backends.executors.stop_signal import node_signal
from callboard.backends.locks import new_lock
from callboard.backends.system import NS, boot_ns
from callboard.core.checks import whole
from callboard.core.durable.events import Awaited
from callboard.core.durable.inbox import Inbox, Waiter, ask_messages, inbox_id_of, posted_ms
from callboard.core.durable.restarts import job_like, job_of
from callboard.core.durable.steps import WaitKind
from callboard.core.execution.result import RESULT_MAX_BYTES, decode_result, encode_returned
from callboard.core.kv.kinds import INBOX, MAIL
from callboard.core.kv.values import Change, Drop, InList, Put
from callboard.core.lifecycle import LIVE
from callboard.core.results.large_results import store_large
from callboard.core.storage.key_lists import tenant_and_keys

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.backends.durable.run_state import DurableCall, RunState
    from callboard.backends.durable.waits import PolledOutcomes, Rank
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import JobRecord

COUNT_MAX: Final = 1_000
_READ_AHEAD: Final = 32
_ACTIVE_MS: Final = 1_000
_SPARE_NS: Final = NS // 2
_POLL_S: Final = 0.1
_BATCH_POLL_S: Final = 0.02
_listeners: Final = threading.Semaphore(8)
"""The takes of a process that may wait in their slots. An async one needs a thread for that."""


class RunInbox:
    """One run's view of its inbox. Only this run takes from it, so it can read ahead.

    Attributes:
        current: The last take that had no stored outcome.
        last_taken: The name of the last take that got its outcome in this run.
        is_active: True if that one got its messages within `_ACTIVE_MS`.
        is_caught_up: True if the last read had to wait for them and got all, so that another would find nothing yet.
    """

    def __init__(self, state: RunState) -> None:
        self._history, self._job_id = state.history, state.context.job_id
        self.stored = Inbox(inbox_id_of(self._job_id, state.context.serial))
        self.messages: Sequence[KvEntry] = ()
        self.current: Take | None = None
        self.last_taken = ""
        self.continues = self.is_active = self.is_caught_up = False
        self._spare_until_ns = 0
        self._record: JobRecord | None = None

    def has_spare_slot(self) -> bool:
        """Return True if no other job is likely to wait for this one's slot or limit keys."""
        if boot_ns() >= self._spare_until_ns:
            store = store_of_jobs()
            job = self._record = self._record or job_of(store, self._job_id)
            if tenant_and_keys(job.key_spec)[1] or any(one.ready or one.paused for one in store.counts([job.queue])):
                return False
            if any(
                pool.held >= pool.report.slots
                for view in store.sessions()
                if view.info.node == job.node
                for pool in view.pools
                if any(share.queue == job.queue for share in pool.report.queues)
            ):
                return False
            self._spare_until_ns = boot_ns() + _SPARE_NS
        return True

    def read(self, count: int) -> int:
        """Read the oldest messages, and return the store's time."""
        if self._history.is_unwritten(self.last_taken):
            self._history.write()
        inbox_id = self.stored.inbox_id  # its count first: one that is too low only wakes the job early
        found = store_of_jobs().read_entries([InList(INBOX, inbox_id), ask_messages(inbox_id, max(count, _READ_AHEAD))])
        self.stored, self.messages, self.is_caught_up = Inbox(inbox_id, found.entries[0]), found.entries[1], False
        return found.now_ms

    def _apply(self, *changes: Change, durable: bool = False) -> bool:
        """Return True if the first change was applied. Raises StaleToken."""
        fenced = [change._replace(run=self._history.run) for change in (*changes, Change())]
        done = store_of_jobs().apply_changes(fenced, durable=durable).done
        if not done[-1]:
            raise stale(self._job_id)
        return done[0]

    def _become_reader(self) -> bool:
        """Return False if this is a retry or a fork, and the key's reader waits behind it."""
        store, job_id = store_of_jobs(), self._job_id
        while (head := self.stored.head) is None or head.reader != job_id:
            if head is not None and store.job_states([head.reader]).get(head.reader) in LIVE:
                return False
            job = job_like(job_of(store, job_id)) if self.stored.is_of_key else None
            self._apply(self.stored.open(job_id, job, str(self._history.run[1])))
            self.read(len(self.messages))
        return True

    def await_posts(self, name: str, count: int) -> None:
        """Have the post wake the job that completes `count` messages. Posts in flight retry, and so see this."""
        while True:
            wake_at = self.stored.posted + count - len(self.messages) if self._become_reader() else 0
            inbox, waiter = self.stored, Waiter(self._job_id, name, wake_at, self._history.awaits_version)
            lock = inbox.lock()
            if not self._apply(
                lock, Change([inbox.put(inbox.waiter_id, waiter), *(inbox.put(one.id) for one in lock.expects)])
            ):
                return
            self.read(count)  # it was closed meanwhile

    def complete(self, *, returned: bool) -> None:
        """Store the return of a cancelled take's messages, and that a successor is to follow."""
        if self.current is not None:
            self.current.cancel()  # the job has left it pending, and its task may not have seen that yet
        self._history.write()
        while self.continues and returned:
            self.read(0)
            if not self._become_reader() or (head := (inbox := self.stored).head) is None:
                return
            change = Change([inbox.put(inbox.inbox_id, head._replace(continues=True))], inbox.unchanged(inbox.inbox_id))
            self.continues = not self._apply(change, durable=True)


class Take(Checkpoint):
    """A wait for messages. One write stores them as its result, and deletes them from the inbox."""

    primitive = "take"
    reads_clock = True

    def __init__(self, call: DurableCall, inbox: RunInbox, count: object, timeout: object, *default: Any) -> None:
        """Create the wait for a list or, with a default, for one message. Raises InvalidArgument."""
        super().__init__(call)
        self._inbox, self._timeout, self._default = inbox, timeout, default
        self._count = whole(count, f"the count of take_many {self.name!r}", 1, COUNT_MAX)
        self._lock = new_lock()
        self._taken: Sequence[KvEntry] = ()
        self._is_cancelled = self._ends_run = False

    def restore(self) -> None:
        super().restore()
        if self.has_outcome:
            return
        other, self._inbox.current = self._inbox.current, self
        if other is not None and other.name != self.name and other.name in self.state.names and not other.has_outcome:
            self.state.refuse(
                f"{self.name!r} takes from the inbox while {other.name!r} does, so the messages' order "
                "would be lost: await or cancel one take before the next, or use take_many"
            )
        self.begins_unread = self._is_complete or (self._inbox.is_caught_up and self._timeout is None)

    @property
    def _is_complete(self) -> bool:
        return len(self._inbox.messages) >= self._count

    def begin(self, now_ms: int) -> None:
        """Also end a run that always finds messages, before its time limit or its node's shutdown does."""
        super().begin(max(now_ms, self.history.now_ms()) if self.begins_unread else now_ms)
        stop, state = node_signal(), self.state
        may_sleep = self.begun.until_ms != self.begun.since_ms and not (state.attempts or state.context.at_most_once)
        if stop is not None and self._inbox.last_taken and may_sleep:
            self._ends_run = state.left_s() < state.context.timeout_s / 2 or stop.seen(0.0)
        self.ends_at_once = self._is_complete

    def deadline_ms(self, now_ms: int) -> int | None:
        return timeout_at_ms(self._timeout, now_ms, f"take {self.name!r}")

    def review(self, seen: PolledOutcomes) -> None:
        """Read the inbox."""
        seen.now_ms = self._inbox.read(self._count)

    def rank(self, seen: PolledOutcomes) -> Rank | None:
        if self.has_outcome:
            return 0, 0  # its messages have left the inbox, so it must not lose a race in a replay
        if self._ends_run and not self.is_beside_step:
            return None
        arrived = (posted_ms(self._inbox.messages[self._count - 1]), 0) if self._is_complete else None
        return min(filter(None, (arrived, super().rank(seen))), default=None)

    def wait_in_slot(self) -> None:
        """Listen for a moment: in a conversation, a sleep and a replay would take longer than the reply."""
        stop, inbox = node_signal(), self._inbox
        if stop is None or not inbox.is_active or self._ends_run or not _listeners.acquire(blocking=False):
            return
        try:
            wait_ms, posted, has_waited = min(_ACTIVE_MS, 1000 * self.state.left_s() / 4), threading.Event(), False
            until_ms = min(self.begun.since_ms + wait_ms, self.begun.until_ms or math.inf)
            with closing(store_of_jobs().listen(inbox.stored.topic, posted.set)):
                while (left_ms := until_ms - inbox.read(self._count)) > 0 and not self._is_complete:
                    is_batch = self._count - len(inbox.messages) > 1  # a read for each post would cost too much
                    if self._is_cancelled or not inbox.has_spare_slot() or stop.seen(_BATCH_POLL_S * is_batch):
                        return
                    posted.wait(min(left_ms / 1000, _POLL_S))
                    posted.clear()
                    has_waited = True
                inbox.is_caught_up = has_waited and len(inbox.messages) < _READ_AHEAD
        finally:
            _listeners.release()

    def awaited(self) -> list[Awaited]:
        since_ms, until_ms, _ = self.begun
        return [Awaited(WaitKind.MESSAGE, self.name, since_ms, since_ms if self._ends_run else until_ms, self.job_id)]

    def register(self) -> None:
        self._inbox.await_posts(self.name, self._count)

    def take(self, seen: PolledOutcomes) -> None:
        """Move the messages into the job's history. Raises CodecError, and then takes none."""
        if not self.has_outcome:
            inbox = self._inbox
            messages, rest = inbox.messages[: self._count], inbox.messages[self._count :]
            values = [decode_result(one.data) for one in messages]
            data = encode_returned(next(iter(values), None) if self._default else values, None)
            if len(data) > RESULT_MAX_BYTES:  # here, since the history would delete the messages even if this failed
                data = store_large(store_of_jobs(), self.history.run, data, self.name)
            with self._lock:
                if self._is_cancelled:
                    return
                inbox.messages, inbox.last_taken = (), self.name  # a time limit may interrupt the next lines
                self.history.missed.put(self.name, b"" if messages else b"+")
                self.history.add(self.name, data, *(Drop(MAIL, one.id) for one in messages), timed=True)
                inbox.messages, self._taken = rest, messages
            inbox.is_active = bool(messages) and posted_ms(messages[-1]) - self.begun.since_ms < _ACTIVE_MS
        super().take(seen)

    def cancel(self) -> None:
        """Put back the messages that are taken, but that the job has not received."""
        with self._lock:
            self._is_cancelled, taken, self._taken = True, self._taken, ()
            if taken:
                self._inbox.messages, self._inbox.is_caught_up = (), False
                self.history.add(
                    self.name, b"", *(Put(MAIL, one.id, one.data, one.list_name, one.position) for one in taken)
                )

    def value(self) -> Any:
        self._taken = ()
        is_missed = self._default and self.history.missed.has(self.name)
        return self._default[0] if is_missed else decode_result(self.data)
