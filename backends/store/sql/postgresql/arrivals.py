"""The assignment of newly pushed jobs by one statement, which also delivers them.

A push that does not dispatch its job (dispatch.py) announces its queue and its rank, and leaves the leader's wait as it
is. The leader passes these arrivals back with its dispatch rules. So `dispatch.assign_arrivals` reads no other queue,
and of this one only the ranks around the new jobs. That matters while a long transaction keeps dead rows in place.

The statement assigns all new jobs of a queue or none. For whatever it refuses, the leader runs a full round.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.store.sql.columns import TakenRow, by_token, frees_at_start
from callboard.core.errors import StoreUnavailable
from callboard.core.execution.prefetch import TAKE_MAX_BYTES
from callboard.core.leader.dispatch_rules import ARRIVAL_MARGIN_MS, by_queue

from .arrays import Blobs, Ints, Texts
from .errors import is_lock_timeout

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from typing import Any

    from callboard.core.records import Epoch, Plan, SessionId, SessionView

    from .database import Database

_OPTIONS_MAX: Final = 16


class Assigned(NamedTuple):
    """The result of assigning arrivals.

    Attributes:
        jobs: The number of jobs for each session.
        taken: The jobs that now run on the leader's own node.
        is_complete: No job that has arrived is left.
        last_assignment: The highest assignment number that was issued, or 0.
    """

    jobs: Counter[SessionId]
    taken: list[TakenRow]
    is_complete: bool = False
    last_assignment: int = 0


class BusyQueues:
    """The queues of which sessions may hold jobs. A pool's load is counted over these, so empty queues cost nothing.

    They are those of the leader's last reads of the sessions, of its assignments since, and those for which it has
    allowed direct dispatch.
    """

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self.with_stored_rules: set[str] = set()
        self._current: set[str] = set()
        self._previous: set[str] = set()  # an assignment whose reply was lost may commit after the next read

    def read(self, epoch: Epoch, sessions: Iterable[SessionView]) -> None:
        """Record a read of all sessions."""
        self._epoch = epoch
        self._previous = self._current
        self._current = {
            queue for view in sessions for pool in view.pools for queue, jobs in pool.held_by_queue.items() if jobs
        }

    def add(self, queue: str) -> None:
        """Record that jobs of this queue are being assigned."""
        self._current.add(queue)

    def of(self, epoch: Epoch) -> list[str] | None:
        """Return the queues, or None before the first read in this epoch."""
        return list(self._current | self._previous | self.with_stored_rules) if epoch == self._epoch else None


class ArrivalAssigner:
    """The sender of `dispatch.assign_arrivals`. Used only by the leader's thread."""

    def __init__(self, database: Database, statements: Mapping[str, str], channel: str) -> None:
        self._database = database
        self._statements = statements
        self._channel = channel
        self.busy_queues = BusyQueues()
        # A fetch frees a unique key that is held only until the start. The server can't decode a job's options to
        # find that out, so it is told the recent ones that need no fetch.
        self._lasting_options: tuple[bytes, ...] = ()

    def assign(self, epoch: Epoch, plan: Plan, take_for: SessionId | None, guard: Sequence[object]) -> Assigned:
        """Assign the plan's arrivals in one round trip. `guard` has a test's time, the store's id and its version."""
        for arrival in plan.arrivals:
            self.busy_queues.add(arrival.queue)
        busy_queues = self.busy_queues.of(epoch)
        if busy_queues is None:
            return Assigned(Counter(), [])
        rules_of = by_queue(plan.dispatch_rules)
        calls: list[tuple[str, Sequence[object]]] = [(self._statements["dispatch.lock_for_arrivals"], ())]
        for arrival in sorted(plan.arrivals):  # all transactions lock counters in the order of their queues
            rules = rules_of.get(arrival.queue, ())
            values = (
                *epoch,
                arrival.queue,
                arrival.first_rank - ARRIVAL_MARGIN_MS,
                arrival.last_rank + ARRIVAL_MARGIN_MS,
                plan.by_rules // len(plan.arrivals),
                TAKE_MAX_BYTES // len(plan.arrivals),
                Ints([rule.session for rule in rules]),
                Texts([rule.pool for rule in rules]),
                Ints([rule.most for rule in rules]),
                Texts(busy_queues),
                take_for or 0,
                Blobs(self._lasting_options),
                self._channel,
                *guard,
            )
            calls.append((self._statements["dispatch.assign_arrivals"], values))
        try:
            _, *results = self._database.write_all(calls)
        except StoreUnavailable as error:
            if not is_lock_timeout(error.cause):
                raise
            return Assigned(Counter(), [])  # a full round skips the locked job
        return self._decode([row for rows in results for row in rows], take_for)

    def _decode(self, rows: Iterable[Any], take_for: SessionId | None) -> Assigned:
        jobs: Counter[SessionId] = Counter()
        taken: list[TakenRow] = []
        is_complete = True
        last_assignment = 0
        for row in rows:
            arrived, session, is_running = row[:3]
            if session is None:
                is_complete = is_complete and not arrived
                continue
            job = TakenRow._make(row[3:-1])
            jobs[session] += 1
            last_assignment = max(last_assignment, job.assignment)
            if is_running and session == take_for:
                taken.append(job)
            if job.unique_key is not None:
                self._learn(job.options)
        return Assigned(jobs, by_token(taken), is_complete, last_assignment)

    def _learn(self, options: bytes) -> None:
        if options not in self._lasting_options and not frees_at_start(options):
            self._lasting_options = (options, *self._lasting_options)[:_OPTIONS_MAX]
