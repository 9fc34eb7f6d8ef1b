"""Deletion of ended jobs that leaves not even their ids."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.lifecycle import FINISHED, LIVE
from callboard.core.records import Tombstone
from callboard.core.storage.batches import ref_of, without_pieces

from .changes import drop_bodies, drop_lives, free_keys
from .job_locks import by_id, run_of
from .operator import BATCH_ROWS
from .producer import heads_of
from .prune import drop_unused_batches
from .range_cuts import Cuts, Table
from .tx import Part, Tx, again

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from .job_row import JobRow


class ErasePart(Part):
    """`OperatorStore.erase` and `OperatorStore.tombstones`."""

    @again
    def erase(self, job_ids: Sequence[str], pushed_until_ms: int, tombstones: Sequence[Tombstone] = ()) -> None:
        with self._write_tx(durable=True) as tx:
            rows = [
                row
                for row in by_id(tx.array, job_ids, Table.ENDS).rows(tx)
                if row.state not in LIVE and row.pushed_ms <= pushed_until_ms
            ]
            batched = [row for row in rows if row.jobs > 1]
            _drop_results(tx, batched)
            cuts = Cuts(tx)
            for row in rows:
                if (run := run_of(row)) is not None:
                    cuts.take(run, (row.at, row.at + 1))
                if row.state in FINISHED:
                    tx.moved(row.queue, row.state, None, 1)
            cuts.flush()
            drop_lives(tx, [(row.batch, row.at) for row in rows if row.lived], [row.id for row in rows])
            drop_bodies(tx, [(row.batch, row.jobs, row.at, row.at + 1) for row in batched])
            tx.do_for("changes.drop_packs", [row.batch for row in rows if row.jobs == 1])
            heads = heads_of(row.id for row in batched)
            drop_unused_batches(tx, {row.batch: heads[row.id] for row in batched})
            free_keys(tx, [(one.unique_key, one.id) for some in (rows, tombstones) for one in some if one.unique_key])

    def tombstones(self) -> Iterator[Tombstone]:
        position, key = (-1, 0, 0), ""
        while True:
            with self._read_tx() as tx:
                ended = tx.run("erase.tombstones", *position, BATCH_ROWS).fetchall()
                keys = tx.run("erase.unique_keys", key, BATCH_ROWS).fetchall()
            yield from (
                Tombstone(job_id, key_spec and bytes(key_spec), unique_key or "", ref_of(batch))
                for _, batch, _, jobs, job_id, key_spec, unique_key in ended
                if jobs == 1
            )
            yield from (Tombstone(job_id, None, unique_key) for unique_key, job_id, batch in keys if batch is None)
            if max(len(ended), len(keys)) < BATCH_ROWS:
                return
            position, key = ended[-1][:3] if ended else position, keys[-1][0] if keys else key


def _drop_results(tx: Tx, rows: Sequence[JobRow]) -> None:
    """Remove these jobs' results from all ranges of their batches."""
    indexes: dict[int, list[int]] = {}
    for row in rows:
        indexes.setdefault(row.batch, []).append(row.at)
    found = tx.run("erase.shared_results", tx.array(list(indexes))).fetchall() if rows else ()
    for batch, range_till, first, till, results in found:
        if pieces := [(at - first, at - first + 1) for at in indexes[batch] if first <= at < till]:
            tx.do("erase.set_results", batch, range_till, without_pieces(bytes(results), till - first, pieces))
