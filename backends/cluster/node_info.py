"""Encoding and decoding of NodeInfo, for servers that store opaque values."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING, Final

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError, InvalidArgument
from callboard.core.records import NodeInfo

from .checks import info_of

if TYPE_CHECKING:
    from collections.abc import Iterable

INFO_MAX_BYTES: Final = 16_384
_LOG: Final = logging.getLogger(__name__)


def pack_info(info: NodeInfo) -> bytes:
    """Encode a NodeInfo that `info_of` has validated."""
    return encode(
        [info.node, info.boot_id, info.host, info.pid, info.version, info.socket, info.started_ms],
        max_bytes=INFO_MAX_BYTES,
        what="a node's description",
    )


def unpack_info(data: object) -> NodeInfo | None:
    """Decode a NodeInfo from a server. If it is malformed, log a warning and return None."""
    problem: object = "not a node's description"
    try:
        match decode(data if isinstance(data, bytes) else b"", max_bytes=INFO_MAX_BYTES):
            case [str(node), str(boot_id), str(host), int(pid), str(version), str(socket), int(started_ms), *_]:
                return info_of(NodeInfo(node, boot_id, host, pid, version, socket, started_ms))
            case _:
                pass
    except (CodecError, InvalidArgument) as error:
        problem = error
    _LOG.warning("a node's record in the cluster is malformed, left out: %s", problem)
    return None


def by_name(found: Iterable[NodeInfo | None]) -> tuple[NodeInfo, ...]:
    """Drop None values, and sort the nodes by name."""
    return tuple(sorted((info for info in found if info is not None), key=lambda info: (info.node, info.boot_id)))
