"""What operators order."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

from callboard.backends.store import refusals
from callboard.core.lifecycle import LIVE, Event
from callboard.core.notes.slots import DRAINING
from callboard.core.records import CancelResult, JobState, Retried, UniqueUntil

from .again import again
from .changes import Changes, JobRow
from .columns import new_version
from .dialect import Fence
from .producer import take_key
from .tx import Part, Tx

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.ports.operators import Told
    from callboard.core.records import QueueLimits, Token

T = TypeVar("T")

BATCH_ROWS: Final = 2_000
"""Rows of one transaction where an order concerns any number: others get their turn in between."""
_LOOK_AT: Final = 10_000
"""Rows that one statement reads where no index has them by queue: of all queues' it would take too long."""
_BEFORE_ALL: Final = (-1, 0)
_PURGED: Final = ("operator.purge_ready", "operator.purge_isolated", "operator.purge_assigned")
"""After those that are delayed: so what becomes ready meanwhile goes, too."""
_ANY_TERM: Final = -1
"""Each term of an adopted cluster is newer."""


class OperatorPart(Part):
    """`callboard.core.ports.OperatorStore`, the orders."""

    @again
    def retry_failed(self, job_id: str, token: Token | None) -> None:
        with self._act() as tx:
            row = _row(tx, job_id)
            if row is None or row.state != JobState.FAILED:
                raise refusals.not_failed(job_id)
            if token is not None and row.token != token:
                raise refusals.ran_again(job_id, row.token)
            holder = key_holder(tx, row)
            if holder is not None:
                raise refusals.key_held(job_id, holder, row.unique_key)
            _change(tx, [row], Event.OPERATOR_RETRY)

    @again
    def retry_these(self, jobs: Mapping[str, Token | None]) -> Retried:
        with self._act() as tx:
            rows = [JobRow(*row) for row in tx.run("changes.rows_by_id", tx.array(sorted(jobs)))]
            free = [row for row in rows if row.state == JobState.FAILED and jobs[row.id] in {None, row.token}
                    and key_holder(tx, row) is None]
            done = _change(tx, free, Event.OPERATOR_RETRY)
            return Retried(done, len(jobs) - done)

    def retry_all_failed(
        self, queue: str | None = None, *, until_ms: int | None = None, told: Told | None = None
    ) -> Retried:
        """In transactions of 2,000 jobs each."""
        retried = kept = 0
        for found in self._failed(queue, until_ms, told):
            done = self._retry(found)
            retried, kept = retried + done.jobs, kept + done.kept
        return Retried(retried, kept)

    @again
    def _retry(self, found: list[int]) -> Retried:
        with self._act() as tx:
            rows = [row for row in _rows(tx, found) if row.state == JobState.FAILED]
            free = [row for row in rows if key_holder(tx, row) is None]
            return Retried(_change(tx, free, Event.OPERATOR_RETRY), len(rows) - len(free))

    def forget_failed(
        self, job_ids: Sequence[str] | None, queue: str | None = None, *, until_ms: int | None = None,
        told: Told | None = None,
    ) -> int:
        """In transactions of 2,000 jobs each."""
        if job_ids is None:
            return sum(self._move(found, JobState.FAILED, Event.FORGET)
                       for found in self._failed(queue, until_ms, told))
        unique_ids = sorted(set(job_ids))
        return sum(self._forget(part, queue) for part in _slices(unique_ids, told))

    def _failed(self, queue: str | None, until_ms: int | None, told: Told | None) -> Iterator[list[int]]:
        """Slices of those that failed until then."""
        with self._look() as tx:
            last_ms = tx.now_ms if until_ms is None else until_ms
        return self._in_slices("operator.failed_after", queue, last_ms, None, told)

    @again
    def _forget(self, job_ids: Sequence[str], queue: str | None) -> int:
        with self._act() as tx:
            rows = [row for row in (_row(tx, job_id) for job_id in job_ids)
                    if row is not None and row.state == JobState.FAILED and queue in {None, row.queue}]
            return _change(tx, rows, Event.FORGET)

    @again
    def cancel(self, job_id: str) -> CancelResult:
        with self._act() as tx:
            row = _row(tx, job_id)
            if row is None or row.state == JobState.FORGOTTEN:
                raise refusals.no_job(job_id)
            if JobState(row.state) not in LIVE:
                return CancelResult.TOO_LATE
            if row.state == JobState.RUNNING:
                ask_cancel(tx, row)
                return CancelResult.REQUESTED
            _change(tx, [row], Event.CANCEL)
            return CancelResult.CANCELLED

    def purge(self, queue: str, told: Told | None = None) -> int:
        """In transactions of 2,000 jobs each."""
        with self._look() as tx:
            last = int(tx.run("operator.last_n").fetchone()[0] or 0)
        gone = sum(self._move(found, JobState.DELAYED, Event.PURGE)
                   for found in self._in_slices("operator.delayed_after", queue, None, last, told))
        for select in _PURGED:
            while moved := self._purge(select, queue, last):
                gone += moved
                if told is not None:
                    told(moved)
        return gone

    @again
    def set_queue(self, queue: str, *, paused: bool | None = None, limits: QueueLimits | None = None) -> None:
        """Change the settings that are given; pausing withdraws what is assigned, uncharged."""
        checked = None if limits is None else refusals.checked_limits(limits)
        with self._act() as tx:
            tx.many("node.know_queue", [(queue,)])
            if paused is not None:
                _set_paused(tx, queue, paused=paused)
            if checked is not None:
                max_depth, aging_s = checked
                tx.run("operator.set_limits", max_depth, None if aging_s is None else round(aging_s * 1000), queue)

    @again
    def set_draining(self, node: str, *, draining: bool) -> None:
        with self._act() as tx:
            tx.lock("operator.lock_node", node)
            if draining:
                tx.many("notes.put", [(DRAINING, node, new_version(), "", 0, b"")])
            else:
                tx.do("notes.drop", DRAINING, tx.array([node]))
            tx.freed()
            tx.rings.add("nodes")

    @again
    def adopt(self, cluster_id: str, backend: str) -> None:
        with self._act(durable=True, fence=Fence.MOVE) as tx:
            tx.run("store.set_fence", tx.row.epoch, tx.row.owner, cluster_id, backend, _ANY_TERM)

    def _in_slices(
        self, select: str, queue: str | None, last_ms: int | None, last: int | None, told: Told | None,
    ) -> Iterator[list[int]]:
        """Jobs that a statement finds in the order of some instant, or those of one queue among them.

        Args:
            select: the statement.
            queue: None: all.
            last_ms: none whose instant is later.
            last: none that were pushed behind this one.
            told: see `Told`.
        """
        place = _BEFORE_ALL
        while True:
            with self._look((select, *place, _LOOK_AT)) as tx:
                rows = tx.run(select, *place, _LOOK_AT).fetchall()
            found = [n for at_ms, n, of in rows if queue in {None, of} and (last is None or n <= last)
                     and (last_ms is None or at_ms <= last_ms)]
            yield from _slices(found, told)
            if len(rows) < _LOOK_AT or (last_ms is not None and rows[-1][0] > last_ms):
                return
            place = rows[-1][:2]

    @again
    def _move(self, found: list[int], state: JobState, event: Event) -> int:
        """Apply the event to those that are still in the state."""
        with self._act() as tx:
            return _change(tx, [row for row in _rows(tx, found) if row.state == state], event)

    @again
    def _purge(self, select: str, queue: str, last: int) -> int:
        with self._act() as tx:
            found = [n for (n,) in tx.run(select, queue, last, BATCH_ROWS)]
            return _change(tx, _rows(tx, found), Event.PURGE)


def _set_paused(tx: Tx, queue: str, *, paused: bool) -> None:
    tx.lock("operator.lock_queue", queue)
    tx.run("operator.set_paused", int(paused), queue)
    if paused:
        assigned = [n for (n,) in tx.run("operator.assigned_of_queue", queue)]
        _change(tx, _rows(tx, assigned), Event.WITHDRAW)
    tx.freed()
    tx.rings.add("nodes")


def ask_cancel(tx: Tx, row: JobRow) -> None:
    """Have the node of a running job stop it."""
    tx.run("operator.ask_cancel", row.n)
    tx.rings.update(("nodes", f"session-{row.session}"))


def _slices(found: list[T], told: Told | None) -> Iterator[list[T]]:
    """So many at a time as one transaction deals with."""
    for start in range(0, len(found), BATCH_ROWS):
        part = found[start : start + BATCH_ROWS]
        yield part
        if told is not None:
            told(len(part))


def key_holder(tx: Tx, row: JobRow) -> str | None:
    """Take the key again that a failed job had until it was done; the other job that has it, if one does."""
    if row.unique_key is None or row.unique_until != UniqueUntil.DONE:
        return None
    holder = take_key(tx, row.unique_key, row.id, None)
    return None if holder in {None, row.id} else str(holder)


def _change(tx: Tx, rows: Sequence[JobRow], event: Event) -> int:
    """Apply one event to all of these; how many they are."""
    changes = Changes(tx)
    for row in rows:
        changes.apply(row, event)
    changes.flush()
    return len(rows)


def _row(tx: Tx, job_id: str) -> JobRow | None:
    found = tx.run("changes.row_by_id", job_id).fetchone()
    return None if found is None else JobRow(*found)


def _rows(tx: Tx, found: list[int]) -> list[JobRow]:
    return [JobRow(*row) for row in tx.run("changes.rows_by_n", tx.array(found)).fetchall()]
