"""Validation of the arguments of cluster backends, before anything is sent."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.checks import text
from callboard.core.cluster.counters import NUMBER_MAX
from callboard.core.cluster.leases import KEY_MAX, LEASE_TTL_MAX_S
from callboard.core.codec import BROADCAST_MAX_BYTES
from callboard.core.errors import InvalidArgument, PayloadTooLarge

if TYPE_CHECKING:
    from callboard.core.records import LockToken, NodeInfo, Term

TTL_MIN_S: Final = 0.05
NODES_MAX: Final = 1_000
LOCKS_MAX: Final = 10_000
"""The maximum live locks per cluster, in backends that count them."""


def ttl_of(value: float, what: str, limit_s: float = LEASE_TTL_MAX_S) -> float:
    """Validate a TTL of 0.05 to `limit_s` seconds.

    Raises:
        InvalidArgument: It is anything else.
    """
    if not TTL_MIN_S <= value <= limit_s:
        raise InvalidArgument(f"{what} must be {TTL_MIN_S} to {limit_s:,.0f} seconds, not {value!r}")
    return float(value)


def key_of(value: str, what: str = "lock key") -> str:
    """Validate a key of 1 to 255 printable Unicode characters.

    Raises:
        InvalidArgument: It is anything else.
    """
    return text(value, what, KEY_MAX)


def message_of(value: bytes) -> bytes:
    """Validate a broadcast of at most 64 KiB.

    Raises:
        PayloadTooLarge: It is longer.
    """
    if len(value) > BROADCAST_MAX_BYTES:
        raise PayloadTooLarge(
            f"a broadcast is at most {BROADCAST_MAX_BYTES:,} bytes, this one has {len(value):,}; "
            "put it into the store and broadcast where it is"
        )
    return bytes(value)


def info_of(info: NodeInfo) -> NodeInfo:
    """Validate a NodeInfo. Its name and boot id are required, and other strings may be empty.

    Raises:
        InvalidArgument: A field is missing or out of range.
    """
    text(info.node, "node name", KEY_MAX)
    text(info.boot_id, "boot id", KEY_MAX)
    for name in ("host", "version", "socket"):
        value: str = getattr(info, name)
        if value:
            text(value, f"node's {name}", KEY_MAX)
    for name in ("pid", "started_ms"):
        number: int = getattr(info, name)
        if not 0 <= number < NUMBER_MAX:
            raise InvalidArgument(f"node's {name} must be 0 to {NUMBER_MAX:,}, not {number!r}")
    return info


def is_term(term: Term) -> bool:
    """Return True if a backend could have granted this term. An invalid one is not an error, just not in force."""
    return 0 < term.number < NUMBER_MAX and _is_key(term.owner) and _is_key(term.handle)


def is_lock(token: LockToken) -> bool:
    """Return True if a backend could have issued this token."""
    return 0 < token.number < NUMBER_MAX and _is_key(token.key) and _is_key(token.holder)


def _is_key(value: str) -> bool:
    return 0 < len(value) <= KEY_MAX and value.isprintable()
