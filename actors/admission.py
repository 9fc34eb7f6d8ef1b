"""The leader's part in limits by key and fair shares: it lets jobs in; `core/limits/admission.py` decides whom."""

from __future__ import annotations

import math
from collections import Counter
from functools import partial
from itertools import islice, takewhile
from typing import TYPE_CHECKING, Final

from callboard.actors.waiter_counts import WaiterCounter
from callboard.core.kv.admission import STARTED, begun_among, fronts_of, holders_now
from callboard.core.kv.job_states import IDS_MAX, in_parts, states_of
from callboard.core.kv.opening_hours import closed_of, openings
from callboard.core.kv.stops import tidy_stops
from callboard.core.lifecycle import LIVE
from callboard.core.limits.admission import Admission
from callboard.core.limits.wait_lists import serial_of_line, unpack_joined
from callboard.core.records import GONE, LET_IN, AdmissionStep, JobState, LimitedRow
from callboard.core.storage.change_feed import GATE
from callboard.core.storage.wait_lists import GATE_LATER

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import AdmissionReceipt, Epoch, JobChange, Plan, Survey

LOOK_S: Final = 60.0
"""Between two looks for jobs that hold keys and are over or gone: pruning is no news, and a migrated store may hold
ends that were never told."""
SLOTS_S: Final = 5.0
"""For so long it goes by what was read of the nodes' slots; for a second while jobs wait for somebody to serve them."""
DELAYED_MAX: Final = 50
"""Delayed holders that one look reads, each by a request."""
READ_MAX: Final = 2_000
"""Jobs that one request asks of the lines, about."""
GATHER_S: Final = 0.001
GATHER_MAX_S: Final = 0.02
"""While only batches of serial keys are under way, news gather for `GATHER_S` for each job left, up to this."""


class AdmissionControl:
    """Of one leader, by its own thread only."""

    def __init__(self, store: JobStore, *, successors: bool = True) -> None:
        """Nothing is known yet. `successors`: as for `Admission`."""
        self._store = store
        self._successors = successors
        self._gates: Admission | None = None
        self._unanswered: Callable[[], AdmissionReceipt] | None = None
        self._doubtful: set[str] = set()
        """Jobs that hold keys and don't run, it seems."""
        self._delayed: dict[str, int] = {}
        """Jobs that held keys and were delayed at the last look, and when each was due."""
        self._unchecked: list[str] = []
        """Jobs with tickets that this minute's look has yet to check."""
        self.gather_s = 0.0
        """For so long the next round may wait, whatever news come."""
        self._slots: dict[str, int] = {}
        self._slots_ms = self._looked_ms = -math.inf
        self.next_s: float | None = None
        """Seconds until it has something to do though there are no news; None: never."""
        self._let_in = False
        self._census = WaiterCounter(store)

    def begin(self) -> None:
        """A new term: what is known is void, and the store refuses what is still on its way."""
        self._gates = self._unanswered = None
        self._looked_ms = -math.inf
        self._census = WaiterCounter(self._store)

    @property
    def rests(self) -> bool:
        """There are no jobs with keys or tenants."""
        return self._gates is not None and self._gates.empty

    def is_due(self, now_ms: int) -> bool:
        """Whether it has something to do though there are no news."""
        gates = self._gates
        return gates is None or not gates.empty or gates.stops.any_over(now_ms) or self._census.is_due(now_ms)

    def has_let_in(self) -> bool:
        """Whether jobs became ready since this was asked last: their keys stand idle until they are given away."""
        let_in, self._let_in = self._let_in, False
        return let_in

    def plan(self, survey: Survey, decide: Callable[[Survey], Plan]) -> Plan:
        """See `Admission.plan`."""
        return decide(survey) if self._gates is None else self._gates.plan(survey, decide)

    def advance(self, epoch: Epoch, news: Sequence[JobChange], *, more: bool = False,
                read_ms: int | None = None) -> tuple[int, bool]:
        """Deal with the news, and let in whom there is room for; more: there are others. Raises as the leader's acts.

        `read_ms` is the store's time when the news were read.

        Returns:
            How many jobs became ready, and whether there may be more to do at once.
        """
        if self._unanswered is not None:
            self._answered(self._unanswered)
            return 0, True
        rows, now_ms = self._rows_of(news, read_ms)
        ordered = [one for one in news if one.job_id == GATE and one.state is JobState.RUNNING]
        gates = self._known(epoch, now_ms, anew=bool(ordered))
        if unread := [job_id for job_id in gates.successors if job_id not in rows]:
            rows |= self._rows(unread)[0]
        gates.taken_over(rows.values())
        # With what they were told of their keys: that is heard only of those who hold them.
        waiting = [one for one in news if one.state in {JobState.DELAYED, JobState.RUNNING} and one.job_id != GATE]
        steps = _heard(gates, rows, waiting, now_ms)
        stopped = gates.stopped(now_ms) if ordered else set[str]()
        steps += self._stop(gates, _throttled(gates, rows, waiting) | stopped, steps, now_ms)
        steps += [] if steps or more else self._still_delayed(gates, now_ms)
        if steps:  # first by itself: who begins again just now keeps its keys
            return self._carry_out(gates, epoch, [*waiting, *ordered] if stopped else waiting, steps), True
        steps = _heard(gates, rows, self._current(news, rows), now_ms)
        steps += [] if more else self._look(gates, steps, now_ms)
        steps += gates.promote(rows, now_ms)
        lines = gates.lines
        steps += self._admit(gates, steps, now_ms)
        steps += self._put_back(gates, steps, now_ms)
        steps += self._stand_back(gates, steps, now_ms)
        self.gather_s = 0.0 if more else _gather_s(gates, steps)
        ready = self._carry_out(gates, epoch, news, steps)
        if self._gates is not None and not more:
            self._census.note(gates, epoch, now_ms)
        next_ms = gates.next_ms(now_ms)
        self.next_s = None if next_ms is None else max(0.0, (next_ms - now_ms) / 1000)
        if not more and not gates.inside and not gates.empty and any(_ended_in_line(one, rows) for one in news):
            self._gates = None  # lines that nobody looks into, as of a paused queue, may be empty by now
            return ready, True
        emptied = gates.lines < lines  # an empty line may have had others' turns
        if self._gates is None or self._doubtful or self._delayed or self._unchecked or gates.serial.has_more:
            return ready, True
        lined_up = any(step.line not in {LET_IN, GONE} for step in steps)
        return ready, lined_up or ((bool(steps) or emptied) and gates.has_room(now_ms))

    def _rows_of(self, news: Sequence[JobChange], read_ms: int | None) -> tuple[dict[str, LimitedRow], int]:
        """Return the admitted jobs that the news are about, all successors, and the time. Most ends need no read."""
        gates, known, ids = self._gates, dict[str, LimitedRow](), list[str]()
        for one in news:
            if gates is not None and one.state not in LIVE and (row := gates.plain.get(one.job_id.removeprefix(GATE))):
                known[row.id] = row
            elif one.job_id != GATE:
                ids.append(one.job_id)
        # After the news: a node tells who has taken a key over before it tells of the end that freed it.
        ids += () if gates is None else gates.successors
        rows, now_ms = self._rows(ids) if ids or read_ms is None else ({}, read_ms)
        return known | rows, now_ms

    def _current(self, news: Sequence[JobChange], rows: Mapping[str, LimitedRow]) -> Sequence[JobChange]:
        """Return the news without those of purged jobs whose ids belong to admitted jobs again."""
        purged = [job_id for one in news
                  if one.state is JobState.FORGOTTEN and (job_id := one.job_id.removeprefix(GATE)) in rows]
        anew = {GATE + job_id for job_id, state in states_of(self._store, purged).items()
                if state in LIVE and state is not JobState.WAITING}
        return [one for one in news if one.state is not JobState.FORGOTTEN or one.job_id not in anew]

    def _stand_back(self, gates: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Take the keys from ready jobs whose queues give nothing away."""
        idle = sorted(set(gates.idle()) - {step.row.id for step in decided})[:IDS_MAX]
        return [gates.stand_back(row, now_ms) for row, state in self._holders(idle) if state is JobState.READY]

    def _known(self, epoch: Epoch, now_ms: int, *, anew: bool) -> Admission:
        """What is known; `anew`: an operator gave an order for a key. It is void until `_carry_out` has its answer."""
        gates, self._gates = self._gates, None  # should the round fail, nobody knows what was done
        read = gates is None or anew
        if gates is None or anew:
            gates = Admission(self._store.gates(epoch), successors=self._successors)
            self._census.goes_by(gates)
        if gates.stops.all and (read or gates.stops.any_over(now_ms)):
            tidy_stops(self._store)  # what that changes is news
        self._census.turn(gates, epoch, now_ms)
        return gates

    def _carry_out(self, gates: Admission, epoch: Epoch, news: Sequence[JobChange],
                   steps: Sequence[AdmissionStep]) -> int:
        """How many jobs became ready. If others were faster with one, all is read again."""
        spent, ready = gates.spent(), 0
        if news or steps or spent:
            receipt = self._answered(partial(
                self._store.advance_gates, epoch, gates.version, [one.n for one in news], steps, spent))
            ready = receipt.ready
            self._let_in |= ready > 0
            self._census.count(steps, receipt.moved)
            if receipt.version is None or len(receipt.moved) < len({step.row.id for step in steps}):
                return ready
            gates.version = receipt.version
        self._gates = gates
        return ready

    def _answered(self, act: Callable[[], AdmissionReceipt]) -> AdmissionReceipt:
        """One act. If no answer comes it may be carried out at any time: so it is sent again as it is, until one comes.

        Else the next one, which may let in others, would be added to it.
        """
        self._unanswered = act
        receipt = act()
        self._unanswered = None
        return receipt

    def _admit(self, gates: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Decide on the first jobs of the lines that have room. The store does not know yet what this round decided."""
        steps: list[AdmissionStep] = []
        moved = {step.row.id for step in decided}
        joined = _lowest_places({}, decided)
        for part in _requests(gates.wants(now_ms, self._slots_of(now_ms, at_once=gates.resting))):
            for (line, jobs), rows in zip(part, fronts_of(self._store, part), strict=True):
                if line not in joined:  # else some are on their way into it
                    gates.seen(line, jobs, len(rows))
                if (key := serial_of_line(line)) is not None:
                    new = gates.give_turn(key, _settled(rows, moved, joined.get(line)), now_ms)
                    if rows and (rows[0].id in moved or line in joined):
                        gates.serial.reopen(key)
                elif line == GATE_LATER:  # the first that is not due says when to look again, so none is left out
                    begun = begun_among(self._store, [row.id for row in rows if row.place <= now_ms])
                    new = gates.admit(_settled(rows, moved, joined.get(line)), now_ms, begun)
                else:
                    new = gates.admit([row for row in rows if row.id not in moved], now_ms)
                moved.update(step.row.id for step in new)
                _lowest_places(joined, new)
                steps += new
        return steps

    def _put_back(self, gates: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Take back tenants' ready jobs that were admitted while their queue was faster."""
        steps: list[AdmissionStep] = []
        for jobs, job_ids in gates.excess(now_ms):
            held = self._holders(set(job_ids) - {step.row.id for step in decided})
            ready = {row.id: row for row, state in held if state is JobState.READY}
            steps += map(gates.put_back, [ready[job_id] for job_id in job_ids if job_id in ready][:jobs])
        return steps

    def _stop(self, gates: Admission, job_ids: set[str], decided: Sequence[AdmissionStep],
              now_ms: int) -> list[AdmissionStep]:
        """These hold keys that were told to wait. Who is ready stays so meanwhile: this thread alone assigns."""
        return [gates.stop(row, now_ms, ready=state is JobState.READY)
                for row, state in self._holders(job_ids - {step.row.id for step in decided})]

    def _holders(self, job_ids: Iterable[str]) -> Iterator[tuple[LimitedRow, JobState]]:
        """Those of these jobs that hold their keys, each with its state."""
        for part in in_parts(sorted(job_ids)):
            states = self._store.job_states(part)
            yield from ((row, states.get(row.id, JobState.FORGOTTEN)) for row in self._store.holders(part))

    def _rows(self, ids: Iterable[str]) -> tuple[dict[str, LimitedRow], int]:
        """Those of these jobs that hold their keys, and the store's time; ids as news have them."""
        names = list(dict.fromkeys(job_id.removeprefix(GATE) for job_id in ids if job_id != GATE))
        if not names:
            return {}, self._store.store_now_ms()
        parts = [holders_now(self._store, part) for part in in_parts(names)]
        return {row.id: row for rows, _ in parts for row in rows}, parts[-1][1]

    def _look(self, gates: Admission, decided: Sequence[AdmissionStep], now_ms: int) -> list[AdmissionStep]:
        """Now and then: who holds keys and does not run, or is gone without a word.

        It may be that this is only not heard yet. So they are looked at once more after all news that there were.
        """
        moved = {step.row.id for step in decided}
        steps = [step for row in _not_running(self._holders(self._doubtful - moved))
                 if (step := gates.heard(row, JobState.FORGOTTEN, 0, now_ms))]
        self._doubtful = set()
        if now_ms - self._looked_ms >= LOOK_S * 1000:
            self._looked_ms = now_ms
            holders = list(self._holders(gates.inside))
            self._doubtful = {row.id for row in _not_running(holders)}
            self._delayed = {row.id: due_ms for row, due_ms in self._due_times(holders)}
            self._check_claims(gates)
            self._unchecked = [job_id for job_id in gates.serial.ids if job_id not in gates.inside]
        return steps + self._check_tickets(gates)

    def _check_tickets(self, gates: Admission) -> list[AdmissionStep]:
        """Pass on the turns of jobs that have ended without news. They may be many, so a round checks only some."""
        ids = self._unchecked[-IDS_MAX:]
        states = states_of(self._store, ids)
        del self._unchecked[-IDS_MAX:]
        return [step for job_id in ids if states.get(job_id) not in LIVE and (step := gates.pass_turn(job_id))]

    def _check_claims(self, gates: Admission) -> None:
        """Nothing is kept for one who is gone without a word."""
        ids = gates.claimants
        states = states_of(self._store, ids)
        for job_id in ids:
            if states.get(job_id) is not JobState.WAITING:
                gates.ended_in_line(job_id)

    def _still_delayed(self, gates: Admission, now_ms: int) -> list[AdmissionStep]:
        """Take the keys from jobs that are in the same pause as at the last look: its news may be lost."""
        before, self._delayed = self._delayed, {}
        return [step for row, due_ms in self._due_times(self._holders(before))
                if due_ms == before[row.id] and (step := gates.heard(row, JobState.DELAYED, due_ms, now_ms))]

    def _due_times(self, holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[tuple[LimitedRow, int]]:
        """Yield those that wait for a time, each with it. Jobs that no node defines keep their keys."""
        for row in islice((row for row, state in holders if state is JobState.DELAYED), DELAYED_MAX):
            job = self._store.job(row.id)
            if job is not None and job.state is JobState.DELAYED and job.due_ms:
                yield row, job.due_ms

    def _slots_of(self, now_ms: int, *, at_once: bool) -> Mapping[str, int]:
        """Slots by queue, of all nodes; 0 of a paused or closed one."""
        if now_ms - self._slots_ms >= (1.0 if at_once else SLOTS_S) * 1000:
            self._slots_ms = now_ms
            slots: Counter[str] = Counter()
            for view in self._store.sessions():
                for pool in view.pools:
                    for share in pool.report.queues:
                        slots[share.queue] += pool.report.slots
            paused = [count.queue for count in self._store.counts() if count.paused] if slots else []
            self._slots = dict(slots) | dict.fromkeys((*paused, *closed_of(openings(self._store))), 0)
        return self._slots


def _not_running(holders: Iterable[tuple[LimitedRow, JobState]]) -> Iterator[LimitedRow]:
    """Of jobs that were let in, those that are over, or wait to be let in once more."""
    return (row for row, state in holders if state is JobState.WAITING or state not in LIVE)


def _lowest_places(places: dict[str, int], steps: Iterable[AdmissionStep]) -> dict[str, int]:
    """Add to `places` the lowest position at which these steps join each line, and return it."""
    for step in steps:
        places[step.line] = min(step.place, places.get(step.line, step.place))
    return places


def _settled(rows: Iterable[LimitedRow], moved: Container[str], joins_at: int | None) -> list[LimitedRow]:
    """Return a wait list's first jobs, up to where this round changes it."""
    return list(takewhile(lambda row: row.id not in moved and (joins_at is None or row.place < joins_at), rows))


def _gather_s(gates: Admission, steps: Iterable[AdmissionStep]) -> float:
    """Return how long news may gather. A round for each end of a batch would cost more than its jobs do."""
    left = (gates.serial.left_in_batch(step.ticket.key) - 1 if step.ticket else 0 for step in steps)
    return max(0.0, min(GATHER_S * min(left, default=0), GATHER_MAX_S))


def _requests(wanted: Iterable[tuple[str, int]]) -> Iterator[list[tuple[str, int]]]:
    """Split what is wanted of the lines into requests of about `READ_MAX` jobs."""
    part: list[tuple[str, int]] = []
    total = 0
    for line, jobs in wanted:
        part.append((line, jobs))
        total += jobs
        if total >= READ_MAX:
            yield part
            part, total = [], 0
    if part:
        yield part


def _ended_in_line(one: JobChange, holders: Mapping[str, LimitedRow]) -> bool:
    return one.state not in LIVE and one.job_id.removeprefix(GATE) not in holders


def _throttled(gates: Admission, rows: Mapping[str, LimitedRow], news: Sequence[JobChange]) -> set[str]:
    """Note which keys were told to wait; who holds these."""
    told = [(rows.get(one.job_id.removeprefix(GATE)), one.data) for one in news if one.state is JobState.RUNNING]
    return {job_id for row, data in told if row is not None for job_id in gates.throttled(row, int(data or b"0"))}


def _heard(gates: Admission, rows: Mapping[str, LimitedRow], news: Sequence[JobChange],
           now_ms: int) -> list[AdmissionStep]:
    """One step for each job that holds its keys: what the first news that take them away make of it, else its start."""
    steps: dict[str, AdmissionStep] = {}
    started: dict[str, AdmissionStep] = {}
    for one in news:
        if one.job_id == GATE and one.state is JobState.WAITING and (new := unpack_joined(one.data)):
            gates.join(new)
        row = rows.get(one.job_id.removeprefix(GATE))
        if _ended_in_line(one, rows):
            gates.ended_in_line(one.job_id.removeprefix(GATE))
            if step := gates.pass_turn(one.job_id.removeprefix(GATE)):
                steps[step.row.id] = step
        if row is None or one.state is JobState.RUNNING:
            continue
        if row.id in steps and (one.state in LIVE or steps[row.id].line == GONE):  # an end overrules a pause
            continue
        if one.state is STARTED:
            if step := gates.started(row, now_ms):
                started[row.id] = step
        elif step := gates.heard(row, one.state, int(one.data or b"0"), now_ms):
            steps[row.id] = step
    return list((started | steps).values())
