"""The notes that say when jobs expire. A pack has one exactly while its job waits and can expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from .columns import new_version

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .tx import Tx

EXPIRES: Final = "expires"
"""Their kind; the id is the pack's number, the place the instant."""


def put_expiries(tx: Tx, packs: Sequence[tuple[int, int]]) -> None:
    """These packs wait from now on, each until an instant."""
    if packs:
        version = new_version()
        tx.many("notes.put", [(EXPIRES, str(pack), version, "", at_ms, b"") for pack, at_ms in packs])


def drop_expiries(tx: Tx, packs: Sequence[int]) -> None:
    """These wait no more."""
    tx.do_for("notes.drop", [str(pack) for pack in packs], EXPIRES)
