"""The status that a node stores at each heartbeat, so that clients need not ask it.

The entry has the node's boot id, and the time of the write as its position. That it exists also tells others that the
node answers `node_requests`, and listens on PostgreSQL's separate channels.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec import structs

from callboard.core.errors import CodecError
from callboard.core.kv.kinds import STATUS
from callboard.core.kv.values import ByIds, Put
from callboard.core.leader.failure_detector import SUSPECT_SHARE
from callboard.core.messages import NodeStatus, decode_message, encode_message

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.cluster.envelope import ClusterKeys
    from callboard.core.kv.store import KvStore
    from callboard.core.records import FenceView, JobRecord, SessionView

AGE_MAX_S: Final = 10.0
"""The age from which a status is not used, however rare the heartbeats are."""


class StoredStatus(NamedTuple):
    """A node's status as `put_status` wrote it.

    Attributes:
        now_ms: The store's time at the read.
        is_fresh: The node has missed no heartbeat since. Otherwise a client asks it.
    """

    status: NodeStatus
    written_ms: int
    now_ms: int
    is_fresh: bool

    def current(self, fence: FenceView, running: Sequence[JobRecord]) -> NodeStatus:
        """Return the status, updated by the store's fence and running jobs. A job that began since has the pid 0."""
        status, age_s = self.status, max(0, self.now_ms - self.written_ms) / 1000
        reported = {job[0]: job for job in status.running}
        pool_of = {share.queue: pool.name for pool in status.pools for share in pool.queues}
        jobs: list[tuple[str, str, str, int, float]] = []
        for row in (row for row in running if row.node == status.node):
            if (row.taken_ms or 0) <= self.written_ms and (job := reported.pop(_digest(row.id), None)):
                jobs.append((row.id, row.name, job[2], job[3], job[4] + age_s))
            elif row.started_ms is not None:
                seconds = max(0, self.now_ms - row.started_ms) / 1000
                jobs.append((row.id, row.name, pool_of.get(row.queue, ""), 0, seconds))
        # Jobs of a few milliseconds get no start mark, so those that have ended stand for their successors.
        jobs += list(reported.values())[: max(0, len(status.running) - len(jobs))]
        leading = fence.owner == status.boot_id and (status.leading or status.epoch < fence.epoch)
        return structs.replace(status, leading=leading, epoch=fence.epoch if leading else 0, running=tuple(jobs))


def put_status(status: NodeStatus, last_epoch: int, keys: ClusterKeys) -> Put:
    """Return the write of a node's status; see `encode_status`."""
    return Put(STATUS, status.boot_id, encode_status(status, last_epoch, keys), from_now=True)


def encode_status(status: NodeStatus, last_epoch: int, keys: ClusterKeys) -> bytes:
    """Return the signed data of a node's status. `last_epoch` is the last in which it has led, or 0."""
    running = tuple((_digest(job_id), "", pool, pid, seconds) for job_id, _, pool, pid, seconds in status.running)
    data = encode_message(structs.replace(status, epoch=max(status.epoch, last_epoch), running=running))
    return keys.signed(data, f"{STATUS} {status.boot_id}")


def read_statuses(store: KvStore, views: Sequence[SessionView], keys: ClusterKeys) -> dict[str, StoredStatus]:
    """Return the authentic statuses of these nodes by boot id, in one read. Raises StoreUnavailable."""
    if not views:
        return {}
    ttls_s = {view.info.boot_id: view.ttl_s for view in views}
    found = store.read_entries([ByIds(STATUS, list(ttls_s))])
    statuses: dict[str, StoredStatus] = {}
    for entry in found.entries[0]:
        try:
            status = decode_message(keys.verified(entry.data, f"{STATUS} {entry.id}"))
        except CodecError:  # the node is then asked by broadcast, and logs a wrong key
            continue
        if isinstance(status, NodeStatus) and status.boot_id == entry.id:
            is_fresh = abs(found.now_ms - entry.position) < min(SUSPECT_SHARE * ttls_s[entry.id], AGE_MAX_S) * 1000
            statuses[entry.id] = StoredStatus(status, entry.position, found.now_ms, is_fresh)
    return statuses


def _digest(job_id: str) -> str:
    """Stand in for a job's id, which may name a customer and must not outlive an erasure."""
    return blake2b(job_id.encode(), digest_size=8).hexdigest()
