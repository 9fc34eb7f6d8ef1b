"""What waits in a queue, for what, and since when: for a slot, for a limit, or for other steps.

A store counts all that is not ready as delayed. What waits for its time is no backlog; the rest is told apart here, by
the fronts of the lines (`core/storing/lines.py`), which `core/notes/waits.py` reads.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.lines import asked_ms_of, key_of_line
from callboard.core.notes.hours import Opening, waiting_since
from callboard.core.ports.board import WAITING_MAX
from callboard.core.storing.ids import flow_of
from callboard.core.storing.lines import FLOW, FOR_GATE, GATE_LATER, LATER, STEP

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.records import QueueCounts, Waiter, WaitingCount

TIMED_MAX: Final = 1_000
"""So many of a line that waits for its time are read."""
KEYS_MAX: Final = 20
"""Keys that are named of one queue."""


@dataclass(frozen=True, slots=True)
class Wait:
    """Jobs of a queue that wait for one thing.

    Attributes:
        since_ms: of the one that has waited longest, by the store's clock; None: none waits, or that is not known.
        at_least: there may be more than were counted.
    """

    jobs: int = 0
    since_ms: int | None = None
    at_least: bool = False


@dataclass(frozen=True, slots=True)
class Waits:
    """What waits in a queue for something else than its time.

    Attributes:
        slot: those that are ready.
        limit: for room under a key, for their tenant's turn, or without their keys for their queue.
        step: for other jobs: steps of workflows, and workflows' own jobs.
        keys: those that `limit` waits for, as far as they were seen; the one with most jobs first.
        failed_flow: a workflow whose steps wait here for one that failed; empty: none was seen.
    """

    slot: Wait = field(default_factory=Wait)
    limit: Wait = field(default_factory=Wait)
    step: Wait = field(default_factory=Wait)
    keys: tuple[str, ...] = ()
    failed_flow: str = ""

    @property
    def jobs(self) -> int:
        """All of them."""
        return self.slot.jobs + self.limit.jobs + self.step.jobs

    @property
    def since_ms(self) -> int | None:
        """Since when the one waits that has waited longest, for whatever."""
        return earliest((self.slot.since_ms, self.limit.since_ms, self.step.since_ms))

    @property
    def due(self) -> int:
        """Those whose turn has come, the backlog: a step may wait for days and be on time."""
        return self.slot.jobs + self.limit.jobs

    @property
    def due_since_ms(self) -> int | None:
        """Since when the one of these waits that has waited longest."""
        return earliest((self.slot.since_ms, self.limit.since_ms))

    @property
    def at_least(self) -> bool:
        """There may be more than were counted."""
        return self.limit.at_least or self.step.at_least

    @property
    def limits(self) -> str:
        """What follows "they wait for", of those in `limit`."""
        return "a limit" if not self.keys else self.keys[0] + " and other keys" * (len(self.keys) > 1)


@dataclass(frozen=True, slots=True)
class Stopped:
    """A key under which nothing begins.

    Attributes:
        until_ms: when it starts again by itself, by the store's clock; None: when somebody says so.
        by_limit: nobody stopped it, but its limit is 0.
    """

    key: str
    until_ms: int | None = None
    by_limit: bool = False


class Seen(NamedTuple):
    """What was read of the lines.

    Attributes:
        counted: as `BoardStore.waiting` has it.
        fronts: by line.
        later: how long GATE_LATER is; None: that is not known.
        shelved: jobs that wait for a node that knows them, by queue.
        failed_flows: of the workflows whose steps are in the fronts.
    """

    now_ms: int
    counted: Sequence[WaitingCount]
    fronts: Mapping[str, Sequence[Waiter]]
    later: int | None
    shelved: Mapping[str, int]
    failed_flows: Collection[str]


def earliest(instants: Iterable[int | None]) -> int | None:
    """Of those that are known."""
    return min((one for one in instants if one is not None), default=None)


def is_cut(numbers: Iterable[int]) -> bool:
    """Whether a store may have stopped counting these."""
    return sum(numbers) >= WAITING_MAX


def waits_of(counts: Iterable[QueueCounts], seen: Seen) -> dict[str, Waits]:
    """Of each queue in which something waits."""
    lines = _Lines(seen)
    found = {one.queue: lines.waits(one) for one in counts if one.ready or one.delayed}
    return {queue: waits for queue, waits in found.items() if waits.jobs}


def within_hours(found: Mapping[str, Waits], hours: Mapping[str, Opening]) -> dict[str, Waits]:
    """The same, with ages that count from when a queue opened; nobody is late in one that is closed."""

    def opened(queue: str, wait: Wait) -> Wait:
        if wait.since_ms is None or queue not in hours:
            return wait
        return replace(wait, since_ms=waiting_since({queue: wait.since_ms}, hours).get(queue))

    return {queue: replace(one, slot=opened(queue, one.slot), limit=opened(queue, one.limit),
                           step=opened(queue, one.step)) for queue, one in found.items()}


def as_backlogs(counts: Iterable[QueueCounts], found: Mapping[str, Waits]) -> list[QueueCounts]:
    """The counts as the history keeps them: what waits for a limit stands with what is ready."""
    held = {queue: waits.limit.jobs for queue, waits in found.items()}
    return [one._replace(ready=one.ready + held.get(one.queue, 0), delayed=max(0, one.delayed - held.get(one.queue, 0)))
            for one in counts]


def _asked_ms(one: Waiter) -> int | None:
    """When it asked to be let in. Of one that was put before all others, its place does not say that."""
    return asked_ms_of(one.place) or one.due_ms or None


class _Lines:
    """The fronts, by queues."""

    def __init__(self, seen: Seen) -> None:
        self._seen = seen
        self._counted = {one.queue: one for one in seen.counted}
        self._steps_cut = is_cut(one.others for one in seen.counted)
        self._limits_cut = is_cut(one.lines for one in seen.counted)
        self._timed = Counter(one.queue for one in seen.fronts.get(LATER, ()))
        self._early: Counter[str] = Counter()  # they have keys, and their time has not come
        self._asked: dict[str, list[int | None]] = {}
        self._keys: dict[str, Counter[str]] = {}
        for line, front in seen.fronts.items():
            if line.startswith(FOR_GATE):
                self._meet(line, front)

    def _meet(self, line: str, front: Sequence[Waiter]) -> None:
        key = key_of_line(line)
        for one in front:
            if line == GATE_LATER and one.place > self._seen.now_ms:
                self._early[one.queue] += 1
                continue
            self._asked.setdefault(one.queue, []).append(one.place if line == GATE_LATER else _asked_ms(one))
            if key is not None:
                self._keys.setdefault(one.queue, Counter())[key] += 1

    def waits(self, counts: QueueCounts) -> Waits:
        queue, fronts = counts.queue, self._seen.fronts
        step = self._step(counts)
        failed = (flow for one in fronts.get(STEP + queue, ()) if (flow := flow_of(one.id)) in self._seen.failed_flows)
        keys = self._keys.get(queue, Counter()).most_common(KEYS_MAX)
        slot = Wait(counts.ready, earliest(one.due_ms for one in fronts.get(queue, ()))) if counts.ready else Wait()
        return Waits(slot, self._limit(counts, step), step, tuple(key for key, _ in keys), next(failed, ""))

    def _untimed(self, counts: QueueCounts) -> int | None:
        """How many wait for other jobs or to be let in, by the store's counters; None: too many wait for a time."""
        if self._timed.total() >= TIMED_MAX:
            return None
        return counts.delayed - self._timed[counts.queue] - self._seen.shelved.get(counts.queue, 0)

    def _step(self, counts: QueueCounts) -> Wait:
        queue, counted = counts.queue, self._counted.get(counts.queue)
        front = [one for line in (STEP, FLOW) for one in self._seen.fronts.get(line + queue, ())]
        jobs, at_least = max(len(front), counted.others if counted else 0), False
        if front and self._steps_cut:
            rest = self._untimed(counts)
            at_least = rest is None or (self._limits_cut and (queue in self._asked or queue in self._early))
            if rest is not None and not at_least:
                jobs = max(jobs, rest - (counted.lines if counted else 0))
        return Wait(jobs, earliest(one.place for one in front), at_least)

    def _limit(self, counts: QueueCounts, step: Wait) -> Wait:
        queue, counted = counts.queue, self._counted.get(counts.queue)
        asked, jobs, at_least = self._asked.get(queue, ()), counted.lines if counted else 0, False
        if self._limits_cut:
            rest = self._untimed(counts)
            at_least = rest is None or step.at_least
            if rest is not None and not at_least:
                jobs = rest - step.jobs
        early, read = self._early[queue], len(self._seen.fronts.get(GATE_LATER, ()))
        if read >= TIMED_MAX and self._seen.later is None:
            jobs, at_least = 0, True
        elif read >= TIMED_MAX:  # those that were not read are taken to be as those that were
            early += ((self._seen.later or 0) - read) * early // read
        jobs = max(len(asked), jobs - early)
        return Wait(jobs, earliest(asked), at_least and jobs > 0)
