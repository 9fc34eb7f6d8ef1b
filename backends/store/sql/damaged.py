"""Packs that another program wrote, or a failing disk: what is not UTF-8 is read escaped. Their jobs never run."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errorrecord import encode_error
from callboard.core.records import ErrorRecord, Hand, Held, Outcome, OutcomeKind, TakenJobs
from callboard.core.storing.options import pack_options, unpack_options

from .columns import OPTIONS, taken
from .tx import Part

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import FinishReceipt, SessionId, TakenJob

    from .columns import TakenColumns


class Damaged(str):
    r"""A text that was not UTF-8: the bytes that are none stand in it as `\xff`.

    No name or id of ours has a backslash.
    """

    __slots__ = ()


def readable(data: bytes) -> str:
    """A text of the database, whatever its bytes are."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return Damaged(data.decode("utf-8", "backslashreplace"))


def _is_damaged(row: TakenColumns) -> bool:
    """Whether the job's id, name or options could not be read."""
    return type(row[1]) is Damaged or type(row[2]) is Damaged or unpack_options(row[OPTIONS]) is None


_CAUSE: Final = "another program wrote it, or the disk is failing"


class DamagedPart(Part):
    """What nodes take goes through here."""

    def finish(self, session: SessionId, outcomes: Sequence[Outcome]) -> FinishReceipt:
        raise NotImplementedError

    def _sound(self, session: SessionId, rows: Sequence[TakenColumns]) -> TakenJobs:
        """The jobs without damaged ones, which go to the failed list: there each has an id that can be named."""
        damaged = [(taken(row), row[OPTIONS]) for row in rows if _is_damaged(row)]
        if not damaged:
            return TakenJobs(Hand.of(taken(row)) for row in rows)
        with self._act() as tx:
            for job, options in damaged:
                tx.run("damaged.free_keys", job.ref)
                tx.run("damaged.mend", str(job.id), str(job.name), _without_hook(options), job.ref)
        self.finish(session, [Outcome(Held(job.ref, str(job.id), job.token), OutcomeKind.FAILED, error=_error(job))
                              for job, _ in damaged])
        return TakenJobs(Hand.of(taken(row)) for row in rows if not _is_damaged(row))


def _without_hook(packed: bytes) -> bytes:
    """A failed() can't be found by a name that was mended. What can't be read stays, so a retry fails the same way."""
    options = unpack_options(packed)
    return packed if options is None else pack_options(options._replace(has_failed_hook=False))


def _error(job: TakenJob) -> bytes:
    found = [f"its {what} in the store is not UTF-8 ({text})" for what, text in (("id", job.id), ("name", job.name))
             if type(text) is Damaged]
    what = found[0] if found else "its options in the store can't be read"
    return encode_error(ErrorRecord("DamagedRow", f"{what}: {_CAUSE}"))
