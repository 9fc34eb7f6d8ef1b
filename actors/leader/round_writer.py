"""The one write of a leader's round; see `core/leader/round_writes.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.leader.round_writes import RoundWrite, combined

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import WriteResult
    from callboard.core.leader.round_writes import Assign
    from callboard.core.records import Epoch


class RoundWriter:
    """The parts that one round has decided so far. Store errors propagate.

    Attributes:
        ready: The number of jobs that its stored parts have made ready.
    """

    def __init__(self, store: KvStore, epoch: Epoch, assign: Assign | None = None) -> None:
        """Start empty. Without `assign`, as without a cluster, jobs stay ready."""
        self._store, self.epoch, self._assign = store, epoch, assign
        self._pending = RoundWrite()
        self.ready = 0

    def add(self, part: RoundWrite) -> None:
        """Add a part whose result is not needed. It is never stored before an earlier one."""
        if (both := combined(self._pending, part)) is None:
            self._write(None)  # without assigning: the new part may take ready jobs back
        self._pending = part if both is None else both

    def commit(self, part: RoundWrite) -> WriteResult:
        """Store this part with the earlier ones, and return the result for its changes."""
        self.add(part)
        written = self._write(self._assign)
        return written._replace(done=written.done[len(written.done) - len(part.changes) :])

    def flush(self) -> None:
        """Store the parts that are left."""
        if self._pending.changes:
            self._write(self._assign)

    def _write(self, assign: Assign | None) -> WriteResult:
        write, self._pending = self._pending, RoundWrite()
        if assign is not None and (write.admitted or write.readies_others):
            written = assign(self.epoch, write)
        else:
            written = self._store.apply_changes(write.changes, self.epoch)
        self.ready += written.ready
        return written
