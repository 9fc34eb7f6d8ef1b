"""The one write of a leader's round; see `core/leader/round_writes.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.leader.round_writes import RoundWrite, combined

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import WriteResult
    from callboard.core.records import Epoch


class RoundWriter:
    """The parts that one round has decided so far. The round itself stores them. Store errors propagate.

    Attributes:
        pending: The parts that are not stored yet.
        ready: The number of jobs that became ready by parts which had to be stored ahead of the others.
    """

    def __init__(self, store: KvStore, epoch: Epoch) -> None:
        self._store = store
        self.epoch = epoch
        self.pending = RoundWrite()
        self.ready = 0

    def add(self, part: RoundWrite) -> None:
        """Add a part. If it can't share a write with the earlier ones, those are stored now."""
        both = combined(self.pending, part)
        if both is None:
            self.flush()
        self.pending = both or part

    def commit(self, part: RoundWrite) -> WriteResult:
        """Store this part now, with the earlier ones, and return the result for its changes."""
        self.add(part)
        return part.result_in(self.flush())

    def flush(self) -> WriteResult:
        """Store the pending parts, without assigning the jobs that they make ready."""
        write = self.pending
        self.pending = RoundWrite()
        written = self._store.apply_changes(write.changes, self.epoch)
        self.ready += written.ready
        return written
