"""The installation's znodes, and the encoding of their data.

BASE                  data: the cluster's id, random
BASE/ID               everything; every operation notices if it is deleted or replaced
BASE/ID/term/now      the current term, ephemeral; its czxid is the term's number
BASE/ID/locks/HASH    a lock, ephemeral; HASH is of its key
BASE/ID/members/HASH  a node, ephemeral; HASH is of its boot id
BASE/ID/grants/NONCE  one for each of these, ephemeral; deleting both atomically deletes exactly that grant
BASE/ID/messages/m-N  a broadcast, numbered by the server
"""

from __future__ import annotations

import hashlib
import re
from typing import Any, Final, NamedTuple

from callboard.core.cluster.counters import NUMBER_MAX
from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError

AREAS: Final = ("term", "locks", "members", "grants", "messages")
ID: Final = re.compile(rb"[0-9a-f]{32}\Z")
_NONCE: Final = re.compile(r"[0-9a-f]{32}\Z")
_MESSAGE: Final = re.compile(r"m-(-?[0-9]{10})\Z")
_GRANT_MAX_BYTES: Final = 20_000
_WRAP: Final = 1 << 32


class Grant(NamedTuple):
    """The content of an ephemeral znode for a term, lock or member.

    Attributes:
        nonce: The id of exactly this grant.
        number: Its fencing number.
        session: The ZooKeeper session that holds it.
        body: The description of its holder.
    """

    nonce: str
    number: int
    session: int
    body: bytes


class Paths:
    """The znode paths of one cluster."""

    def __init__(self, base: str, cluster_id: str) -> None:
        self.root = f"{base}/{cluster_id}"
        self.term = f"{self.root}/term"
        self.now = f"{self.root}/term/now"
        self.locks = f"{self.root}/locks"
        self.members = f"{self.root}/members"
        self.messages = f"{self.root}/messages"

    def named(self, area: str, name: str) -> str:
        """Return the path for a lock's key or a boot id."""
        return f"{area}/{hashed(name)}"

    def grant(self, nonce: str) -> str:
        """Return the path that exists as long as a grant does."""
        return f"{self.root}/grants/{nonce}"

    def cleared(self, node: Any) -> str:
        """Return the marker to create when deleting a znode without a grant, so that only one contender succeeds."""
        return self.grant(f"{node[1].czxid:032x}")

    def message(self, number: int) -> str:
        """Return a broadcast's path. ZooKeeper's sequence is a signed 32-bit integer from 0."""
        at = number - 1
        return f"{self.messages}/m-{at if at < _WRAP // 2 else at - _WRAP:010d}"


def hashed(name: str) -> str:
    """Hash an arbitrary name into one that ZooKeeper accepts."""
    return hashlib.sha256(name.encode()).hexdigest()


def message_number(name: str) -> int | None:
    """Parse a broadcast's number, counted from 1, or return None for a foreign name."""
    match = _MESSAGE.match(name)
    return int(match[1]) % _WRAP + 1 if match else None


def pack_grant(nonce: str, number: int, body: bytes) -> bytes:
    """Encode a grant. The number 0 stands for the znode's own czxid."""
    return encode([nonce, number, body], max_bytes=_GRANT_MAX_BYTES, what="a grant")


def read_grant(found: Any) -> Grant | None:
    """Decode a grant, or return None if the znode is malformed."""
    try:
        data, stat = found
        match decode(data, max_bytes=_GRANT_MAX_BYTES):
            case [str(nonce), int(number), bytes(body)]:
                number = number or stat.czxid
            case _:
                return None
    except CodecError, TypeError, ValueError:
        return None
    if not stat.ephemeralOwner or not _NONCE.match(nonce) or not 0 < number < NUMBER_MAX:
        return None
    return Grant(nonce, number, stat.ephemeralOwner, body)
