"""Starting and checking waits, and putting a job to sleep. A wait ends the run, and a later run continues past it."""

from __future__ import annotations

from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.durable.child_batches import ChildBatch
from callboard.backends.durable.open_questions import OpenQuestions
from callboard.backends.durable.run_state import Sleeping
from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.durable.waits import Checkpoint, PolledOutcomes, stale
from callboard.backends.locks import new_rlock
from callboard.backends.system import boot_ns
from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import decode
from callboard.core.durable import events, gathers
from callboard.core.durable.primitives import WORDING
from callboard.core.durable.steps import WaitKind
from callboard.core.durable.stored_calls import Call, kind_changes
from callboard.core.errors import StaleToken, StoreUnavailable, TimeLimitExceeded
from callboard.core.execution.run_entries import put_forgiven
from callboard.core.kv.kinds import AWAITS
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import ExitStack

    from callboard.backends.durable.run_state import DurableCall, RunState
    from callboard.backends.durable.waits import Rank, Wait
    from callboard.core.durable.events import Awaited
    from callboard.core.durable.steps import Primitive
    from callboard.core.records import NewJob

_SLEEPING: Final[tuple[Primitive, ...]] = ("sleep", "event", "run")
_PREFETCH_MAX: Final = 500

wait_remedy: Final = ContextVar("callboard_wait_remedy", default="wait in the job, between two steps")
"""The advice for code that waits within a step. An agent's tool needs another."""


class JobWaits:
    """The waits of one run. Thread-safe; a method that raises StoreUnavailable can be called again."""

    def __init__(self, state: RunState) -> None:
        self.seen = PolledOutcomes()
        self.questions = OpenQuestions(state)
        self._state = state
        self._history = state.history
        self._job_id = state.context.job_id
        self._lock = new_rlock()
        self._prefetched = self._polls_children = False
        self._first_calls: dict[str, DurableCall] = {}
        self._stored_count: int | None = None  # the number of stored AWAITS entries; None until this run has checked
        self._replaced_ms = 0  # the store's time when this run last replaced them

    def check_kind(self, primitive: Primitive, call: DurableCall) -> None:
        """Refuse a call that would get the outcome of another kind of call. Warn if it only has that one's name."""
        new = Call(primitive, call.name)
        for stored, shares_outcome in kind_changes(self._history, new, call.key):
            if stored in self._state.reached_calls:  # it has failed or was cancelled, and so has freed its name
                continue
            cause = f"the job has stored {stored}, and now calls {new}"
            if shares_outcome:
                self._state.refuse(
                    f"{cause}, which can't share its outcome: keep the old call until such jobs have "
                    "ended, or give the new one another name, under which it runs as a new one"
                )
            self._state.add_warning(
                "kind_changed",
                call.name,
                f"{cause}, which begins as a new one: give it another name, or keep the old call",
            )

    def block(self, wait: Wait) -> None:
        """Return if the wait is over, else raise Asleep."""
        with_retries = self._state.with_retries
        with self._lock:
            with_retries(partial(self.prepare, [wait]))
            for action in (wait.wait_in_slot, partial(self.announce, [wait])):
                if self.rank(wait) is None and self._state.sleeping is None:
                    with_retries(action)
            if self.rank(wait) is None:
                raise self.fall_asleep(wait.awaited()).leave()

    def rank(self, wait: Wait) -> Rank | None:
        """Return when a wait was over, as far as this run has seen."""
        return wait.rank(self.seen) or ((0, 0) if wait.has_failed else None)

    def prepare(self, waits: Sequence[Wait]) -> None:
        """Restore or begin waits, and check those that are not known to be over."""
        with self._lock:
            self.seen.now_ms = max(self.seen.now_ms, self._history.read_ms)
            for wait in waits:
                wait.restore()
                if self._first_calls.setdefault(wait.name, wait.call) is not wait.call:
                    wait.resume()
                # A job whose history has a sleep within a step goes on as it began.
                if wait.is_new and (outer := wait.call.outer) is not None and not self._slept_within(wait):
                    self._state.refuse(
                        f"{wait.name!r} would wait within the step {outer.name!r}, which would run "
                        f"again from its top: {wait_remedy.get()}"
                    )
                self._recall_event(wait)
                if wait.children() or wait.questions:
                    self._state.check_arguments(wait.call, is_approval=bool(wait.questions))
            open_waits = [wait for wait in waits if not self._is_final(wait)]
            if not all(wait.is_new and wait.begins_unread for wait in open_waits):
                self.poll(open_waits)
            elif open_waits:
                self._begin(open_waits)
            self.questions.ask([wait for wait in open_waits if wait.questions and self.rank(wait) is None])

    def reply(self, name: str) -> events.Reply | None:
        if name not in self.seen.received:
            return None
        if (entry := self.seen.events.get(events.event_id(self._job_id, name))) is not None:
            return events.answer_in(entry).reply
        data = self._history.replies.get(name)  # a replay of `wait_first` reads no event
        return events.reply_in(data and decode(data))

    def _recall_event(self, wait: Wait) -> None:
        """Take a wait's own event from those read with the history, unless it may be reopened since."""
        own = wait.event_ids()[:1] if self._history.first_events else ()
        for entry in self._history.first_events:
            if entry.id in own and not events.answer_in(entry).of_child:
                self.seen.events.setdefault(entry.id, entry)

    def _slept_within(self, wait: Wait) -> bool:
        inner = (wait.call.outer and wait.call.outer.inner) or ()
        return any(self._history.waits(primitive).has(name) for name in inner for primitive in _SLEEPING)

    def _is_final(self, wait: Wait) -> bool:
        if isinstance(wait, Checkpoint):
            return wait.has_outcome
        is_read = all(event_id in self.seen.events for event_id in wait.event_ids()[:1])
        return wait.has_failed or (is_read and not wait.is_new and wait.rank(self.seen) is not None)

    def poll(self, waits: Sequence[Wait]) -> None:
        """Read the state of these waits, and begin the new ones."""
        with self._lock:
            ids = [event_id for wait in waits for event_id in wait.event_ids()]
            if ids and not self._prefetched:  # one read serves the whole replay
                names = self._history.waits("event").names()[:_PREFETCH_MAX]
                ids += [events.event_id(self._history.mailbox_ids[0], name) for name in names]
            if not (len(waits) == 1 and waits[0].reads_clock):
                self.seen.read(ids, [child for wait in waits for child in wait.children()])
            self._prefetched = self._prefetched or bool(ids)
            for wait in waits:
                wait.review(self.seen)
            if new := [wait for wait in waits if wait.is_new]:
                self._begin(new)

    def stage(self, children: Sequence[Wait], locks: ExitStack) -> ChildBatch | None:
        """Begin new children up to their write, and lock until it is made. `prepare` does whatever is left."""
        if self._state.context.attempt > 1 or not self._lock.acquire(blocking=False):
            return None
        locks.callback(self._lock.release)
        if any(self._history.waits("run").has(child.name) for child in children):  # by the end of the run
            return None
        self._state.commit([child.name for child in children])
        batch = ChildBatch(self._history, self._begin_alone)
        for child in children:
            if batch.is_full or not (jobs := self._stage(child)):
                break
            batch.add(child, jobs)
        return batch

    def _stage(self, wait: Wait) -> Sequence[NewJob]:
        self._state.store_arguments(wait.call)
        if self._state.context.attempt == 1 and wait.primitive == "run":  # so that its write has this too
            self.reset_attempts(wait.name)
        return wait.call.in_context(wait.stage, self.seen.now_ms)

    def _begin_alone(self, wait: Wait) -> None:
        try:
            wait.call.in_context(wait.begin, self.seen.now_ms)
        except StoreUnavailable, StaleToken, TimeLimitExceeded:
            raise
        except Exception as error:  # noqa: BLE001 - it is the outcome of this wait, not of those beside it
            wait.error = error
        else:
            self.reset_attempts(wait.name)
        wait.is_new = False

    def _begin(self, waits: Sequence[Wait]) -> None:
        self._state.commit([wait.name for wait in waits])
        batch = ChildBatch(self._history, self._begin_alone)
        for wait in waits:
            batch.add(wait, self._stage(wait))
        batch.flush()
        if begun := [wait for wait in waits if wait.error is None]:
            self.reset_attempts(begun[-1].name)
        if not all(wait.ends_at_once for wait in waits):
            self._history.write()

    def reset_attempts(self, name: str) -> None:
        """Reset the attempt count if the job has progressed further than before.

        A job that names its waits by its attempt number has not progressed, and would otherwise be retried forever.
        """
        last, attempts = self._history.last_wait.get(), self._state.context.attempt - 1
        if not last or self._state.has_reached(last) or not attempts:
            self._history.last_wait.set(name)
            self.forgive(attempts)

    def forgive(self, attempts: int) -> None:
        """Set how many of the job's attempts do not count."""
        if attempts != self._history.forgiven.get():
            self._history.forgiven.set(attempts, put_forgiven(self._job_id, attempts))

    def take(self, wait: Wait) -> None:
        """Make the outcome of a wait final."""
        with self._lock:
            if not wait.has_failed:
                wait.call.in_context(wait.take, self.seen)
            self.questions.close(wait)
            if self._state.sleeping is None and self.has_awaited:
                self._replace([])

    def announce(self, waits: Sequence[Wait], more: Sequence[Awaited] = ()) -> None:
        """Store what the job waits for, then check again, since anything that arrived earlier woke nobody."""
        awaited = [*(one for wait in waits for one in wait.awaited()), *more]
        timers = sorted((one for one in awaited if one.what is WaitKind.TIME), key=lambda one: one.until_ms or 0)
        awaited.sort(key=lambda one: one.is_gathered)  # the first entry has to stay until the job is woken
        awaited = [*(one for one in awaited if one.what is not WaitKind.TIME), *timers[:1]]
        others = {(one.what, one.name) for one in awaited if one.what is not WaitKind.JOB}
        if len(others) > events.AWAITED_MAX:
            self._state.refuse(
                f"the job waits for more than {events.AWAITED_MAX:,} events at once: post them to its "
                "inbox instead, and use job.take_many"
            )
        # Further children don't wake the job: it finds their ends after a short sleep.
        polled = set([one for one in awaited if one.what is WaitKind.JOB][events.AWAITED_MAX - len(others) :])
        self._polls_children = bool(polled)
        awaited = [one for one in awaited if one not in polled]
        with self._lock:
            self._state.commit()
            self.questions.close_unreached()
            if len(awaited) > max(1, self._history.awaited.get()):
                self._history.awaited.set(len(awaited))
            self._history.write()
            self._store_awaited(awaited)
            for wait in waits:
                wait.register()
            if all(one.what is WaitKind.TIME for one in awaited):  # the write has told the time, and nothing can arrive
                self.seen.now_ms = max(self.seen.now_ms, self._replaced_ms)
            else:
                self.poll(waits)

    def fall_asleep(self, awaited: Sequence[Awaited]) -> Sleeping:
        """Have the run end as a sleep, until the nearest deadline."""
        after_s = min(
            DELAY_MAX_S if one.until_ms is None else max(0, one.until_ms - self.seen.now_ms) / 1000 for one in awaited
        )
        if self._polls_children or any(one.is_gathered for one in awaited):
            after_s = min(after_s, gathers.SLEEP_MAX_S)
        reason = f"{WORDING[awaited[0].what].reason} {awaited[0].name!r}"
        sleeping = self._state.sleeping or Sleeping(reason, after_s, boot_ns())
        self._state.sleeping = sleeping = sleeping._replace(after_s=min(after_s, sleeping.after_s))
        return sleeping

    @property
    def has_awaited(self) -> bool:
        """True if the store may have entries of an earlier sleep, which would wake the job needlessly."""
        if self._stored_count is not None:
            return self._stored_count != 0
        if self._history.awaited.has():  # some sleep has had several entries
            return True
        entry = self._history.first_awaits
        return entry is not None and not events.is_spent_timer(events.awaited_in(entry), self._history.read_ms)

    def _store_awaited(self, awaited: Sequence[Awaited]) -> None:
        if not self._replace(awaited):
            raise stale(self._job_id)

    def _replace(self, awaited: Sequence[Awaited]) -> bool:
        """Replace the entries that list what the job waits for. Return False if the run is stale.

        Each write expects the version of the first entry, because an unanswered write may arrive much later.
        """
        job_id, run, store = self._job_id, self._history.run, store_of_jobs()
        count = max(1, self._history.awaited.get())
        drops = [Drop(AWAITS, events.awaits_id(job_id, number)) for number in range(count)]
        self._stored_count = count
        while True:
            same = [Expect(AWAITS, job_id, self._history.awaits_version)]
            # One change per mailbox, since a child or an ancestor may be gone.
            written = store.apply_changes(
                [
                    Change(drops, same, run=run),
                    *(
                        Change(
                            [events.put_awaits(job_id, one, number, len(awaited))],
                            same,
                            run=run,
                            owner="" if one.mailbox_id == job_id else one.mailbox_id,
                        )
                        for number, one in enumerate(awaited)
                    ),
                ]
            )
            if written.done[0]:
                self._stored_count, self._replaced_ms = len(awaited), written.now_ms
                self._history.awaits_version = written.version if any(written.done[1:2]) else ABSENT
                return all(
                    done or one.mailbox_id != self._history.mailbox_ids[-1]
                    for one, done in zip(awaited, written.done[1:], strict=True)
                )
            (stored,) = store.read_entries([ByIds(AWAITS, [job_id])]).entries
            self._history.awaits_version = stored[0].version if stored else ABSENT
            if self._history.awaits_version == same[0].version:
                return False
