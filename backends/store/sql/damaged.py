"""Batches corrupted by another program or a failing disk. Invalid UTF-8 is read escaped, and the jobs never run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.error_record import encode_error
from callboard.core.records import AssignedRange, ErrorRecord, Held, Outcome, OutcomeKind, TakenJobs
from callboard.core.storage.batches import pack_options, split_pieces, unpack_options
from callboard.core.storage.ids import split_id

from .columns import taken
from .tx import Part, Tx

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from callboard.core.records import FinishReceipt, SessionId

    from .columns import TakenRow


class Damaged(str):
    r"""Text that was not valid UTF-8, with the invalid bytes escaped as in `\xff`.

    Valid names and ids never contain a backslash.
    """

    __slots__ = ()


def readable(data: bytes) -> str:
    """Decode text from the database, escaping invalid bytes."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Damaged(data.decode("utf-8", "backslashreplace"))


def ask_bodies(tx: Tx, batches: Collection[int]) -> list[tuple[int, bytes]]:
    """Request the bodies of multi-job batches, once per batch. The result is valid after the commit."""
    return tx.ask("finding.bodies", tx.array(list(batches))) if batches else []


def _assigned_range(row: TakenRow, shared: Mapping[int, bytes]) -> AssignedRange | None:
    """Convert a range for its node. Return None if its ids, name, options or bodies are unreadable."""
    if type(row.batch_id) is Damaged or type(row.name) is Damaged or unpack_options(row.options) is None:
        return None
    job = taken(row)
    if row.batch_size == 1:
        return AssignedRange(job, (row.body,))
    bodies = split_pieces(shared.get(row.batch, b""), row.batch_size, row.first, row.till)
    return None if bodies is None or split_id(job.id) is None else AssignedRange(job._replace(body=bodies[0]), bodies)


_CAUSE: Final = "another program wrote it, or the disk is failing"


class DamagedPart(Part):
    """The corruption check for all jobs that nodes take."""

    def finish(self, session: SessionId, outcomes: Sequence[Outcome]) -> FinishReceipt:
        raise NotImplementedError

    def _intact_jobs(self, session: SessionId, rows: Sequence[TakenRow], shared: Mapping[int, bytes]) -> TakenJobs:
        """Return the intact jobs. Damaged ones fail permanently, under an id that an operator can type."""
        ranges: list[AssignedRange] = []
        damaged: list[TakenRow] = []
        for row in rows:
            if (assigned := _assigned_range(row, shared)) is None:
                damaged.append(row)
            else:
                ranges.append(assigned)
        if damaged:
            with self._write_tx() as tx:
                for row in damaged:
                    tx.run("damaged.free_keys", row.batch)
                    tx.run("damaged.mend", str(row.batch_id), str(row.name), _without_hook(row.options), row.batch)
            jobs = [
                (taken(row._replace(first=at, till=at + 1)), _error(row))
                for row in damaged
                for at in range(row.first, row.till)
            ]
            self.finish(
                session,
                [
                    Outcome(Held(job.ref, str(job.id), job.token), OutcomeKind.FAILED, error=error)
                    for job, error in jobs
                ],
            )
        return TakenJobs(ranges)


def _without_hook(packed: bytes) -> bytes:
    """Disable the failed() hook, which can't be found under a repaired name.

    Unreadable options are left as they are, so a retry fails in the same way.
    """
    options = unpack_options(packed)
    return packed if options is None else pack_options(options._replace(has_failed_hook=False))


def _error(row: TakenRow) -> bytes:
    found = [
        f"its {what} in the store is not UTF-8 ({text})"
        for what, text in (("id", row.batch_id), ("name", row.name))
        if type(text) is Damaged
    ]
    part = "options" if unpack_options(row.options) is None else "batch id or arguments"
    what = found[0] if found else f"its {part} in the store can't be read"
    return encode_error(ErrorRecord("DamagedRow", f"{what}: {_CAUSE}"))
