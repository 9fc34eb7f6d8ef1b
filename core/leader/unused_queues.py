"""The removal of queues that have no job, node or setting, such as those named after a retired host."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import Change, Drop, InList, Put
from callboard.core.leader.stored_retention import RETENTION

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, QueueCounts

UNUSED_MS: Final = 30 * 86_400_000
_LIST: Final = "unused:"
"""The list, and id prefix, of entries with an unused queue's count of finished jobs. The position is since when."""
_WATCHED_MAX: Final = 5_000
_DROPS_MAX: Final = 20


def _unused(store: JobStore, queues: Sequence[str] | None = None) -> list[QueueCounts]:
    empty = [
        one
        for one in store.counts(queues)
        if not any(
            (one.delayed, one.ready, one.assigned, one.running, one.failed, one.paused, one.max_depth, one.aging_s)
        )
    ]
    served = {
        share.queue
        for view in (store.sessions() if empty else ())
        for pool in view.pools
        for share in pool.report.queues
    }
    return [one for one in empty if one.queue not in served]


def drop_if_unused(store: JobStore, queue: str) -> bool:
    """Remove a queue now, if it is unused."""
    return bool(_unused(store, [queue])) and store.drop_queue(queue)


def drop_unused(store: JobStore, epoch: Epoch) -> list[str]:
    """Remove some queues that have been unused for UNUSED_MS, and return their names."""
    unused = {_LIST + one.queue: b"%d" % (one.completed + one.cancelled) for one in _unused(store)[:_WATCHED_MAX]}
    found = store.read_entries([InList(RETENTION, _LIST, _WATCHED_MAX)])
    unchanged = {one.id: one.position for one in found.entries[0] if unused.get(one.id) == one.data}
    due = [name for name, since_ms in unchanged.items() if found.now_ms - since_ms >= UNUSED_MS][:_DROPS_MAX]
    dropped = [queue for name in due if store.drop_queue(queue := name.removeprefix(_LIST))]
    writes: list[Put | Drop] = [
        Drop(RETENTION, one.id) for one in found.entries[0] if one.id not in unused or one.id in due
    ]
    writes += [
        Put(RETENTION, name, data, _LIST, found.now_ms) for name, data in unused.items() if name not in unchanged
    ]
    if writes:
        store.apply_changes([Change(writes)], epoch)
    return dropped
