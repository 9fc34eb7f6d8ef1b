"""Admin commands."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.store import refusals
from callboard.core.checks import seconds
from callboard.core.execution.slots import DRAINING
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import CancelResult, JobState, Retried, UniqueUntil
from callboard.core.storage.batches import ref_of
from callboard.core.storage.ids import is_compensation
from callboard.core.storage.key_lists import is_of_tenant
from callboard.core.storage.placement import AGING_STRICT_S, Placed, ready_spot
from callboard.core.storage.wait_lists import ALONE, FLOW, FOR_ADMISSION, SPANS, STEP, span_of

from .changes import Changes, make_sagas_due
from .columns import new_version, storable
from .dialect import Fence
from .job_locks import LIVING, by_id, by_ref
from .job_row import HAS_ENTRIES
from .range_cuts import Table
from .reads import ready_spans
from .tx import Part, Tx, again
from .unique_keys import Claim, take_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
    from datetime import timedelta

    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import QueueLimits, Token

    from .job_row import JobRow

_Run = tuple[int, int, int]
"""A range as (pack, first, till)."""

BATCH_ROWS: Final = 2_000
"""Rows per transaction of a bulk command, so that other writers can run in between."""
_SCAN_MAX: Final = 10_000
"""Rows per statement when scanning an index that covers all queues. Reading it whole would take too long."""
_BEFORE_ALL: Final = (-(1 << 63), 0, 0)
_PURGED: Final = LIVE - {JobState.RUNNING}
_ANY_TERM: Final = -1
"""A term number below every term of an adopted cluster."""


class OperatorPart(Part):
    """The commands of `callboard.core.ports.OperatorStore`."""

    @again
    def retry_failed(self, job_id: str, token: Token | None) -> None:
        with self._write_tx() as tx:
            rows = by_id(tx.array, [job_id], Table.ENDS).rows(tx)
            if not rows or (row := rows[0]).state is not JobState.FAILED:
                raise refusals.not_failed(job_id)
            if token is not None and row.token != token:
                raise refusals.ran_again(job_id, row.token)
            holder = key_holder(tx, row)
            if holder is not None:
                raise refusals.key_held(job_id, holder, row.unique_key)
            _change(tx, [row], Event.OPERATOR_RETRY)

    @again
    def retry_these(self, jobs: Mapping[str, Token | None]) -> Retried:
        with self._write_tx() as tx:
            rows = by_id(tx.array, jobs, Table.ENDS).rows(tx)
            free = [
                row
                for row in rows
                if row.state is JobState.FAILED and jobs[row.id] in {None, row.token} and key_holder(tx, row) is None
            ]
            done = _change(tx, free, Event.OPERATOR_RETRY)
            return Retried(done, len(jobs) - done)

    def retry_all_failed(
        self, queue: str | None = None, *, until_ms: int | None = None, told: ProgressCallback | None = None
    ) -> Retried:
        """Retry failed jobs in transactions of 2,000."""
        retried = kept = 0
        for found in self._failed(queue, until_ms, told):
            done = self._retry(found)
            retried, kept = retried + done.jobs, kept + done.kept
        return Retried(retried, kept)

    @again
    def _retry(self, found: list[int]) -> Retried:
        with self._write_tx() as tx:
            rows = [row for row in by_ref(tx.array(found), Table.ENDS).rows(tx) if row.state is JobState.FAILED]
            free = [row for row in rows if key_holder(tx, row) is None]
            return Retried(_change(tx, free, Event.OPERATOR_RETRY), len(rows) - len(free))

    def forget_failed(
        self,
        job_ids: Sequence[str] | None,
        queue: str | None = None,
        *,
        until_ms: int | None = None,
        told: ProgressCallback | None = None,
    ) -> int:
        """Forget failed jobs in transactions of 2,000."""
        if job_ids is None:
            return sum(self._forget_found(found) for found in self._failed(queue, until_ms, told))
        unique_ids = sorted(set(job_ids))
        return sum(self._forget(part, queue) for part in _slices(unique_ids, told))

    def _failed(
        self, queue: str | None, until_ms: int | None, on_progress: ProgressCallback | None
    ) -> Iterator[list[int]]:
        """Yield chunks of the refs of jobs that failed up to `until_ms`."""
        with self._read_tx() as tx:
            last_ms = tx.now_ms if until_ms is None else until_ms
        position = _BEFORE_ALL
        while True:
            call = "operator.failed_after", *position, _SCAN_MAX
            with self._read_tx(call) as tx:
                rows = tx.run(*call).fetchall()
            yield from _slices(
                [
                    ref_of(batch, till - 1)
                    for at_ms, batch, till, of in rows
                    if queue in {None, of} and at_ms <= last_ms
                ],
                on_progress,
            )
            if len(rows) < _SCAN_MAX or rows[-1][0] > last_ms:
                return
            position = rows[-1][:3]

    @again
    def _forget(self, job_ids: Sequence[str], queue: str | None) -> int:
        with self._write_tx() as tx:
            rows = [
                row
                for row in by_id(tx.array, job_ids, Table.ENDS).rows(tx)
                if row.state is JobState.FAILED and queue in {None, row.queue}
            ]
            return _change(tx, rows, Event.FORGET)

    @again
    def cancel(self, job_id: str) -> CancelResult:
        locks = by_id(self._dialect.array, [job_id], *LIVING)
        with self._write_tx(*locks.calls) as tx:
            rows = locks.rows(tx)
            if not rows or (row := rows[0]).state is JobState.FORGOTTEN:
                raise refusals.no_job(job_id)
            if row.state not in LIVE:
                return CancelResult.TOO_LATE
            if row.state is JobState.RUNNING:
                changes = Changes(tx)
                changes.stop(row)
                changes.flush()
                return CancelResult.REQUESTED
            _change(tx, [row], Event.CANCEL)
            if row.flags & HAS_ENTRIES:
                make_sagas_due(tx, [job_id])
            return CancelResult.CANCELLED

    def purge(
        self,
        queue: str,
        told: ProgressCallback | None = None,
        *,
        tenant: str | None = None,
        spared: Collection[str] = (),
        until_ms: int | None = None,
    ) -> int:
        """Purge in transactions of 2,000 ranges. A job that moves after the scan is still purged, unless it runs."""
        with self._read_tx() as tx:
            (last,) = tx.run("operator.last_batch").fetchone()

        def stays(row: JobRow) -> bool:
            is_newer = until_ms is not None and row.pushed_ms > until_ms
            return is_newer or is_compensation(row.id, row.name) or row.id in spared

        purged = self._purge_until(last, queue, tenant, told, stays)
        # The second scan finds the jobs that were released behind the first.
        return purged and purged + self._purge_until(last, queue, tenant, told, stays)

    def _purge_until(
        self,
        last: int,
        queue: str,
        tenant: str | None,
        on_progress: ProgressCallback | None,
        stays: Callable[[JobRow], bool],
    ) -> int:
        """Scan the queue once, and purge the jobs of the batches up to `last`."""
        purged = 0
        for found in self._unstarted(queue):
            runs = [run for run in found if run[0] <= last]
            for part in _slices(runs if tenant is None else self._of_tenant(runs, tenant), on_progress, _jobs_in):
                left = part
                while left:
                    jobs, left = self._purge(left, stays)
                    purged += jobs
        return purged

    def _of_tenant(self, runs: Sequence[_Run], tenant: str) -> list[_Run]:
        """Return the tenant's ranges. A batch's tenant never changes."""
        batches = sorted({run[0] for run in runs})
        found: set[int] = set()
        for start in range(0, len(batches), BATCH_ROWS):
            call = "operator.key_specs", self._dialect.array(batches[start : start + BATCH_ROWS])
            with self._read_tx(call) as tx:
                found.update(
                    batch for batch, key_spec in tx.run(*call).fetchall() if is_of_tenant(bytes(key_spec), tenant)
                )
        return [run for run in runs if run[0] in found]

    @again
    def _purge(self, runs: Sequence[_Run], stays: Callable[[JobRow], bool]) -> tuple[int, list[_Run]]:
        """Purge each range up to where it was split meanwhile. Return the number of jobs purged and the remainders."""
        tills = {ref_of(batch, first): till for batch, first, till in runs}
        locks = by_ref(self._dialect.array(list(tills)), *LIVING)
        with self._write_tx(*locks.calls) as tx:
            changes, jobs = Changes(tx), 0
            left: list[_Run] = []
            for row in locks.rows(tx):
                till = min(tills[row.ref], row.run[1])
                if row.state in _PURGED and not stays(row):
                    changes.purge(row, till)
                    jobs += till - row.at
                if till < tills[row.ref]:
                    left.append((row.batch, till, tills[row.ref]))
            changes.flush()
            return jobs, left

    def _unstarted(self, queue: str) -> Iterator[list[_Run]]:
        """Yield the queue's unstarted ranges in lifecycle order, so that jobs which advance meanwhile are found too."""
        own = [(prefix + queue, f"{prefix}{queue} ") for prefix in (FLOW, STEP)]
        shared = span_of(FOR_ADMISSION), SPANS[JobState.DELAYED]
        for first, till in (*own, *shared, *ready_spans(queue)):
            position = first, *_BEFORE_ALL
            while (first, till) not in shared or self._has_delayed(queue):
                call = "board.lists_after", *position, till, _SCAN_MAX
                with self._read_tx(call) as tx:
                    rows = tx.run(*call).fetchall()
                yield [row[1:4] for row in rows if row[5] == queue]
                if len(rows) < _SCAN_MAX:
                    break
                at, batch, _, end, wait_list, _ = rows[-1]
                position = wait_list, at, batch, end
        with self._read_tx() as tx:
            assigned = tx.run("operator.assigned_of_queue", queue).fetchall()
        yield assigned

    def _has_delayed(self, queue: str) -> bool:
        """Return whether the queue may have jobs in the wait lists that all queues share."""
        with self._read_tx(("operator.counts_of", queue)) as tx:
            return any(delayed for _, delayed, *_ in tx.run("operator.counts_of", queue).fetchall())

    @again
    def set_queue(self, queue: str, *, paused: bool | None = None, limits: QueueLimits | None = None) -> None:
        """Change the given settings. Pausing withdraws assigned jobs without counting an attempt."""
        checked = None if limits is None else refusals.checked_limits(limits)
        with self._write_tx() as tx:
            tx.many("node.know_queue", [(queue,)])
            if paused is not None:
                _set_paused(tx, queue, paused=paused)
            if checked is not None:
                max_depth, aging_s = checked
                tx.run("operator.set_limits", max_depth, None if aging_s is None else round(aging_s * 1000), queue)

    @again
    def set_draining(self, node: str, *, draining: bool) -> None:
        with self._write_tx() as tx:
            tx.lock("operator.lock_node", node)
            if draining:
                tx.many("kv.put", [(DRAINING, node, new_version(), "", 0, b"")])
            else:
                tx.do("kv.drop", DRAINING, tx.array([node]))
            tx.freed()
            tx.topics.add("nodes")

    @again
    def adopt(self, cluster_id: str, backend: str) -> None:
        with self._write_tx(durable=True, fence=Fence.MOVE) as tx:
            tx.run("store.set_fence", tx.row.epoch, tx.row.owner, cluster_id, backend, _ANY_TERM)

    @again
    def _forget_found(self, found: list[int]) -> int:
        locks = by_ref(self._dialect.array(found), Table.ENDS)
        with self._write_tx(*locks.calls) as tx:
            return _change(tx, [row for row in locks.rows(tx) if row.state is JobState.FAILED], Event.FORGET)


def _jobs_in(runs: list[_Run]) -> int:
    return sum(till - first for _, first, till in runs)


def _set_paused(tx: Tx, queue: str, *, paused: bool) -> None:
    tx.lock("operator.lock_queue", queue)
    tx.run("operator.set_paused", int(paused), queue)
    runs = tx.run("operator.assigned_of_queue", queue).fetchall() if paused else []
    if assigned := [ref_of(batch, at) for batch, first, till in runs for at in range(first, till)]:
        rows = by_ref(tx.array(assigned), Table.ASSIGNMENTS).rows(tx)
        _change(tx, [row for row in rows if row.state is JobState.ASSIGNED], Event.WITHDRAW)
    if tx.announces and not paused:
        tx.became_ready(queue)  # a push that still sees the pause announces nothing
    tx.freed()
    tx.topics.add("nodes")


def _slices[T](
    found: list[T], on_progress: ProgressCallback | None, jobs: Callable[[list[T]], int] = len
) -> Iterator[list[T]]:
    """Yield one chunk per transaction, reporting progress to `on_progress`."""
    for start in range(0, len(found), BATCH_ROWS):
        part = found[start : start + BATCH_ROWS]
        yield part
        if on_progress is not None:
            on_progress(jobs(part))


def key_holder(tx: Tx, row: JobRow) -> str | None:
    """Retake a failed job's unique key if it is held until done. Return the id of another holder, if any."""
    if row.unique_key is None or row.options.unique_until is not UniqueUntil.DONE:
        return None
    holder = take_keys(tx, [Claim(row.unique_key, row.id, None)]).get(row.unique_key)
    return None if holder == row.id else holder


def _change(tx: Tx, rows: Sequence[JobRow], event: Event) -> int:
    """Apply one event to all jobs and return their number."""
    changes = Changes(tx)
    for row in rows:
        changes.apply(row, event)
    changes.flush()
    return len(rows)


class AgingPart(Part):
    """Per-queue aging: an extension of the port for stores that persist ranks."""

    def set_aging(self, queue: str, aging_s: float | timedelta | None) -> int:
        """Set how many seconds of waiting equal one step of priority, and re-rank the ready jobs.

        Works in transactions of 2,000 ranges, so some jobs briefly keep their old rank, but none is skipped. Other jobs
        are ranked when they become ready.

        Args:
            queue: The queue, which need not have jobs yet.
            aging_s: 0 means first come, first served. None means the store's default.

        Returns:
            The number of jobs that were re-ranked.

        Raises:
            InvalidArgument: `aging_s` is negative or above ten years.
        """
        aging_ms = None if aging_s is None else round(min(seconds(aging_s, "aging_s"), AGING_STRICT_S) * 1000)
        with self._write_tx(durable=True) as tx:
            tx.many("node.know_queue", [(queue,)])
            tx.run("aging.set_aging", aging_ms, queue)
            last = tx.run("operator.last_batch").fetchone()[0]
        ranked = batch = till = 0
        while True:
            with self._write_tx() as tx:
                rows = tx.run("aging.ready_after", batch, last, queue, ALONE + queue, BATCH_ROWS, till).fetchall()
                tx.many(
                    "changes.move",
                    [
                        (row[3], storable(ready_spot(Placed(queue, *row[4:]), tx.aging_s(queue)).position), *row[:3])
                        for row in rows
                    ],
                )
            ranked += int(sum(row[2] - row[1] for row in rows))
            if len(rows) < BATCH_ROWS:
                return ranked
            batch, _, till = rows[-1][:3]
