"""Serial keys at the leader: which job of a key has the turn, and how many are sent ahead with it.

A job gets a ticket when it leaves its key's wait list, and keeps it until the leader processes its end. The turn
belongs to the first ticket whose job has not ended. Short jobs are admitted in batches: each follower starts on its
node when the store has confirmed that its predecessor completed there (`handover.py`). Otherwise it returns to the wait
list.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import chain, islice
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Final

from callboard.core.limits.loaded_keys import LoadedKeys
from callboard.core.records import Ticket
from callboard.core.storage.key_lists import NO_TICKET, spec_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Container, Iterable, Mapping, Sequence

    from callboard.core.records import LimitedRow

BATCH_MAX: Final = 200
BATCH_MS: Final = 500
"""Target for the maximum duration of a key's batch."""
KEYS_MAX: Final = 1_000
"""Maximum keys whose turn is given in one round."""
UNREAD_MIN: Final = 20
"""Keys from before a takeover that a round reads beside keys with changes."""
KEPT: Final = " ended"
"""After a job's id, the id of the placeholder that keeps its turn after its end. No job's id has a space."""


@dataclass(slots=True)
class _Batch:
    """The admitted jobs of one key."""

    since_ms: int
    left: set[str] = field(default_factory=set[str])
    jobs: int = 0
    completed: int = 0


class SerialKeys:
    """The tickets of the loaded keys, in the leader's memory. The store has them too; batch sizes are relearnt."""

    def __init__(self, tickets: Iterable[Ticket], *, is_partial: bool = False) -> None:
        """Start with all stored tickets, or with none if `is_partial`."""
        self.loaded = LoadedKeys(is_partial=is_partial)
        self._tickets: dict[str, dict[str, int]] = {}  # by key, then by job, in the order of their numbers
        self._keys: dict[str, str] = {}  # by job
        self._waiting: dict[str, int] = {}  # keys whose wait lists have jobs, with the size of their next batch
        self._open: dict[str, None] = {}  # those of them where a job may get the turn
        self._later: list[str] = []  # and those that wait for the change feed
        self._unread: dict[str, None] = {}  # and those from before this state was loaded, whose jobs mostly sleep
        self._batches: dict[str, _Batch] = {}
        self.unchecked_holders: set[str] = set()
        """Jobs whose placeholders may have to give way: to their retries, or to the next jobs."""
        self.spare: Mapping[str, int] = {}
        """By queue, how many followers one pool can hold without keeping a slot idle."""
        self.load((), tickets)

    def load(self, keys: Iterable[str], tickets: Iterable[Ticket]) -> None:
        """Add the stored tickets of keys that were not loaded."""
        self.loaded.add(keys)
        for job_id, key, number in sorted(tickets, key=attrgetter("number")):
            if job_id not in self._keys:  # else it is a purged job's, which a new job's ticket is about to replace
                self._tickets.setdefault(key, {})[job_id] = number
                self._keys[job_id] = key

    def load_all(self, tickets: Iterable[Ticket]) -> None:
        """Complete the memory, given all stored tickets."""
        self.load((), [ticket for ticket in tickets if self.loaded.missing([ticket.key])])
        self.loaded = LoadedKeys(is_partial=False)

    def evict(self, admitted: Callable[[], set[str]]) -> None:
        """See `LoadedKeys.evict`. `admitted` returns the keys of the admitted jobs."""
        for key in self.loaded.evict(self._tickets, lambda: admitted().union(self._waiting)):
            for job_id in self._tickets.pop(key):
                self._keys.pop(job_id, None)

    @property
    def has_tickets(self) -> bool:
        """True if the store may have tickets."""
        return self.loaded.is_partial or bool(self._keys)

    @property
    def ids(self) -> Collection[str]:
        """The jobs that have tickets of loaded keys."""
        return self._keys.keys()

    @property
    def has_more(self) -> bool:
        """True if keys are left for the next round."""
        return bool(self._open or self._unread or self.unchecked_holders)

    @property
    def open(self) -> Iterable[str]:
        """The keys whose wait lists the next round may read."""
        return chain(self._open, self._later, self._unread)

    @property
    def waiting(self) -> Collection[str]:
        """The keys whose wait lists have jobs."""
        return self._waiting.keys()

    def defer_open(self) -> None:
        """If many keys are to be read, let those that change from now on go first."""
        if len(self._open) > UNREAD_MIN:
            self._unread = self._open
            self._open = {}

    def number_of(self, job_id: str, key: str) -> int | None:
        """Return the number of a job's ticket for a key, if it has one."""
        return self._tickets.get(key, {}).get(job_id)

    def first_of(self, key: str) -> str | None:
        """Return the job that has a key's turn, according to the ends processed so far."""
        return next(iter(self._tickets.get(key, ())), None)

    def key_of(self, job_id: str) -> str | None:
        """Return the key for which a job has a ticket."""
        return self._keys.get(job_id)

    def left_in_batch(self, key: str, ended: Iterable[str] = ()) -> int:
        """Return how many admitted jobs of a key have yet to end, given ends that are not processed yet."""
        return len(self._batches[key].left.difference(ended)) if key in self._batches else 0

    def joined(self, key: str) -> None:
        """Record that jobs have joined a key's wait list."""
        self._waiting.setdefault(key, 1)
        self._open[key] = None

    def emptied(self, key: str) -> None:
        """Record that a key's wait list is empty."""
        self._waiting.pop(key, None)
        self._open.pop(key, None)
        self._unread.pop(key, None)

    def reopen(self, key: str) -> None:
        """Have a key's wait list read in the next round."""
        if key in self._waiting:
            self._open[key] = None

    def wants(self, admitted: Container[str]) -> list[tuple[str, int]]:
        """Return the keys whose wait lists are to be read now, each with how many jobs."""
        while self._later:
            self.reopen(self._later.pop())
        unread = islice(self._unread, UNREAD_MIN if self._open else KEYS_MAX)
        keys = list(dict.fromkeys((*islice(self._open, KEYS_MAX), *unread)))
        for key in keys:
            self._open.pop(key, None)
            self._unread.pop(key, None)
        keys = [key for key in keys if (first := self.first_of(key)) is None or first not in admitted]
        share = max(self.spare.values(), default=0) // max(1, len(keys) + len(self._batches))
        return [(key, min(self._waiting[key], 1 + share)) for key in keys]

    def next_batch(
        self, key: str, rows: Sequence[LimitedRow], admitted: Container[str]
    ) -> list[tuple[LimitedRow, Ticket]]:
        """Return those of a wait list's first jobs that leave it now, with their tickets. The first has the turn."""
        batch: list[tuple[LimitedRow, Ticket]] = []
        if rows and (first := self.first_of(key) or "").endswith(KEPT):  # its job's retry may have joined the list
            self.unchecked_holders.add(first.removesuffix(KEPT))
        earlier = iter(list(self._tickets.get(key, ())))
        for row in rows:
            if row.id in admitted or (row.id in self._keys and row.position >= NO_TICKET):
                self._later.append(key)  # it reuses the id of a purged job, whose end is not processed yet
                break
            # Tickets are served in their order, and before any job that has none.
            if next(earlier, None) != (row.id if row.id in self._keys else None):
                break
            if batch and not self._may_follow(batch[0][0], row, len(batch)):
                break
            batch.append((row, Ticket(row.id, key, self._issue(key, row))))
        return batch

    def _may_follow(self, first: LimitedRow, row: LimitedRow, followers: int) -> bool:
        """Return whether a job may join the batch: both need nothing else, and are assigned together."""
        head = spec_of(first.key_spec)
        spec = spec_of(row.key_spec)
        return (
            spec.may_wait
            and not (spec.keys or spec.tenant or head.keys or head.tenant)
            and (spec.queue, spec.priority) == (head.queue, head.priority)
            and followers <= self.spare.get(spec.queue, 0)
        )

    def _issue(self, key: str, row: LimitedRow) -> int:
        """Issue a ticket numbered near the push time, so that a returning follower still shows its age."""
        tickets = self._tickets.setdefault(key, {})
        self._keys[row.id] = key
        return tickets.setdefault(row.id, max(row.position - NO_TICKET, next(reversed(tickets.values()), 0) + 1))

    def admitted(self, job_id: str, key: str, now_ms: int) -> None:
        """Count a job into its key's batch."""
        batch = self._batches.setdefault(key, _Batch(now_ms))
        batch.left.add(job_id)
        batch.jobs += 1

    def completed(self, job_id: str, key: str, now_ms: int) -> None:
        """Size the next batch: as many jobs as have completed of this one, and twice that if all have."""
        batch = self._batches.get(key)
        if batch is None or job_id not in batch.left:
            return
        batch.completed += 1
        if key not in self._waiting:
            return
        in_time = batch.completed * BATCH_MS // max(1, now_ms - batch.since_ms)
        self._waiting[key] = max(1, min(batch.completed * (1 + (batch.completed == batch.jobs)), in_time, BATCH_MAX))

    def left(self, job_id: str, key: str) -> None:
        """Record that a job is no longer admitted."""
        self.reopen(key)
        if (batch := self._batches.get(key)) is None:
            return
        batch.left.discard(job_id)
        if not batch.left:
            del self._batches[key]
        if not batch.completed and key in self._waiting:
            self._waiting[key] = 1

    def release(self, job_id: str) -> Ticket | None:
        """Remove and return the ticket of a job that has ended, if it had one."""
        key = self._keys.pop(job_id, None)
        if key is None:
            return None
        number = self._tickets[key].pop(job_id)
        if not self._tickets[key]:
            del self._tickets[key]
        self.reopen(key)
        return Ticket(job_id, key, number)

    def insert(self, ticket: Ticket) -> Ticket:
        """Add a ticket at the position of its number, and return it."""
        numbers = self._tickets.get(ticket.key, {}) | {ticket.job_id: ticket.number}
        self._tickets[ticket.key] = dict(sorted(numbers.items(), key=itemgetter(1)))
        self._keys[ticket.job_id] = ticket.key
        return ticket

    def keep_turn(self, released: Ticket) -> Ticket | None:
        """Put a placeholder where a ticket was, and return it; None if that id has one already."""
        job_id = released.job_id + KEPT
        return None if job_id in self._keys else self.insert(released._replace(job_id=job_id))

    def put_first(self, job_id: str, key: str) -> Ticket:
        """Give a job the turn before all other tickets of its key."""
        return self.insert(Ticket(job_id, key, min(self._tickets[key].values()) - 1))
