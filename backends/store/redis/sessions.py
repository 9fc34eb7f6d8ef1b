"""Encoding and decoding of sessions and pools."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Any, Final

import msgpack

from callboard.backends.store.refusals import pool_view
from callboard.core.caches import transient_cache
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.records import NodeInfo, PoolReport, QueueShare, SessionId, SessionView

from .values import shown_text

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import PoolView

_LOG: Final = logging.getLogger(__name__)
_INFO_MAX_BYTES: Final = 16_384
_POOLS_MAX_BYTES: Final = 1 << 20


def pack_info(info: NodeInfo) -> bytes:
    """Encode a node's description."""
    return encode(
        [info.node, info.boot_id, info.host, info.pid, info.version, info.socket, info.started_ms],
        max_bytes=_INFO_MAX_BYTES,
        what="a node's description",
    )


def pack_pools(pools: Sequence[PoolReport]) -> bytes:
    """Encode pools for pools.lua."""
    data: bytes = msgpack.packb(
        [[pool.name, [list(share) for share in pool.queues], pool.slots, pool.capacity] for pool in pools],
        use_bin_type=False,
    )
    return data


def view(found: Sequence[Any]) -> SessionView:
    """Decode a session from views.lua. A malformed one is returned without pools, so that it can still be ended."""
    session, info, counter, ttl_ms, pools, alone, draining, held = found
    node_info = NodeInfo(f"damaged-{session}", f"damaged-{session}")
    views: tuple[PoolView, ...] = ()
    try:
        node_info, reports = _info(info), _pools(pools)
        by_queue = {shown_text(held[position]): int(held[position + 1]) for position in range(0, len(held), 2)}
        views = tuple(pool_view(report, by_queue) for report in reports)
    except (CodecError, ValueError, TypeError) as error:
        _LOG.warning("session %d in the job store can't be read, it gets no jobs: %s", session, error)
    return SessionView(
        SessionId(session), node_info, counter, ttl_ms / 1000, views, draining=draining == 1, isolating=alone > 0
    )


@transient_cache  # decoding dominates a survey's cost
def _info(data: bytes) -> NodeInfo:
    match decode(data, max_bytes=_INFO_MAX_BYTES):
        case [str(node), str(boot_id), str(host), int(pid), str(version), str(socket), int(started_ms), *_]:
            return NodeInfo(node, boot_id, host, pid, version, socket, started_ms)
        case _:
            raise CodecError("not a node's description")


@transient_cache
def _pools(data: bytes) -> tuple[PoolReport, ...]:
    return tuple(_pool(one) for one in decode(data, max_bytes=_POOLS_MAX_BYTES))


def _pool(found: object) -> PoolReport:
    match found:
        case [str(name), [*queues], int(slots), int(capacity)]:
            return PoolReport(name, tuple(map(_share, queues)), slots, capacity)
        case _:
            raise CodecError("not a pool")


def _share(found: object) -> QueueShare:
    match found:
        case [str(queue), int(weight)]:
            return QueueShare(queue, weight)
        case _:
            raise CodecError("not a queue's share")
