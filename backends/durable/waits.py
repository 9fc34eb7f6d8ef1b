"""The base class of everything that a job can wait for, and the simplest wait: a sleep."""

from __future__ import annotations

from dataclasses import dataclass, field
from datetime import datetime
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from callboard.backends.durable.step_history import store_of_jobs
from callboard.core.checks import from_now
from callboard.core.durable.events import Awaited
from callboard.core.durable.history_format import Begun
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import InvalidArgument, StaleToken
from callboard.core.execution.result import reference_in
from callboard.core.kv.kinds import EVENT
from callboard.core.kv.values import NUMBER_MAX, ByIds
from callboard.core.lifecycle import LIVE
from callboard.core.storage.job_states import in_parts, states_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.backends.durable.run_state import DurableCall
    from callboard.core.durable.steps import Primitive
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob

Rank = tuple[int, int]
"""The time of an outcome by the store's clock, and a number that breaks ties."""


@dataclass(slots=True)
class PolledOutcomes:
    """A run's latest view of the things that it waits for.

    Attributes:
        events: The events, by the ids of their entries.
        ended: The child jobs that have ended; None for one that is gone.
        results: The results of completed children that are read already, until the job takes them.
        received: The names of the events that waits have returned in this run.
    """

    now_ms: int = 0
    events: dict[str, KvEntry] = field(default_factory=dict[str, "KvEntry"])
    ended: dict[str, JobRecord | None] = field(default_factory=dict[str, "JobRecord | None"])
    results: dict[str, bytes] = field(default_factory=dict[str, bytes])
    received: set[str] = field(default_factory=set[str])

    def read(self, event_ids: Sequence[str], children: Sequence[str] = ()) -> None:
        """Read the store's time, these events, and the states of these children."""
        store = store_of_jobs()
        found = store.read_entries([ByIds(EVENT, event_ids)] if event_ids else [])
        states = states_of(store, children)
        for part in in_parts([child for child in children if states.get(child) not in LIVE]):
            self._read_ends(store, part)
        for event_id in event_ids:
            self.events.pop(event_id, None)
        self.events.update((entry.id, entry) for entries in found.entries for entry in entries)
        self.now_ms = found.now_ms

    def _read_ends(self, store: JobStore, children: Sequence[str]) -> None:
        from callboard.core.workflows.workflow_results import small_results  # noqa: PLC0415 - few jobs have children

        records = {record.id: record for record in store.records(children)}
        for child in children:
            self.results.pop(child, None)
        self.results.update(small_results(store, records.values()))
        self.ended.update(
            (child, record) for child in children if (record := records.get(child)) is None or record.state not in LIVE
        )


class Wait:
    """Something that a job waits for.

    `restore`, `begin`, `review` and `take` may block and raise StoreUnavailable; they are then called again.

    Attributes:
        primitive: Its kind in the job's history.
        is_new: True if no earlier run has begun it.
        error: Its outcome, if that is a new failure.
        begins_unread: True if it needs neither the store's time nor any entry to begin.
        reads_clock: True if `review` reads the store's time.
        ends_at_once: True if it is over as it begins, so that the write of its outcome also stores its start.
        is_beside_step: True while an async step keeps its job from sleeping.
        questions: Its encoded questions, by the names of their events.
    """

    primitive: Primitive = "step"
    begins_unread = reads_clock = ends_at_once = is_beside_step = False
    questions: Mapping[str, bytes] = MappingProxyType({})
    _timeout: object = None

    def __init__(self, call: DurableCall) -> None:
        self.call = call
        self.name = call.name
        self.state = call.state
        self.history = call.state.history
        self.job_id = call.state.context.job_id
        self.begun = Begun(0)
        self.is_new = True
        self.error: Exception | None = None
        call.state.reached_calls.add((self.primitive, call.name))

    def restore(self) -> None:
        """Read what an earlier run decided about it."""
        if (begun := self.history.waits(self.primitive).get(self.name)) is not None:
            self.begun, self.is_new = begun, False

    def resume(self) -> None:
        """Continue a wait that the job has cancelled. It keeps its deadline; without one, this call's counts."""
        if self._timeout is not None and self.begun.until_ms is None and not self.history.knows(self.name):
            self.history.waits(self.primitive).drop(self.name)
            self.is_new = True

    def stage(self, now_ms: int) -> Sequence[NewJob]:
        """Begin a child up to its write, and return the jobs to push. Without any, `begin` has to do all."""
        del now_ms
        return ()

    def begin(self, now_ms: int) -> None:
        """Decide its deadline, for all later runs."""
        self.begun = Begun(now_ms, self.deadline_ms(now_ms))
        self.history.waits(self.primitive).put(self.name, self.begun)

    def deadline_ms(self, now_ms: int) -> int | None:
        """Return the deadline of a wait that begins now."""
        del now_ms
        return self.begun.until_ms

    def event_ids(self) -> Sequence[str]:
        """Return the events that can end it."""
        return ()

    def children(self) -> Sequence[str]:
        """Return the children whose end can end it."""
        return ()

    def review(self, seen: PolledOutcomes) -> None:
        """Discard the outcomes in `seen` that do not count for this wait."""

    def rank(self, seen: PolledOutcomes) -> Rank | None:
        """Return when it was over, or None if it is not."""
        until_ms = self.begun.until_ms
        return (until_ms, NUMBER_MAX) if until_ms is not None and until_ms <= seen.now_ms else None

    def wait_in_slot(self) -> None:
        """Wait briefly for its outcome, if that may spare the job a sleep."""

    def awaited(self) -> list[Awaited]:
        """Return the wake-up conditions to store while the job sleeps."""
        return [Awaited(WaitKind.TIME, self.name, self.begun.since_ms, self.begun.until_ms, self.job_id)]

    def register(self) -> None:
        """Store what its wake-up needs besides those conditions, after them."""

    def cancel(self) -> None:
        """Give up an outcome that the job's cancelled task has not received. It does not block."""

    def take(self, seen: PolledOutcomes) -> None:
        """Make its outcome final."""

    def value(self) -> Any:
        """Return what the job gets."""

    def result(self) -> Any:
        """Return or raise its outcome."""
        self.state.raise_failure(self.call, self.error)
        return self.value()

    @property
    def has_failed(self) -> bool:
        """True if its outcome is a failure, of this run or an earlier one."""
        return self.error is not None or self.history.failures.has(self.call.key)


class Checkpoint(Wait):
    """A wait whose result is stored under its name."""

    data = b""

    @property
    def has_outcome(self) -> bool:
        """True if it has a result or a failure."""
        return self.has_failed or self.history.knows(self.name)

    def done_rank(self) -> Rank:
        """Return when it got its outcome."""
        done = self.history.done_at.get(self.name)
        return (0 if done is None else done.since_ms), 0

    def take(self, seen: PolledOutcomes) -> None:
        """Store the result, and read all of a large one."""
        del seen
        if self.has_failed:
            return
        if self.history.is_unwritten(self.name):
            self.history.write()
        self.data = whole_result(self.history.find(self.name) or b"")


class Sleep(Wait):
    """A call of `job.sleep`."""

    primitive = "sleep"

    def __init__(self, call: DurableCall, after: object) -> None:
        """Keep the time unchecked: only that of the first run counts."""
        super().__init__(call)
        self._after = after

    def deadline_ms(self, now_ms: int) -> int:
        """Return when the sleep is over. Raises InvalidArgument."""
        after, what = self._after, f"the time of sleep {self.name!r}"
        if isinstance(after, datetime):
            if after.utcoffset() is None:
                raise InvalidArgument(f"{what} needs a time zone, as in {after!r}.replace(tzinfo=UTC)")
            after = after.timestamp() - now_ms / 1000
        return now_ms + round(from_now(after, what) * 1000)


def timeout_at_ms(timeout: object, now_ms: int, of: str) -> int | None:
    """Return when a timeout is over. Raises InvalidArgument."""
    return None if timeout is None else now_ms + round(from_now(timeout, f"the timeout of {of}") * 1000)


def stale(job_id: str) -> StaleToken:
    """Return the error of a run that may not wait any more."""
    return StaleToken(f"job {job_id} has been reassigned, or its workflow is gone: it can't wait here")


def whole_result(data: bytes) -> bytes:
    """See `callboard.core.results.large_results.whole`."""
    if reference_in(data) is None:
        return data
    from callboard.core.results.large_results import whole  # noqa: PLC0415 - only needed for such results

    return whole(store_of_jobs(), data)
