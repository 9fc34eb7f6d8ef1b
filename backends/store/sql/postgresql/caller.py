"""The base of sync and async caller connections."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.backends.store.sql.dialect import ImmediateConnection

from .arrays import columns

if TYPE_CHECKING:
    from collections.abc import Sequence


class Caller(ImmediateConnection):
    """A `Connection` that runs statements in the caller's transaction."""

    def many(self, statement: str, rows: Sequence[tuple[object, ...]], /) -> int:
        return self.run(statement, columns(statement, rows)).rowcount
