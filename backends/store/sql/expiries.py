"""Key-value entries for expiry times. A range has one exactly while it waits and can expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.storage.batches import ref_of

from .columns import new_version

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .tx import Tx

EXPIRES: Final = "expires"
"""The entries' kind. The id is the ref of the range's last job, and the position is the expiry time."""


def put_expiries(tx: Tx, runs: Sequence[tuple[int, int, int]]) -> None:
    """Write entries for ranges that start waiting, each given as (batch, till, expiry time in ms)."""
    if runs:
        version = new_version()
        tx.many(
            "kv.put", [(EXPIRES, str(ref_of(batch, till - 1)), version, "", at_ms, b"") for batch, till, at_ms in runs]
        )


def drop_expiries(tx: Tx, runs: Sequence[tuple[int, int]]) -> None:
    """Delete the entries of ranges that stop waiting."""
    tx.do_for("kv.drop", [str(ref_of(batch, till - 1)) for batch, till in runs], EXPIRES)
