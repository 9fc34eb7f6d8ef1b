"""Bounds for the leader's scans, for as long as an old snapshot keeps dead rows in place.

A list is read from its start, which is where jobs have left it. While a long transaction is open, PostgreSQL can't
skip those rows, and each round would pass all of them. Then the leader's poll, once a second, first reads each list
from its start and records where the live rows begin. Until the next poll, the statements of bounded.sql replace the
usual ones on the leader's thread. They start at those positions, and also find:

- the jobs that were pushed since, by their batch numbers
- the jobs that the leader has moved itself, and those that the change feed reports in a wait list
- every item of the change feed, since its bound waits for all transactions that might hold a lower number
- the wake-ups, sagas and plans that are written since, whose positions are the time of their write or later

Anything else, such as a job that a node gives back with an old rank, is found by the next poll.
"""

from __future__ import annotations

import threading
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from callboard.core.kv.kinds import SAGA, WAKES
from callboard.core.kv.values import InList, Waiters
from callboard.core.leader.dispatch_rules import JOBS_MAX
from callboard.core.limits.wait_lists import SERIAL, unpack_joined
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.wait_lists import ADMIT_LATER, FOR_ADMISSION, LATER
from callboard.core.workflows.stored_plans import PLAN

from .arrays import Array, Ints, Texts

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
    from contextlib import AbstractContextManager

    from callboard.backends.store.sql.statements import Calls
    from callboard.backends.store.sql.tx import Call, Tx
    from callboard.core.kv.values import Ask, Found, KvEntry
    from callboard.core.records import JobChange, SessionView

CHECK_S: Final = 5.0
"""Minimum interval between looks at the oldest snapshot. One that is older than the previous look starts the bounds."""
CHECK_SCANS: Final = 200
"""A look is also only made after so many scans. With fewer, their dead rows don't matter."""
LIFETIME_S: Final = 2.0
"""Bounds end if no poll has renewed them for this long."""
SPANS_MAX: Final = 2_000
"""With more lists and bands than this, sending them would cost more than the dead rows."""
_MARGIN_MS: Final = 250
"""The age of the positions that a write may have which is under way during a poll."""
_HEADS_MAX: Final = 100
"""A read of more lists is for a backlog, whose jobs share its cost."""
_BAND_MASK: Final = (1 << 40) - 1
"""Positions that differ only in these bits form a band, which has its own bound. Priorities lie in different bands."""
_LOWEST: Final = -(1 << 63)
_HIGHEST: Final = (1 << 63) - 1
_BOUNDED: Final = "bounded."
_MOVES: Final = ("changes.wait", "changes.move")
_PREPARED: Final = "prepared"
_EXPIRES: Final = "expires"
_BY_TIME: Final = (_EXPIRES, WAKES, SAGA, PLAN)
"""The kinds of entries whose positions are times."""


class _Marks(NamedTuple):
    """The row of `bounded.marks`."""

    last_batch: int
    first_feed_item: int | None
    firsts_ms: list[int]
    feed_writers: list[str]


class Spans:
    """The lowest position at which each band of each list may have a live row."""

    def __init__(self) -> None:
        self._lowest: dict[str, dict[int, int]] = {}  # by list, then by the band's last position

    def add(self, wait_list: str, position: int) -> None:
        """Include a position, and the rest of its band."""
        bands, last = self._lowest.setdefault(wait_list, {}), position | _BAND_MASK
        bands[last] = min(position, bands.get(last, position))

    def of(self, wait_lists: Iterable[str] | None = None) -> list[tuple[str, int, int]]:
        """Return the list, first and last position of each span of these lists, or of all."""
        return [
            (wait_list, first, last)
            for wait_list in (self._lowest if wait_lists is None else wait_lists)
            for last, first in self._lowest.get(wait_list, {}).items()
        ]


class FeedBound:
    """The number below which the change feed has no item, and will get none."""

    def __init__(self) -> None:
        self.last_read = 0
        self._settled = 0  # all transactions that drew numbers up to this one had ended by the last poll
        self._pending: tuple[int, frozenset[str]] = (0, frozenset())  # the next such number, and who it waits for

    def advance(self, first_live: int | None, writers: Iterable[str]) -> int:
        """Return the bound, given a poll's first item and the transactions that were writing after its snapshot."""
        bound = self._settled + 1 if first_live is None else min(first_live, self._settled + 1)
        number, awaited = self._pending
        open_now = frozenset(writers)
        if _PREPARED not in open_now and open_now.isdisjoint(awaited):  # a transaction is renamed when it is prepared
            self._settled, self._pending = number, (self.last_read, open_now)
        return bound


@dataclass(slots=True)
class _Bounds:
    """What one poll has found.

    Attributes:
        admission_lists: The wait lists for admission that `spans` covers. It covers all queues and the delayed jobs.
        last_batch: The last batch of the poll before. A push that was under way then has mostly been seen by now.
        firsts_ms: Where the entries of each kind in `_BY_TIME` begin.
        horizon_ms: A time after the end of these bounds. Lists by time also have dead rows in the future.
    """

    spans: Spans
    admission_lists: frozenset[str]
    last_batch: int
    first_feed_item: int
    firsts_ms: dict[str, int]
    horizon_ms: int


class ScanBounds(threading.local):
    """The bounds of one store. Each thread has its own, and only the leader's thread ever sets any."""

    def __init__(self, statements: Mapping[str, str], busy_queues: Callable[[], Sequence[str] | None]) -> None:
        """Start without bounds. `busy_queues` returns the queues of which sessions may hold jobs."""
        self._statements = statements
        self._busy_queues = busy_queues
        self._names: dict[str, str] = {}  # by text: the statements that have a bounded form, or move jobs
        self.reset()

    def reset(self) -> None:
        """Forget everything, as for a new term."""
        self._bounds: _Bounds | None = None
        self._is_wanted = False
        self._until_s = 0.0  # while they are wanted, and polls go on
        self._scans = 0
        self._checked_s = 0.0
        self._next_xid = 0  # at the last look
        self._last_batch: int | None = None
        self._feed = FeedBound()
        self._moved = Spans()  # since the last poll: a write whose answer was lost may commit after the next
        self._read_lists: set[str] = set()
        self._ranges_max = JOBS_MAX  # the most ranges of a queue that a survey counts
        self._is_polling = False

    @property
    def are_set(self) -> bool:
        """True if this thread's statements are being replaced."""
        return self._bounds is not None and time.monotonic() < self._until_s

    def read_entries(self, read: Callable[[Sequence[Ask]], Found], asks: Sequence[Ask]) -> Found:
        """Answer the leader's queries by `read`. With bounds, lists by time are read up to the horizon."""
        bounds = self._bounds
        if bounds is None or not self.are_set:
            return read(asks)
        # Only the change feed tells where new jobs lie in the wait lists. The leader then reads their heads by itself.
        found = read([_narrowed(ask, bounds) for ask in asks if not isinstance(ask, Waiters)])
        if found.now_ms >= bounds.horizon_ms:  # the server's clock has jumped, or the read was slow
            self.lift()
            return read(asks)
        answers = iter(found.entries)
        entries: list[tuple[KvEntry, ...]] = []
        for ask in asks:
            answer = () if isinstance(ask, Waiters) else next(answers)
            if isinstance(ask, InList) and ask.last is None:
                answer = tuple(entry for entry in answer if entry.position <= found.now_ms)
            entries.append(answer)
        return found._replace(entries=tuple(entries), horizon_ms=bounds.horizon_ms)

    def count_scan(self) -> None:
        """Count an operation of the leader that reads a list from its start."""
        self._scans += 1

    def lift(self) -> None:
        """Use the usual statements until `renew`."""
        self._bounds = None

    def renew(self, read: Callable[..., AbstractContextManager[Tx]]) -> None:
        """Begin a poll: set new bounds if an old snapshot is open. `read` opens a transaction. Its errors propagate."""
        self._bounds, self._is_polling = None, True
        now_s = time.monotonic()
        if now_s >= self._checked_s + CHECK_S and (self._is_wanted or self._scans >= CHECK_SCANS):
            self._checked_s, self._scans = now_s, 0
            with read(("bounded.horizon",)) as tx:
                next_xid, age = tx.run("bounded.horizon").fetchone()
            self._is_wanted, self._next_xid = next_xid - age < self._next_xid - CHECK_SCANS, next_xid
        if not self._is_wanted:
            self._last_batch, self._until_s = None, 0.0
            return
        self._until_s = now_s + LIFETIME_S
        lists, self._read_lists = frozenset(self._read_lists), set()
        firsts: Call = "bounded.first_positions", Texts([LATER, *lists]), SPANS_MAX
        with read(firsts) as tx:
            recent_ms = tx.now_ms - _MARGIN_MS
            positions = tx.run(*firsts).fetchall()
            marks = _Marks._make(tx.run("bounded.marks", Texts(_BY_TIME), recent_ms).fetchone())
        spans, self._moved = self._moved, Spans()
        first_feed_item = self._feed.advance(marks.first_feed_item, marks.feed_writers)
        last_batch, self._last_batch = self._last_batch, marks.last_batch
        if last_batch is None or len(positions) >= SPANS_MAX:
            return
        for wait_list, position in positions:
            if position is not None:
                spans.add(wait_list, position)
            if wait_list not in lists:  # a node writes a retry with an old batch number, and a recent position
                spans.add(wait_list, recent_ms)
        firsts_ms: dict[str, int] = dict(zip(_BY_TIME, marks.firsts_ms, strict=True))
        horizon_ms = tx.now_ms + round(LIFETIME_S * 1000) + _MARGIN_MS
        self._bounds = _Bounds(spans, lists, last_batch, first_feed_item, firsts_ms, horizon_ms)

    def polled(self, sessions: Iterable[SessionView]) -> None:
        """End a poll, which has found these sessions."""
        capacity = sum(pool.report.capacity for view in sessions for pool in view.pools)
        self._ranges_max = 2 * capacity + JOBS_MAX  # more than a plan assigns, also if the pools grow meanwhile
        self._is_polling = False

    def saw_feed(self, feed: Sequence[JobChange]) -> None:
        """Record a read of the change feed, and include the jobs that have joined wait lists."""
        if not feed or time.monotonic() >= self._until_s:
            return
        self._feed.last_read = feed[-1].n
        for item in feed:
            if item.job_id == LIMITED and item.state is JobState.WAITING and (joined := unpack_joined(item.data)):
                if joined.jobs > 1:  # only the first one's position is known, and the others may lie in later bands
                    self._unbind(joined.wait_list)
                self._include(joined.wait_list, joined.position)

    def _unbind(self, wait_list: str) -> None:
        if self._bounds is not None:
            self._bounds.admission_lists -= {wait_list}

    def _include(self, wait_list: str, position: int) -> None:
        if not (_is_queue(wait_list) or wait_list == LATER or wait_list.startswith(FOR_ADMISSION)):
            return
        self._moved.add(wait_list, position)
        if self._bounds is not None:
            self._bounds.spans.add(wait_list, position)

    def applied_to(self, calls: Calls) -> Calls:
        """Return the statements that are to be sent for these, and record where they move jobs."""
        if time.monotonic() >= self._until_s:
            return calls
        if not self._names:
            replaced = [name for name in self._statements if _BOUNDED + name in self._statements]
            self._names = {self._statements[name]: name for name in (*replaced, *_MOVES)}
        return [self._replaced(statement, values) for statement, values in calls]

    def _replaced(self, statement: str, values: Sequence[Any]) -> tuple[str, Sequence[object]]:
        name = self._names.get(statement)
        if name in _MOVES:
            for wait_list, position in zip(values[0].values, values[1].values, strict=True):
                self._include(wait_list, position)
            return statement, values
        if name is None or self._bounds is None:
            return statement, values
        more = self._values_for(name, values, self._bounds)
        return (statement, values) if more is None else (self._statements[_BOUNDED + name], (*values, *more))

    def _values_for(self, name: str, values: Sequence[Any], bounds: _Bounds) -> Sequence[object] | None:
        """Return the further parameters of a statement's bounded form, or None if it must stay as it is."""
        more: Sequence[object] | None
        match name:
            case "feed.first" | "feed.others":
                more = (bounds.first_feed_item,)
            case "leader.next_expiry":
                more = bounds.firsts_ms[_EXPIRES], bounds.horizon_ms
            case "leader.entries":
                more = bounds.first_feed_item, bounds.firsts_ms[WAKES]
            case "leader.held" | "leader.held_of":
                queues = None if self._is_polling else self._busy_queues()  # a poll finds out which they are
                more = None if queues is None else (Texts(queues),)
            case "leader.ready" | "notifications.missed_arrivals":
                more = *_span_values(_of_queues(bounds.spans), bounds), self._ranges_max
            case "leader.idle_queues" | "notifications.missed":
                more = _span_values(_of_queues(bounds.spans), bounds)
            case "leader.next_due" | "leader.due":
                horizon = () if values else (bounds.horizon_ms,)  # the other has a time of its own
                more = *_span_values(bounds.spans.of([LATER]), bounds), *horizon
            case "board.head" | "board.heads":
                wait_lists = {values[0]} if name == "board.head" else set(cast("Array", values[0]).values)
                more = self._values_for_heads(wait_lists, bounds)
            case _:  # the first parameter names one list
                more = self._values_for_lists({values[0]}, bounds)
        return more

    def _values_for_heads(self, wait_lists: Collection[str], bounds: _Bounds) -> Sequence[object] | None:
        if len(wait_lists) > _HEADS_MAX:
            return None
        ordered = [one for one in wait_lists if one in bounds.admission_lists and _decides_turns(one)]
        return *self._values_for_lists(wait_lists, bounds), Texts(ordered), bounds.first_feed_item

    def _values_for_lists(self, wait_lists: Collection[str], bounds: _Bounds) -> Sequence[object]:
        spans: list[tuple[str, int, int]] = []
        for wait_list in wait_lists:
            if wait_list.startswith(FOR_ADMISSION) and len(self._read_lists) < SPANS_MAX // 4:
                self._read_lists.add(wait_list)
            if _is_queue(wait_list) or wait_list == LATER or wait_list in bounds.admission_lists:
                spans += bounds.spans.of([wait_list])
            else:
                spans.append((wait_list, _LOWEST, _HIGHEST))
        return _span_values(spans, bounds)


def _narrowed(ask: Ask, bounds: _Bounds) -> Ask:
    """Return the query for the live and near part of a list by time, or any other query as it is."""
    if not isinstance(ask, InList) or ask.kind not in _BY_TIME or ask.list_name:
        return ask
    last = bounds.horizon_ms if ask.last is None else min(ask.last, bounds.horizon_ms)
    return ask._replace(first=max(ask.first, bounds.firsts_ms[ask.kind]), last=last)


def _is_queue(wait_list: str) -> bool:
    return not wait_list.startswith("/")


def _decides_turns(wait_list: str) -> bool:
    """Return True for a wait list in which a job that is seen late could lose its turn at a serial key."""
    return wait_list.startswith(SERIAL) or wait_list == ADMIT_LATER


def _of_queues(spans: Spans) -> list[tuple[str, int, int]]:
    return [span for span in spans.of() if _is_queue(span[0])]


def _span_values(spans: Sequence[tuple[str, int, int]], bounds: _Bounds) -> tuple[object, ...]:
    """Return the parameters of the SQL part `spans`."""
    wait_lists, firsts, lasts = zip(*spans, strict=True) if spans else ((), (), ())
    return Texts(wait_lists), Ints(firsts), Ints(lasts), bounds.last_batch
