"""Rows whose texts another program wrote, or a failing disk: what is not UTF-8 is read escaped; its job never runs."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errorrecord import encode_error
from callboard.core.records import ErrorRecord, Held, Outcome, OutcomeKind

from .tx import Part

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import FinishReceipt, SessionId, TakenJob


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


def is_damaged(job: TakenJob) -> bool:
    """Whether the job's id or name could not be read."""
    return type(job.id) is Damaged or type(job.name) is Damaged


_MESSAGE: Final = "its {} in the store is not UTF-8 ({}): another program wrote it, or the disk is failing"


class DamagedPart(Part):
    """What nodes take goes through here."""

    def finish(self, session: SessionId, outcomes: Sequence[Outcome]) -> FinishReceipt:
        raise NotImplementedError

    def _sound(self, session: SessionId, jobs: tuple[TakenJob, ...]) -> tuple[TakenJob, ...]:
        """The jobs without damaged ones, which go to the failed list: there each has an id that can be named."""
        damaged = [job for job in jobs if is_damaged(job)]
        if not damaged:
            return jobs
        with self._act() as tx:
            for job in damaged:
                tx.run("damaged.free_keys", job.ref)
                tx.run("damaged.mend", str(job.id), str(job.name), job.ref)
        self.finish(session, [Outcome(Held(job.ref, str(job.id), job.token), OutcomeKind.FAILED, error=_error(job))
                              for job in damaged])
        return tuple(job for job in jobs if not is_damaged(job))


def _error(job: TakenJob) -> bytes:
    what, text = ("id", job.id) if type(job.id) is Damaged else ("name", job.name)
    return encode_error(ErrorRecord("DamagedRow", _MESSAGE.format(what, text)))
