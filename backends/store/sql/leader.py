"""The leader's acts, but for handing out jobs."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.leading.backlog import READ_MAX, Backlog
from callboard.core.records import (
    Epoch,
    IsolatedJob,
    Look,
    NodeInfo,
    PoolReport,
    Promoted,
    Released,
    SessionId,
    SessionView,
    Survey,
)
from callboard.core.storing.lines import LATER, SHELF, span_of
from callboard.core.storing.placing import Placed, ready_spot

from .again import again
from .columns import storable, unpack_queues
from .dialect import Fence
from .release import expire, has_expired, release, release_reads
from .tx import DELAYED, READY, Part, Tx

if TYPE_CHECKING:
    from callboard.core.records import TermClaim

    from .store_row import StoreRow
    from .tx import Call


class LeaderPart(Part):
    """`callboard.core.ports.LeaderStore`, most of it."""

    @again
    def begin_term(self, claim: TermClaim) -> Epoch:
        """Synced to the disk before this returns, for an epoch must never go back."""
        with self._act(durable=True, fence=Fence.MOVE) as tx:
            number = _next_epoch(tx.row, claim)
            tx.do("store.set_fence", number, claim.owner, claim.cluster_id, claim.backend, claim.number)
            return Epoch(number, claim.owner)

    def survey(self, epoch: Epoch, ready_limit: int, known: int | None = None) -> Survey:
        """All sessions are read at once, which costs little more than to find those that changed."""
        del known
        with self._look(("leader.ready", ready_limit), ("leader.isolated",), *VIEWS) as tx:
            tx.fenced(epoch)
            ready = {queue: k for queue, k in tx.run("leader.ready", ready_limit) if k}
            isolated = tuple(IsolatedJob(*row) for row in tx.run("leader.isolated"))
            return Survey(session_views(tx), ready, isolated)

    def look(self, epoch: Epoch) -> Look:
        shelf: Call = "board.next_line", *span_of(SHELF)
        comes: tuple[Call, ...] = ("leader.next_due",), ("leader.next_expiry",)
        with self._look(("leader.ready", 1), ("leader.isolated",), *comes, shelf, ("leader.entries",), *VIEWS) as tx:
            tx.fenced(epoch)
            ready = any(k for _, k in tx.run("leader.ready", 1)) or bool(tx.run("leader.isolated").fetchall())
            found = [tx.run(*call).fetchone()[0] for call in comes]
            instants_ms = [at_ms for at_ms in found if at_ms is not None]
            return Look(
                sessions=session_views(tx), ready=ready,
                due_s=max(0, min(instants_ms) - tx.now_ms) / 1000 if instants_ms else math.inf,
                shelved=tx.run(*shelf).fetchone()[0] is not None,
                entries="".join(str(version) for (version,) in tx.run("leader.entries")))

    _backlog: Backlog | None = None
    """Where more jobs are due than one act moves."""

    @again
    def promote_due(self, epoch: Epoch, limit: int) -> Promoted:
        if self._backlog is not None:
            self._read_ahead(self._backlog)
        with self._fenced(epoch, ("leader.next_expiry",), ("leader.next_due",)) as tx:
            expired = expire(tx, limit) if has_expired(tx) else 0
            first = tx.run("leader.next_due").fetchall()
            (next_ms,) = first[0]
            due = [] if next_ms is None or next_ms > tx.now_ms else self._due(tx, limit)
            _promote(tx, due)
            left = tx.ask("leader.next_due") if due or expired else first
        (next_ms,) = left[0]
        next_s = None if next_ms is None else max(0.0, (next_ms - tx.now_ms) / 1000)
        return Promoted(len(due), next_s, expired)

    def _due(self, tx: Tx, limit: int) -> list[tuple[Any, ...]]:
        """The part `due` of the jobs that are moved: the earliest, unless other queues wait behind them."""
        first = tx.run("leader.due", tx.now_ms, limit).fetchall()
        if len(first) < limit:
            self._backlog = None
            return first
        if self._backlog is None:
            self._backlog = Backlog(tx.now_ms)
        counts = Counter(queue for _, queue, *_ in first)
        others = self._backlog.turns(limit // 2, {queue for queue, jobs in counts.items() if 4 * jobs >= limit})
        if not others:
            return first
        due = {row[0]: row for row in tx.run("leader.due_among", tx.array(others))
               if row[-1] == LATER and row[3] <= tx.now_ms}
        return list((due | {row[0]: row for row in first}).values())[:limit]

    def _read_ahead(self, backlog: Backlog) -> None:
        newer = "leader.due_after", *backlog.newest, READ_MAX
        older = "leader.due_before", *backlog.oldest, READ_MAX
        with self._look(newer, older) as tx:
            backlog.saw_newer(tx.run(*newer), tx.now_ms)
            backlog.saw_older(tx.run(*older).fetchall())

    @again
    def end_session(self, epoch: Epoch, session: SessionId, reason: str, counter: int | None = None) -> Released:
        with self._fenced(epoch, *release_reads(session)) as tx:
            return release(tx, session, reason, reason, counter)


VIEWS: Final = (("leader.pools",), ("leader.held",), ("leader.sessions",))
"""What `session_views` reads."""


def _promote(tx: Tx, due: list[tuple[Any, ...]]) -> None:
    """Move jobs that are due to their places among the ready ones."""
    moves: list[tuple[str, int, int]] = []
    for pack, queue, priority, due_ms, losses, aging_ms, _ in due:
        line, place = ready_spot(Placed(queue, priority, 0, due_ms, losses), tx.know_aging(queue, aging_ms))
        moves.append((line, storable(place), pack))
        tx.count(queue, DELAYED, -1)
        tx.count(queue, READY, 1)
        tx.became_ready(queue)
    tx.many("changes.move", moves)


def _next_epoch(row: StoreRow, claim: TermClaim) -> int:
    """The epoch that the claim gets."""
    if not row.epoch and not row.cluster_id:
        return 1
    if claim.cluster_id != row.cluster_id or claim.backend != row.backend:
        raise refusals.other_cluster(claim, row.cluster_id, row.backend)
    if claim.number < row.term_number or (claim.number == row.term_number and claim.owner != row.owner):
        raise refusals.older_term(claim, row.term_number, row.owner)
    return row.epoch if claim.number == row.term_number else row.epoch + 1


def session_views(tx: Tx) -> tuple[SessionView, ...]:
    """Live sessions, and what they hold. Rows of a queue that no pool of the session serves any more count nowhere."""
    reports: dict[int, list[PoolReport]] = {}
    for session, pool, queues, slots, capacity in tx.run("leader.pools"):
        reports.setdefault(session, []).append(PoolReport(pool, unpack_queues(queues), slots, capacity))
    held: dict[int, dict[str, int]] = {}
    for session, queue, rows in tx.run("leader.held"):
        held.setdefault(session, {})[queue] = rows
    views: list[SessionView] = []
    for session, *info, counter, ttl_s, draining, isolating in tx.run("leader.sessions"):
        mine = held.get(session, {})
        pools = tuple(refusals.pool_view(report, mine) for report in reports.get(session, []))
        views.append(SessionView(SessionId(session), NodeInfo(*info), counter, ttl_s, pools, bool(draining),
                                 bool(isolating)))
    return tuple(views)
