"""Who is let in next: limits by key, and fair shares between tenants. Decided by the leader alone.

A job with keys or a tenant is pushed into a line, and becomes ready when it is let in. It holds its keys from then on
until it has ended or waits for another attempt: so never more than a key's number run at once, and a key that has no
room holds up only those that need it. What is kept in memory here can be read from the store again at any time; a
leader does so at the beginning of its term, and whenever a step was not carried out.

Who would only hold its keys, since its queue is paused or no node serves it, waits in a line of that queue.

A tenant's jobs wait in a line of its own. Each queue has a few jobs ready beyond its slots, and the next one is always
that of the tenant who had the least for its weight.
"""

from __future__ import annotations

from collections import Counter
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, Final

from callboard.core.limits.lines import KEY, RESTS, TENANT, about_of, line_of, place_of, queue_of_line
from callboard.core.limits.spent import Spent
from callboard.core.records import GONE, LET_IN, GatedRow, GateStep, GateView, JobState, KeyLimit, KeyRow
from callboard.core.storing.lines import GATE_LATER

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.limits.gatewords import About
    from callboard.core.limits.lines import Joined

BATCH: Final = 200
"""Jobs of one line that are looked at together."""
AHEAD: Final = 2
"""So many jobs are ready for each slot of a queue with tenants: enough for its nodes never to wait."""
_SLOTS: Final = 10
"""Slots of a queue of which no node tells."""
_KEEPS_MS: Final = 2_000
"""Who begins again within this keeps its keys meanwhile."""
_RESTS_MS: Final = 1_000
"""How often a queue that gives nothing away is looked at again, while jobs with keys wait for it."""
_ONE: Final = KeyLimit(running=1)


def limit_of(keys: Mapping[str, KeyRow], key: str) -> KeyLimit:
    """A key's numbers: its own, else those of the family with the longest name; without any, one job runs."""
    row = keys.get(key)
    if row is not None and row.limit is not None:
        return row.limit
    families = [one for one in keys.values() if one.limit is not None and one.key.endswith("*")
                and key.startswith(one.key[:-1])]
    best = max(families, key=lambda one: len(one.key), default=None)
    return _ONE if best is None or best.limit is None else best.limit


class Gates:
    """What one leader knows in its term. Not safe between threads."""

    def __init__(self, view: GateView) -> None:
        """As the store has it."""
        self.version = view.version
        self._keys = {row.key: row for row in view.keys}
        self._spent = {row.key: Spent.unpack(row.spent) for row in view.keys if row.spent}
        self._changed: set[str] = set()
        self._just: Counter[str] = Counter()  # by key with a rate: jobs that this round lets in
        self._lines: Counter[str] = Counter(dict(sorted(view.lines.items())))
        self._held: dict[str, set[str]] = {}
        self._inside: dict[str, About] = {}
        self._ready: Counter[str] = Counter()  # by queue, of tenants
        self._clocks: dict[str, float] = {}  # by line: what a tenant had, for its weight
        self._weights: dict[str, float] = {}
        self._now: dict[str, float] = {}  # by queue: the clock of the tenant that had its turn last
        self._slots: Mapping[str, int] = {}
        self._later_ms = 0 if self._lines[GATE_LATER] else None
        for row in view.let_in:
            self._enter(row.id, about_of(row.about))

    # What the store is asked for, and told

    def wants(self, now_ms: int, slots: Mapping[str, int]) -> list[tuple[str, int]]:
        """Lines to look into, and how many of their first jobs; slots: by queue, of all nodes, 0 of a paused one."""
        self._slots = slots
        served = [(line, BATCH) for line in self._lines if line.startswith(RESTS) and self._serves(line[len(RESTS):])]
        wanted = [(line, self._room(line[len(KEY):], now_ms)) for line, jobs in self._lines.items()
                  if jobs > 0 and line.startswith(KEY)]
        if self.resting:  # the first of a line may be of such a queue, and there may be many
            wanted = [(line, BATCH) for line, room in wanted if room > 0]
        if self._lines[GATE_LATER] > 0 and self._later_ms is not None and self._later_ms <= now_ms:
            wanted.append((GATE_LATER, BATCH))
        return [(line, min(jobs, BATCH)) for line, jobs in (*served, *wanted, *self._turns(slots)) if jobs > 0]

    @property
    def resting(self) -> bool:
        """Jobs wait until somebody serves their queue."""
        return any(line.startswith(RESTS) for line in self._lines)

    def idle(self) -> list[str]:
        """Jobs that hold keys which others wait for, and begin nowhere: their queues give nothing away."""
        wanted = [line[len(KEY):] for line in self._lines if line.startswith(KEY)]
        return sorted({job_id for key in wanted for job_id in self._held.get(key, ())
                       if not self._serves(self._inside[job_id].queue)})

    def spent(self) -> dict[str, bytes]:
        """What is to be kept beside the keys since this was asked last."""
        changed, self._changed = self._changed, set()
        return {key: self._spent[key].pack() for key in sorted(changed)}

    @property
    def rated(self) -> bool:
        """This round lets in jobs of keys with a rate."""
        return bool(self._just)

    def began(self, decided_ms: int, now_ms: int) -> None:
        """The store has let them in, and may have taken its time: for the rate they began no earlier than by now."""
        for key, jobs in self._just.items():
            self._spent[key].began_later(jobs, decided_ms, now_ms)
        self._just.clear()

    def next_ms(self, now_ms: int) -> int | None:
        """When to look again though there are no news; None: not for their time."""
        waiting = [line[len(KEY):] for line, jobs in self._lines.items() if jobs > 0 and line.startswith(KEY)]
        instants = [self._spent[key].next_ms(now_ms) for key in waiting
                    if key in self._spent and self._spent[key].room(limit_of(self._keys, key), now_ms) == 0]
        if self._lines[GATE_LATER] > 0 and self._later_ms is not None:
            instants.append(self._later_ms)
        if self.resting:
            instants.append(now_ms + _RESTS_MS)
        return min(instants, default=None)

    # Decisions

    def join(self, new: Joined) -> None:
        """New jobs stand in a line. They may be counted already: `seen` puts that right."""
        self._meet(new.line, new.place)
        self._lines[new.line] += new.jobs

    def seen(self, line: str, asked: int, found: int) -> None:
        """So many jobs were found in a line, of which so many were asked for.

        A job that ends in a line is counted there until this is told, for no news say where it stood.
        """
        if found == 0:
            self._lines.pop(line, None)
        elif found < asked:
            self._lines[line] = found

    def heard(self, row: GatedRow, state: JobState, due_ms: int, now_ms: int) -> GateStep | None:
        """What becomes of a job that holds its keys, and of which there is news; None: nothing.

        Args:
            row: the job as the store has it now.
            state: what it became: DELAYED, or it was over.
            due_ms: for DELAYED: when it may begin.
            now_ms: the store's clock.
        """
        if state is JobState.DELAYED and due_ms - now_ms < _KEEPS_MS:
            return None
        self._leave(row)
        return self._line_up(row, GATE_LATER, due_ms) if state is JobState.DELAYED else GateStep(row, GONE)

    @property
    def empty(self) -> bool:
        """Nobody waits, and nobody was let in."""
        return not self._inside and not self._lines

    @property
    def lines(self) -> int:
        """How many lines are taken to have jobs."""
        return len(self._lines)

    @property
    def inside(self) -> tuple[str, ...]:
        """The jobs that hold their keys."""
        return tuple(self._inside)

    def stand_back(self, row: GatedRow) -> GateStep:
        """A job that is ready, in a queue that gives nothing away, lets others have its keys."""
        self._leave(row)
        return self._line_up(row, RESTS + about_of(row.about).queue, 0)

    def throttled(self, row: GatedRow, until_ms: int) -> None:
        """A job was told to come later: nobody needs to try before."""
        for key in about_of(row.about).keys:
            spent = self._spent.setdefault(key, Spent())
            spent.until_ms = max(spent.until_ms, until_ms)
            self._changed.add(key)

    def admit(self, rows: Iterable[GatedRow], now_ms: int) -> list[GateStep]:
        """What becomes of the first jobs of a line, in their order."""
        steps: list[GateStep] = []
        for row in rows:
            if row.line == GATE_LATER and row.place > now_ms:
                self._later_ms = row.place
                break
            if row.id in self._inside:  # it was retried, and the news of its end are yet to be heard
                continue
            step = self._look(row, now_ms, had_turn=row.line.startswith((KEY, TENANT, RESTS)))
            if step.line == row.line:  # it has no room, and so have those behind it
                break
            steps.append(step)
        else:
            self._later_ms = self._later_ms if self._later_ms is None or self._lines[GATE_LATER] else None
        return steps

    def _look(self, row: GatedRow, now_ms: int, *, had_turn: bool = False) -> GateStep:
        """Let the job in, or into the line that it has to wait in."""
        about = about_of(row.about)
        place = row.place if had_turn else place_of(about, now_ms)
        if about.tenant is not None and not had_turn:
            return self._line_up(row, line_of(about, None), place)
        if about.keys and not self._serves(about.queue):
            return self._line_up(row, RESTS + about.queue, place)
        lacks = next((key for key in about.keys if self._room(key, now_ms) <= 0), None)
        if lacks is not None:
            if row.line == line_of(about, lacks):
                return GateStep(row, row.line, row.place)
            return self._line_up(row, line_of(about, lacks), place)
        self._out_of(row)
        self._enter(row.id, about)
        for key in about.keys:
            limit = limit_of(self._keys, key)
            if limit.rate is not None:
                self._spent.setdefault(key, Spent()).spend(limit, now_ms)
                self._changed.add(key)
                self._just[key] += 1
        return GateStep(row, LET_IN)

    def _serves(self, queue: str) -> bool:
        """Whether jobs of a queue begin anywhere; where no node tells of slots, all wait for the first one."""
        return not self._slots or self._slots.get(queue, 0) > 0

    def _room(self, key: str, now_ms: int) -> int:
        """How many more may begin under a key."""
        limit = limit_of(self._keys, key)
        spent = self._spent.get(key)
        rate = None if spent is None else spent.room(limit, now_ms)
        rate = limit.rate if rate is None else rate
        running = None if limit.running is None else limit.running - len(self._held.get(key, ()))
        found = [one for one in (rate, running) if one is not None]
        return min(found, default=BATCH)

    def _turns(self, slots: Mapping[str, int]) -> list[tuple[str, int]]:
        """Whose jobs come next in each queue with tenants: always of who had the least for its weight."""
        queues: dict[str, list[tuple[float, str]]] = {}
        for line, jobs in self._lines.items():
            if jobs > 0 and line.startswith(TENANT):
                queues.setdefault(queue_of_line(line), []).append((self._clocks.get(line, 0.0), line))
        found: Counter[str] = Counter()
        for queue, waiting in queues.items():
            heapify(waiting)
            room = AHEAD * slots.get(queue, _SLOTS) - self._ready[queue]
            while room > 0 and waiting:
                had, line = heappop(waiting)
                found[line] += 1
                room -= 1
                if found[line] < self._lines[line]:
                    heappush(waiting, (had + 1 / self._weights.get(line, 1.0), line))
        return list(found.items())

    # What is known

    def _line_up(self, row: GatedRow, line: str, place: int) -> GateStep:
        self._out_of(row)
        self._meet(line, place)
        self._lines[line] += 1
        return GateStep(row, line, place)

    def _meet(self, line: str, place: int) -> None:
        """Somebody joins a line."""
        if line == GATE_LATER:
            self._later_ms = place if self._later_ms is None else min(place, self._later_ms)
        elif line.startswith(TENANT) and not self._lines[line]:  # who had nothing to do gains nothing by it
            self._clocks[line] = max(self._clocks.get(line, 0.0), self._now.get(queue_of_line(line), 0.0))

    def _out_of(self, row: GatedRow) -> None:
        """The job leaves its line; its tenant had a turn."""
        line = row.line
        if self._lines[line] <= 1:
            del self._lines[line]
        else:
            self._lines[line] -= 1
        if line.startswith(TENANT):
            tenant, queue = about_of(row.about).tenant, queue_of_line(line)
            had, weight = self._clocks.get(line, 0.0), 1.0 if tenant is None else tenant.weight
            self._now[queue] = max(self._now.get(queue, 0.0), had)
            self._clocks[line], self._weights[line] = had + 1 / weight, weight

    def _enter(self, job_id: str, about: About) -> None:
        """The job is let in."""
        self._inside[job_id] = about
        self._ready[about.queue] += about.tenant is not None
        for key in about.keys:
            self._held.setdefault(key, set()).add(job_id)

    def _leave(self, row: GatedRow) -> None:
        """The job has its keys no more."""
        about = self._inside.pop(row.id, None)
        if about is None:
            return
        self._ready[about.queue] -= about.tenant is not None
        for key in about.keys:
            held = self._held.get(key, set())
            held.discard(row.id)
            if not held:
                self._held.pop(key, None)
