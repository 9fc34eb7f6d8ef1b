"""The leader's reads of single keys' limits, rate windows and tickets, and the removal of those that are obsolete."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.store import scan
from callboard.core.kv.values import Scan
from callboard.core.leader.check_budget import CheckBudget
from callboard.core.limits import stored_admission as stored
from callboard.core.storage.job_states import IDS_MAX, in_parts
from callboard.core.storage.key_lists import spec_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Cursor
    from callboard.core.limits.admission import Admission
    from callboard.core.records import Epoch, LimitedRow, Ticket

WINDOWS_MAX: Final = 1_000
"""Rate windows that an idle leader removes per minute. Each one that it writes allows two more."""
_SCAN_MIN_KEYS: Final = 100
_TICKETS_MAX: Final = 50_000
"""Most tickets scanned in a round, which must end well within the lease."""
_TICKETS_PER_KEY: Final = 4
"""Most tickets scanned for each key with waiting jobs. With more, a statement for each key is cheaper."""
_FIRST_PRUNE_MS: Final = 5_000
"""Delay of a term's first removal, so that waiting jobs start first."""


class KeyLoader:
    """The loader of one term. It makes no store call for what is in memory. Store errors propagate.

    Attributes:
        unchecked: Jobs with tickets that may have ended unreported.
    """

    def __init__(self, store: KvStore) -> None:
        self._store = store
        self._epoch: Epoch | None = None
        self.unchecked: list[str] = []
        self._cursor: Cursor | None = None
        self._emptied: set[str] = set()  # hashed lists of tickets
        self._budget = CheckBudget(WINDOWS_MAX, 60.0, batches_max=1_000)
        self._may_scan = False
        self._first_prune_ms = 0
        self._unpruned = 0  # writes of windows in this term, less the windows checked since

    def begin(self, admission: Admission, epoch: Epoch, admitted: Iterable[LimitedRow], now_ms: int) -> None:
        """Load the keys of the admitted jobs into a state that was just read."""
        self._epoch = epoch
        self._first_prune_ms = self._first_prune_ms or now_ms + _FIRST_PRUNE_MS
        self.unchecked = list(admission.serial.ids)
        self._may_scan = len(admission.serial.waiting) >= _SCAN_MIN_KEYS
        self.load_rows(admission, admitted, now_ms)

    def load_rows(self, admission: Admission, rows: Iterable[LimitedRow], now_ms: int) -> None:
        """Load all that decisions on these jobs need."""
        if admission.capacity.loaded.is_partial or admission.serial.loaded.is_partial:
            specs = {row.id: spec_of(row.key_spec) for row in rows}
            self._load_capacity(admission, (key for spec in specs.values() for key in spec.keys), now_ms)
            self.load_serial(admission, (spec.serial for spec in specs.values() if spec.serial), specs)

    def _load_capacity(self, admission: Admission, keys: Iterable[str], now_ms: int) -> None:
        capacity = admission.capacity
        for part in in_parts(capacity.loaded.missing(keys)):
            capacity.load(part, stored.read_capacity(self._store, part, with_limits=capacity.lacks_limits), now_ms)

    def load_serial(self, admission: Admission, keys: Iterable[str], checked: Collection[str] = ()) -> None:
        """Load the tickets of serial keys. The caller knows the states of the `checked` jobs."""
        missing = admission.serial.loaded.missing(keys)
        if self._may_scan and len(missing) >= _SCAN_MIN_KEYS and self._load_all_tickets(admission):
            return
        for part in in_parts(missing):
            hashed = set(map(stored.hashed_list_of, part)) - self._emptied
            tickets = stored.load_tickets(self._store, self._epoch, part, hashed)
            self._emptied |= hashed
            admission.serial.load(part, tickets)
            self.unchecked += [ticket.job_id for ticket in tickets if ticket.job_id not in checked]

    def _load_all_tickets(self, admission: Admission) -> bool:
        """Try once to load all tickets in pages, and return whether they were few enough."""
        self._may_scan = False
        waiting = admission.serial.waiting
        tickets: list[Ticket] = []
        for page in scan(self._store, stored.TURN, IDS_MAX):
            tickets += stored.tickets_in(page)
            if len(tickets) > min(_TICKETS_PER_KEY * len(waiting), _TICKETS_MAX):
                return False
        admission.serial.load_all(tickets)
        self.unchecked += [ticket.job_id for ticket in tickets]
        return True

    def load_tickets_of(self, admission: Admission, job_ids: Iterable[str]) -> None:
        """Load the serial keys for which these jobs have tickets."""
        if admission.serial.loaded.is_partial:
            for part in in_parts(sorted({job_id for job_id in job_ids if job_id not in admission.serial.ids})):
                self.load_serial(admission, [ticket.key for ticket in stored.tickets_of(self._store, part)], set(part))

    def scan_tickets(self, admission: Admission) -> None:
        """Add the next few stored tickets to `unchecked`. If they are all, no key needs a read any more."""
        if not admission.serial.has_tickets:
            return
        found = self._store.read_entries([Scan(stored.TURN, stored.PRELOAD_MAX + 1, self._cursor)])
        tickets = stored.tickets_in(found.entries[0])
        if self._cursor is None and found.cursor is None:
            admission.serial.load_all(tickets)
        self._cursor = found.cursor
        self.unchecked += [ticket.job_id for ticket in tickets]

    def wrote_windows(self, count: int) -> None:
        """Let the removal of rate windows keep up with their creation."""
        self._budget.earn(2 * count)
        self._unpruned += count

    def is_due(self, admission: Admission, now_ms: int) -> bool:
        """Return whether `prune_windows` would call the store."""
        return admission.capacity.has_windows and now_ms >= self._first_prune_ms and self._budget.allows(now_ms / 1000)

    def prune_windows(self, admission: Admission, now_ms: int) -> None:
        """Delete a batch of the rate windows that limit nothing any more. All changes of windows must be stored."""
        if not self.is_due(admission, now_ms):
            return
        self._budget.spend(now_ms / 1000)
        if windows := stored.due_windows(self._store, WINDOWS_MAX, now_ms):
            due = {window.id: window.data for window in windows}
            if admission.capacity.lacks_limits:
                self._load_capacity(admission, due, now_ms)
            ends_ms = admission.capacity.expire(due, now_ms)
            self._store.apply_changes([stored.expire_windows(windows, ends_ms, admission.version, now_ms)], self._epoch)
            self._unpruned = max(0, self._unpruned - len(due))
            if self._unpruned and len(due) == WINDOWS_MAX:  # a burst's credit is spent before its windows end
                self._budget.earn(WINDOWS_MAX)
