"""Leader operations other than assignment and pruning."""

from __future__ import annotations

import math
from collections import Counter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.backends.store import refusals
from callboard.core.cluster.fencing import next_number
from callboard.core.leader.backlog import READ_MAX, Backlog
from callboard.core.leader.poll_cache import FullPoll
from callboard.core.records import (
    Epoch,
    IsolatedJob,
    LeaderPoll,
    NodeInfo,
    PoolReport,
    Promoted,
    Released,
    SessionId,
    SessionView,
    Survey,
)
from callboard.core.storage.batches import ref_of, split_ref
from callboard.core.storage.placement import Placed, ready_spot
from callboard.core.storage.wait_lists import LATER, UNROUTABLE, span_of

from .columns import id_in, storable, unpack_queues
from .dialect import Fence
from .expiries import put_expiries
from .range_cuts import Cuts, Locked, Table, calls_for_keys, index_key
from .release import expire, has_expired, release, release_reads
from .tx import DELAYED, READY, Part, Tx, again

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from callboard.core.records import Arrival, TermClaim

    from .claims import LockSizing
    from .tx import Call, StoreRow


class Due(NamedTuple):
    """A range of delayed jobs, as selected by the SQL part `due`."""

    batch: int
    first: int
    till: int
    queue: str
    priority: int
    due_ms: int
    losses: int
    aging_ms: int | None
    list_name: str
    expires_ms: int | None
    pushed_ms: int
    history: bytes | None


class LeaderPart(Part):
    """Most of `callboard.core.ports.LeaderStore`."""

    @again
    def begin_term(self, claim: TermClaim) -> Epoch:
        """Begin a term durably, because an epoch must never go back."""
        with self._write_tx(durable=True, fence=Fence.MOVE) as tx:
            number = _next_epoch(tx.row, claim, tx.now_ms)
            tx.do("store.set_fence", number, claim.owner, claim.cluster_id, claim.backend, claim.number)
            return Epoch(number, claim.owner)

    def survey(self, epoch: Epoch, ready_limit: int, known: int | None = None) -> Survey:
        """Read all sessions, which costs little more than finding the changed ones."""
        del known
        with self._read_tx(("leader.ready",), ("leader.isolated",), *VIEWS) as tx:
            tx.fenced(epoch)
            ready = {queue: min(max(k, 1), ready_limit) for queue, k in tx.run("leader.ready") if ready_limit}
            isolated = tuple(
                IsolatedJob(ref_of(batch, at), id_in(batch_id, jobs, at), queue)
                for batch, at, batch_id, jobs, queue in tx.run("leader.isolated")
            )
            return Survey(session_views(tx), ready, isolated)

    def poll(self, epoch: Epoch) -> LeaderPoll:
        return self._full_poll(epoch, with_digest=False).poll

    def _full_poll(self, epoch: Epoch, /, *, with_digest: bool) -> FullPoll:
        """Read all that a poll reports. `leader.digest` must cover whatever is read here."""
        digest: list[Call] = [("leader.digest",)] if with_digest else []
        next_list: Call = "board.next_list", *span_of(UNROUTABLE)
        next_times: tuple[Call, ...] = ("leader.next_due",), ("leader.next_expiry",)
        with self._read_tx(
            ("leader.idle_queues",), ("leader.isolated",), *next_times, next_list, ("leader.entries",), *VIEWS, *digest
        ) as tx:
            tx.fenced(epoch)
            ready = any(has_ready for _, _, has_ready in tx.run("leader.idle_queues").fetchall())
            ready = ready or bool(tx.run("leader.isolated").fetchall())
            found = [tx.run(*call).fetchone()[0] for call in next_times]
            instants_ms = [at_ms for at_ms in found if at_ms is not None]
            cron_version, first_change, wake_ms = tx.run("leader.entries").fetchone()
            poll = LeaderPoll(
                sessions=session_views(tx),
                ready=ready,
                due_s=max(0, min(instants_ms) - tx.now_ms) / 1000 if instants_ms else math.inf,
                unroutable=tx.run(*next_list).fetchone()[0] is not None,
                entries="" if cron_version is None else str(cron_version),
                has_changes=first_change is not None or (wake_ms is not None and wake_ms <= tx.now_ms),
            )
            value = next((int(value) for call in digest for value, _, _ in tx.run(*call)), None)
            return FullPoll(poll, tx.now_ms, value, math.inf if wake_ms is None else wake_ms)

    def arrivals(self) -> tuple[Arrival, ...] | None:
        """Return None: notifications do not say which jobs have arrived."""
        return None

    _backlog: Backlog | None = None
    """Set while more jobs are due than one transaction promotes."""
    _begun: Sequence[int] = ()
    """The backlog's partly promoted ranges."""
    _lock_sizing: LockSizing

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
        return Promoted(sum(jobs for _, jobs in due), next_s, expired)

    def _due(self, tx: Tx, limit: int) -> list[tuple[Due, int]]:
        """Choose the ranges to promote and their job counts: earliest first, with a share for queues behind them."""
        first = [
            *map(
                Due._make,
                self._lock_sizing.read(
                    LATER,
                    limit,
                    self._lock_sizing.rows_for(LATER, limit),
                    lambda rows: tx.run("leader.due", tx.now_ms, rows).fetchall(),
                ),
            )
        ]
        earliest = _shares(first, limit, {})
        counts: Counter[str] = Counter()
        for run, jobs in earliest:
            counts[run.queue] += jobs
        if counts.total() < limit:
            self._backlog, self._begun = None, ()
            return earliest
        if self._backlog is None:
            self._backlog = Backlog(tx.now_ms)
        half, served = limit // 2, {queue for queue, jobs in counts.items() if 4 * jobs >= limit}
        refs = {*self._begun, *self._backlog.turns(max(0, half - len(self._begun)), served)}
        calls = calls_for_keys(tx, "leader.due_among", [(batch, at + 1) for batch, at in map(split_ref, refs)])
        tx.ahead(*calls)
        others = [
            run
            for call in calls
            for run in map(Due._make, tx.run(*call))
            if run.list_name == LATER and run.due_ms <= tx.now_ms
        ]
        each = max(1, half // max(1, len(others)))
        moved = _shares(first, limit, {run: min(each, run.till - run.first) for run in others[:limit]})
        self._begun = [
            ref_of(run.batch, run.till - 1)
            for run, jobs in moved
            if jobs < run.till - run.first and run.queue not in served
        ]
        return moved

    def _read_ahead(self, backlog: Backlog) -> None:
        newer = "leader.due_after", *index_key(*backlog.newest), READ_MAX
        older = "leader.due_before", *index_key(*backlog.oldest), READ_MAX
        with self._read_tx(newer, older) as tx:
            backlog.saw_newer(tx.run(*newer), tx.now_ms)
            backlog.saw_older(tx.run(*older).fetchall())

    @again
    def end_session(self, epoch: Epoch, session: SessionId, reason: str, counter: int | None = None) -> Released:
        with self._fenced(epoch, *release_reads(session)) as tx:
            return release(tx, session, reason, reason, counter)


VIEWS: Final = (("leader.pools",), ("leader.held",), ("leader.sessions",))
"""The calls that `session_views` runs."""


def _shares(runs: Iterable[Due], limit: int, given: Mapping[Due, int]) -> list[tuple[Due, int]]:
    """Return job counts per range: those in `given`, filled up to `limit` from the start of `runs`."""
    shares = {run[:3]: (run, jobs) for run, jobs in given.items()}
    left = limit - sum(given.values())
    for run in runs:
        if left <= 0:
            break
        had = shares.get(run[:3], (run, 0))[1]
        more = min(left, run.till - run.first - had)
        shares[run[:3]] = run, had + more
        left -= more
    return list(shares.values())


def _promote(tx: Tx, due: Sequence[tuple[Due, int]]) -> None:
    """Move the first jobs of due ranges to their positions among the ready jobs."""
    moves: list[tuple[str, int, int, int, int]] = []
    heads: list[tuple[str, int, int, int, int]] = []
    expiring: list[tuple[int, int, int]] = []
    cuts = Cuts(tx)
    for (batch, first, till, queue, priority, due_ms, losses, aging_ms, _, expires_ms, pushed_ms, history), jobs in due:
        job = Placed(queue, priority, pushed_ms, due_ms, losses, history)
        wait_list, position = ready_spot(job, tx.know_aging(queue, aging_ms))
        if jobs == till - first:
            moves.append((wait_list, storable(position), batch, first, till))
        else:
            cuts.take(Locked(Table.WAITS, batch, first, till, expires_ms), (first, first + jobs))
            heads.append((wait_list, storable(position), batch, first, first + jobs))
            expiring += [] if expires_ms is None else [(batch, first + jobs, expires_ms)]
        tx.count(queue, DELAYED, -jobs)
        tx.count(queue, READY, jobs)
    tx.many("changes.move", moves)
    cuts.flush()
    tx.many("changes.wait", heads)
    put_expiries(tx, expiring)


def _next_epoch(row: StoreRow, claim: TermClaim, now_ms: int) -> int:
    """Validate the claim and return its epoch."""
    following = next_number(row.epoch, now_ms) if row.epoch else 1
    if not row.cluster_id:  # a new store, or the target of a copy
        return following
    if claim.cluster_id != row.cluster_id or claim.backend != row.backend:
        raise refusals.other_cluster(claim, row.cluster_id, row.backend)
    if claim.number < row.term_number or (claim.number == row.term_number and claim.owner != row.owner):
        raise refusals.older_term(claim, row.term_number, row.owner)
    return row.epoch if claim.number == row.term_number else following


def session_views(tx: Tx) -> tuple[SessionView, ...]:
    """Read the live sessions and their job counts. Jobs of queues that a session no longer serves are not counted."""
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
        views.append(
            SessionView(SessionId(session), NodeInfo(*info), counter, ttl_s, pools, bool(draining), bool(isolating))
        )
    return tuple(views)
