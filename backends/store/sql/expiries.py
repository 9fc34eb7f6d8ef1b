"""The notes that say when jobs expire. A run has one exactly while it waits and can expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.storage.batches import ref_of

from .columns import new_version

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .tx import Tx

EXPIRES: Final = "expires"
"""Their kind; the id is the ref of the run's last job, the place the instant."""


def put_expiries(tx: Tx, runs: Sequence[tuple[int, int, int]]) -> None:
    """These runs wait from now on: pack, till, and until which instant."""
    if runs:
        version = new_version()
        tx.many("notes.put", [(EXPIRES, str(ref_of(pack, till - 1)), version, "", at_ms, b"")
                              for pack, till, at_ms in runs])


def drop_expiries(tx: Tx, runs: Sequence[tuple[int, int]]) -> None:
    """These wait no more."""
    tx.do_for("notes.drop", [str(ref_of(pack, till - 1)) for pack, till in runs], EXPIRES)
