"""A queue's waiting jobs and their age, by reason: a slot, a limit, a worker process on a node, or other steps.

A store counts every job that is not ready as delayed. Jobs that wait for their due time are not a backlog. The rest are
classified here from the heads of the wait lists (`core/storage/wait_lists.py`), which `core/monitoring/waits.py` reads.
A store also counts a job as running once a node has fetched it. It waits until its start is stored.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.monitoring.job_waits import waiting_since_ms
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import JobState
from callboard.core.scheduling.opening_hours import Opening, waiting_since
from callboard.core.storage.ids import FLOW_NAME, flow_of
from callboard.core.storage.key_lists import SERIAL, TENANT, asked_ms_of, is_slot_list, key_of_list
from callboard.core.storage.wait_lists import ADMIT_LATER, FLOW, FOR_ADMISSION, LATER, STEP
from callboard.core.storage.wrappers import is_wrapper

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.records import JobRecord, QueueCounts, SessionView, Waiter, WaitingCount

TIMED_MAX: Final = 1_000
"""The number of jobs read from a wait list that is sorted by due time."""
KEYS_MAX: Final = 20
"""The maximum number of keys listed per queue."""


@dataclass(frozen=True, slots=True)
class Wait:
    """The jobs of a queue that wait for the same reason.

    Attributes:
        since_ms: The start of the longest wait, on the store's clock; None if no job waits or it is unknown.
        at_least: True if the count is a lower bound.
    """

    jobs: int = 0
    since_ms: int | None = None
    at_least: bool = False


@dataclass(frozen=True, slots=True)
class Waits:
    """A queue's jobs that wait for something other than their due time.

    Attributes:
        slot: Jobs that lack only a slot: ready ones, and `runnable`.
        limit: Jobs that wait for capacity under a key, for their tenant's turn, or, without holding their keys, for
            their queue.
        step: Jobs that wait for other jobs: workflow steps, and workflows' own jobs.
        keys: The keys seen among `limit`, most jobs first.
        failed_flow: A workflow whose steps wait here for a failed one; empty if none was seen.
        node: Jobs that are assigned to a node and have not started there.
        assigned_ms: The earliest assignment among `node`.
        serial: True if some of `limit` wait for a serial key.
        tenants: True if some of `limit` wait for their tenant's turn.
        needs_slot: True if some of `limit` take their key only with a free slot, and may lack either.
        runnable: The jobs of `slot` whose state is waiting: they take their keys or turn once a slot is free.
    """

    slot: Wait = field(default_factory=Wait)
    limit: Wait = field(default_factory=Wait)
    step: Wait = field(default_factory=Wait)
    keys: tuple[str, ...] = ()
    failed_flow: str = ""
    node: Wait = field(default_factory=Wait)
    assigned_ms: int | None = None
    serial: bool = False
    tenants: bool = False
    needs_slot: bool = False
    runnable: int = 0

    @property
    def unadmitted(self) -> int:
        """The due jobs that have yet to take their keys or turn."""
        return self.limit.jobs + self.runnable

    @property
    def jobs(self) -> int:
        """The total number of waiting jobs."""
        return self.due + self.step.jobs

    @property
    def since_ms(self) -> int | None:
        """The start of the longest wait, for any reason."""
        return earliest((self.due_since_ms, self.step.since_ms))

    @property
    def due(self) -> int:
        """The backlog. It excludes workflow steps, which may wait for days and be on time."""
        return self.slot.jobs + self.limit.jobs + self.node.jobs

    @property
    def in_store(self) -> int:
        """The part of the backlog that no node holds yet, as the leader samples it for the history."""
        return self.slot.jobs + self.limit.jobs

    @property
    def due_since_ms(self) -> int | None:
        """The start of the longest wait in the backlog."""
        return earliest((self.slot.since_ms, self.limit.since_ms, self.node.since_ms))

    @property
    def at_least(self) -> bool:
        """True if there may be more jobs than were counted."""
        return self.limit.at_least or self.step.at_least

    @property
    def limits(self) -> str:
        """The text that follows "they wait for", for the jobs in `limit`."""
        keys = self.keys[0] if self.keys else ""
        if len(self.keys) > 1:
            keys += " and other keys"
        reasons = (
            "a slot" if self.needs_slot else "",
            keys,
            "a serial key" if self.serial else "",
            "a tenant's turn" if self.tenants else "",
        )
        return " or ".join(filter(None, reasons)) or "a limit"


@dataclass(frozen=True, slots=True)
class Stopped:
    """A limit key whose jobs can't start.

    Attributes:
        until_ms: The time at which it resumes, on the store's clock; None if it must be resumed manually.
        by_limit: True if the cause is a limit of 0, not a stop.
    """

    key: str
    until_ms: int | None = None
    by_limit: bool = False


class ListSnapshot(NamedTuple):
    """The data read from the wait lists.

    Attributes:
        counted: The result of `BoardStore.waiting`.
        heads: The head of each wait list.
        later: The length of ADMIT_LATER, or None if unknown.
        unroutable: The number of unroutable jobs, by queue.
        failed_flows: The failed workflows among those with steps in `heads`.
    """

    now_ms: int
    counted: Sequence[WaitingCount]
    heads: Mapping[str, Sequence[Waiter]]
    later: int | None
    unroutable: Mapping[str, int]
    failed_flows: Collection[str]


def earliest(instants: Iterable[int | None]) -> int | None:
    """Return the earliest known time, or None."""
    return min((one for one in instants if one is not None), default=None)


def is_cut(numbers: Iterable[int]) -> bool:
    """Return True if these counts may have reached the store's counting limit."""
    return sum(numbers) >= WAITING_MAX


def waits_of(counts: Iterable[QueueCounts], seen: ListSnapshot) -> dict[str, Waits]:
    """Return the waits of each queue that has waiting jobs."""
    wait_lists = _WaitLists(seen)
    found = {one.queue: wait_lists.waits(one) for one in counts if one.ready or one.delayed}
    return {queue: waits for queue, waits in found.items() if waits.jobs}


def with_unstarted(
    found: Mapping[str, Waits], counts: Iterable[QueueCounts], unstarted: Iterable[JobRecord], now_ms: int
) -> dict[str, Waits]:
    """Add the jobs that wait on nodes. `unstarted` has those that were read; assigned ones are counted in full."""
    by_queue: dict[str, list[JobRecord]] = {}
    for job in unstarted:
        by_queue.setdefault(job.queue, []).append(job)
    waits = dict(found)
    for one in counts:
        seen = by_queue.get(one.queue, [])
        fetched = sum(job.state is JobState.RUNNING for job in seen)
        if jobs := one.assigned + min(one.running, fetched):
            waits[one.queue] = replace(
                waits.get(one.queue) or Waits(),
                node=Wait(jobs, earliest(waiting_since_ms(job, now_ms) for job in seen)),
                assigned_ms=earliest(job.assigned_ms for job in seen),
            )
    return waits


def with_runnable(waits: Waits, runnable: Wait) -> Waits:
    """Move the jobs whose keys have room from `limit` to `slot`."""
    jobs = min(runnable.jobs, waits.limit.jobs)
    if jobs <= 0:
        return waits
    slot = Wait(waits.slot.jobs + jobs, earliest((waits.slot.since_ms, runnable.since_ms)), runnable.at_least)
    if left := waits.limit.jobs - jobs:
        limit = replace(waits.limit, jobs=left)
        return replace(waits, slot=slot, limit=limit, runnable=jobs, needs_slot=runnable.at_least)
    limit = Wait(at_least=waits.limit.at_least)
    return replace(waits, slot=slot, limit=limit, runnable=jobs, keys=(), serial=False, tenants=False, needs_slot=False)


def short_of_slots(sessions: Iterable[SessionView]) -> set[str]:
    """Return the queues most of whose slots are busy. In a backlog, some are always between two jobs."""
    slots: Counter[str] = Counter()
    busy: Counter[str] = Counter()
    for pool in (pool for view in sessions if not view.draining for pool in view.pools):
        for share in pool.report.queues:
            slots[share.queue] += pool.report.slots
            busy[share.queue] += min(pool.held, pool.report.slots)
    return {queue for queue in slots if 2 * busy[queue] > slots[queue]}


def within_hours(found: Mapping[str, Waits], hours: Mapping[str, Opening]) -> dict[str, Waits]:
    """Adjust waits for opening hours: ages count from the opening, and a closed queue has none."""

    def opened(queue: str, wait: Wait) -> Wait:
        if wait.since_ms is None or queue not in hours:
            return wait
        return replace(wait, since_ms=waiting_since({queue: wait.since_ms}, hours).get(queue))

    return {
        queue: replace(
            one,
            slot=opened(queue, one.slot),
            limit=opened(queue, one.limit),
            step=opened(queue, one.step),
            node=opened(queue, one.node),
        )
        for queue, one in found.items()
    }


def as_backlogs(counts: Iterable[QueueCounts], found: Mapping[str, Waits]) -> list[QueueCounts]:
    """Convert counts for the history, in which jobs that wait for a limit count as ready."""
    held = {queue: waits.unadmitted for queue, waits in found.items()}
    return [
        one._replace(ready=one.ready + held.get(one.queue, 0), delayed=max(0, one.delayed - held.get(one.queue, 0)))
        for one in counts
    ]


def asked_ms(wait_list: str, one: Waiter) -> int | None:
    """Return the time at which a job requested admission. The position of a job moved to the head lacks it."""
    return one.position if wait_list == ADMIT_LATER else asked_ms_of(one.position) or one.due_ms or None


class _WaitLists:
    """The heads of the wait lists, grouped by queue."""

    def __init__(self, seen: ListSnapshot) -> None:
        self._seen = seen
        self._counted = {one.queue: one for one in seen.counted}
        self._steps_cut = is_cut(one.others for one in seen.counted)
        self._limits_cut = is_cut(one.lines for one in seen.counted)
        self._timed = Counter(one.queue for one in seen.heads.get(LATER, ()))
        self._early: Counter[str] = Counter()  # jobs with limit keys that are not due yet
        self._asked: dict[str, list[int | None]] = {}
        self._keys: dict[str, Counter[str]] = {}
        self._serial: set[str] = set()
        self._tenants: set[str] = set()
        self._needs_slot: set[str] = set()
        for wait_list, head in seen.heads.items():
            if wait_list.startswith(FOR_ADMISSION):
                self._add_list(wait_list, head)

    def _add_list(self, wait_list: str, head: Sequence[Waiter]) -> None:
        key = key_of_list(wait_list)
        for one in head:
            if wait_list == ADMIT_LATER and one.position > self._seen.now_ms:
                self._early[one.queue] += 1
                continue
            self._asked.setdefault(one.queue, []).append(asked_ms(wait_list, one))
            if wait_list.startswith(SERIAL):
                self._serial.add(one.queue)
            elif wait_list.startswith(TENANT):
                self._tenants.add(one.queue)
            elif is_slot_list(wait_list):
                self._needs_slot.add(one.queue)
            if key is not None:
                self._keys.setdefault(one.queue, Counter())[key] += 1

    def waits(self, counts: QueueCounts) -> Waits:
        queue, heads = counts.queue, self._seen.heads
        step = self._step(counts)
        failed = (flow for one in heads.get(STEP + queue, ()) if (flow := flow_of(one.id)) in self._seen.failed_flows)
        keys = self._keys.get(queue, Counter()).most_common(KEYS_MAX)
        slot = Wait(counts.ready, earliest(one.due_ms for one in heads.get(queue, ()))) if counts.ready else Wait()
        return Waits(
            slot,
            self._limit(counts, step),
            step,
            tuple(key for key, _ in keys),
            next(failed, ""),
            serial=queue in self._serial,
            tenants=queue in self._tenants,
            needs_slot=queue in self._needs_slot,
        )

    def _untimed(self, counts: QueueCounts) -> int | None:
        """Count the jobs that wait for other jobs or admission, by subtraction. None if too many wait for a time."""
        if self._timed.total() >= TIMED_MAX:
            return None
        return counts.delayed - self._timed[counts.queue] - self._seen.unroutable.get(counts.queue, 0)

    def _step(self, counts: QueueCounts) -> Wait:
        queue, counted = counts.queue, self._counted.get(counts.queue)
        flows = [
            one
            for one in self._seen.heads.get(FLOW + queue, ())
            if self._steps_cut or not is_wrapper(one.id, FLOW_NAME)
        ]
        head = [*self._seen.heads.get(STEP + queue, ()), *flows]
        jobs, at_least = max(len(head), counted.others if counted else 0), False
        if head and self._steps_cut:
            rest = self._untimed(counts)
            at_least = rest is None or (self._limits_cut and (queue in self._asked or queue in self._early))
            if rest is not None and not at_least:
                jobs = max(jobs, rest - (counted.lines if counted else 0))
        return Wait(jobs, earliest(one.position for one in head), at_least)

    def _limit(self, counts: QueueCounts, step: Wait) -> Wait:
        queue, counted = counts.queue, self._counted.get(counts.queue)
        asked, jobs, at_least = self._asked.get(queue, ()), counted.lines if counted else 0, False
        if self._limits_cut:
            rest = self._untimed(counts)
            at_least = rest is None or step.at_least
            if rest is not None and not at_least:
                jobs = rest - step.jobs
        early, read = self._early[queue], len(self._seen.heads.get(ADMIT_LATER, ()))
        if read >= TIMED_MAX and self._seen.later is None:
            jobs, at_least = 0, True
        elif read >= TIMED_MAX:  # extrapolate from the jobs that were read
            early += ((self._seen.later or 0) - read) * early // read
        jobs = max(len(asked), jobs - early)
        return Wait(jobs, earliest(asked), at_least and jobs > 0)
